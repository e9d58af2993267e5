//! What a follower must get, according to the driver's plain `watch` of raw documents.

use std::time::Duration;

use leasewarden_harness::within;
use mongodb::{
    Database,
    bson::{Document, RawDocument, RawDocumentBuf, Timestamp, doc, serialize_to_document},
    change_stream::event::ResumeToken,
    error::Error,
    options::ChangeStreamOptions,
};

use super::{plan::Plan, writes::COLLECTIONS};

/// An event that passes the pipeline, or the error with which the server fails on it.
pub(super) struct Expected {
    pub(super) position: String,
    pub(super) event: Result<RawDocumentBuf, Error>,
}

/// The text of a position, which sorts in the order of the stream.
pub(super) fn position_of(token: &ResumeToken) -> String {
    let token = serialize_to_document(token).unwrap();
    token.get_str("_data").unwrap().to_owned()
}

/// Sorts before each position at this time, and after each earlier one.
pub(super) fn position_at(time: Timestamp) -> String {
    format!("82{:08X}{:08X}", time.time, time.increment)
}

pub(super) fn just_after(time: Timestamp) -> Timestamp {
    let increment = time.increment + 1;
    Timestamp { increment, ..time }
}

fn position_in(event: &RawDocument) -> String {
    let token = event.get_document("_id").unwrap();
    token.get_str("_data").unwrap().to_owned()
}

pub(super) struct Oracle<'a> {
    pub(super) shop: Database,
    pub(super) plan: &'a Plan,
    pub(super) start: Timestamp,
}

impl Oracle<'_> {
    /// The events after a position and up to a time, with the documents as they are now.
    pub(super) async fn events(&self, after: &str, until: Timestamp) -> Vec<Expected> {
        let ours = doc! { "$match": { "ns.coll": { "$in": COLLECTIONS.as_slice() } } };
        let (stages, end) = (
            vec![ours, doc! { "$project": { "_id": 1 } }],
            position_at(just_after(until)),
        );
        let mut options = ChangeStreamOptions::default();
        options.show_expanded_events = Some(self.plan.expands_events);
        let all = self.watch(stages, options, &end).await.unwrap();
        let mut positions: Vec<_> = all.iter().map(|event| position_in(event)).collect();
        positions.retain(|position| position.as_str() > after);

        // A watch ends at its first error. So halve the events until each one that fails is alone.
        let (mut expected, mut parts) = (Vec::new(), vec![positions.as_slice()]);
        while let Some(part) = parts.pop() {
            let Some(last) = part.last() else { continue };
            let mut stages = vec![doc! { "$match": { "_id._data": { "$in": part } } }];
            stages.extend(self.plan.pipeline.clone());
            match self.watch(stages, self.plan.content(), last).await {
                Ok(events) => expected.extend(merge_fragments(events)),
                Err(error) if part.len() == 1 => {
                    assert!(error.server_response().is_some(), "{error}");
                    let (position, event) = (last.clone(), Err(error));
                    expected.push(Expected { position, event });
                }
                Err(_) => {
                    let (earlier, later) = part.split_at(part.len() / 2);
                    parts.extend([later, earlier]);
                }
            }
        }
        expected
    }

    async fn watch(
        &self,
        stages: Vec<Document>,
        mut options: ChangeStreamOptions,
        end: &str,
    ) -> Result<Vec<RawDocumentBuf>, Error> {
        options.start_at_operation_time = Some(self.start);
        options.max_await_time = Some(Duration::from_millis(5));
        let orders = self.shop.collection::<Document>("orders");
        let watch = if self.plan.whole_database {
            self.shop.watch()
        } else {
            orders.watch()
        };
        let mut stream = watch.pipeline(stages).with_options(options).await?.with_type();
        let mut events: Vec<RawDocumentBuf> = Vec::new();
        within("the plain watch reaches the last event", async {
            loop {
                events.extend(stream.next_if_any().await?);
                let has_arrived = stream
                    .resume_token()
                    .is_some_and(|token| *position_of(&token) >= *end);
                if has_arrived && events.last().is_none_or(|event| is_last_fragment(event)) {
                    return Ok(events);
                }
            }
        })
        .await
    }
}

/// An event that is not split is its own last fragment.
fn is_last_fragment(event: &RawDocument) -> bool {
    let split = event.get_document("splitEvent").ok();
    split.is_none_or(|split| split.get_i32("fragment").unwrap() == split.get_i32("of").unwrap())
}

fn merge_fragments(events: Vec<RawDocumentBuf>) -> Vec<Expected> {
    let whole = events.split_inclusive(|event| is_last_fragment(event));
    let expected = whole.map(|fragments| Expected {
        position: position_in(fragments.last().unwrap()),
        event: Ok(merge(fragments)),
    });
    expected.collect()
}

/// The fields of these fragments, without their positions and numbers.
pub(super) fn merge<'a>(fragments: impl IntoIterator<Item = &'a RawDocumentBuf>) -> RawDocumentBuf {
    let fields = fragments.into_iter().flatten().map(Result::unwrap);
    fields
        .filter(|(key, _)| !["_id", "splitEvent"].contains(&key.as_str()))
        .collect()
}
