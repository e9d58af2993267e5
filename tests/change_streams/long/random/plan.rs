//! The random settings of a follower.

use std::time::Duration;

use fastrand::Rng;
use mongodb::{
    bson::{Document, doc},
    options::{
        ChangeStreamOptions, Collation, FullDocumentBeforeChangeType as Before, FullDocumentType as After,
    },
};

use super::documents::{one_in, pick};

#[derive(Debug, Clone, Copy, PartialEq)]
pub(super) enum Call {
    EachWithPlainClosure,
    Each,
    InTransactions,
    Batches,
    BatchesInTransactions,
}

/// The type of the documents.
#[derive(Debug, Clone, Copy)]
pub(super) enum Decoding {
    Document,
    Raw,
    Typed,
}

#[derive(Debug)]
pub(super) struct Plan {
    pub(super) call: Call,
    pub(super) whole_database: bool,
    pub(super) decoding: Decoding,
    pub(super) pipeline: Vec<Document>,
    pub(super) after: Option<After>,
    pub(super) before: Option<Before>,
    pub(super) batch_size: Option<u32>,
    pub(super) expands_events: bool,
    /// Whether it has a collation under which positions sort in another order.
    has_collation: bool,
    /// Whether the options have a starting time. Otherwise a first leader stores the current position.
    pub(super) has_start: bool,
    /// Whether the checkpoint is in another database, on another client.
    pub(super) only_reads: bool,
}

impl Plan {
    /// Any five seeds in a row have all five calls.
    pub(super) fn new(seed: u64, rng: &mut Rng) -> Self {
        use Call::*;
        let whole_database = one_in(rng, 3);
        let decoding = pick(
            rng,
            [
                Decoding::Document,
                Decoding::Document,
                Decoding::Raw,
                Decoding::Typed,
            ],
        );
        let lookup = || Some(After::UpdateLookup);
        Self {
            call: [
                EachWithPlainClosure,
                Each,
                InTransactions,
                Batches,
                BatchesInTransactions,
            ][(seed % 5) as usize],
            whole_database,
            decoding: if whole_database {
                Decoding::Document
            } else {
                decoding
            },
            pipeline: pipeline(rng),
            after: pick(
                rng,
                [
                    None,
                    lookup(),
                    lookup(),
                    lookup(),
                    Some(After::WhenAvailable),
                    Some(After::Required),
                ],
            ),
            before: pick(
                rng,
                [None, None, Some(Before::WhenAvailable), Some(Before::Required)],
            ),
            batch_size: pick(rng, [None, None, None, Some(0), Some(1), Some(2), Some(7)]),
            expands_events: one_in(rng, 4),
            has_collation: one_in(rng, 5),
            has_start: rng.bool(),
            only_reads: rng.bool(),
        }
    }

    /// The options that decide what is in an event.
    pub(super) fn content(&self) -> ChangeStreamOptions {
        let collation = Collation::builder().locale("en").numeric_ordering(true).build();
        ChangeStreamOptions::builder()
            .show_expanded_events(Some(self.expands_events))
            .collation(self.has_collation.then_some(collation))
            .full_document(self.after.clone())
            .full_document_before_change(self.before.clone())
            .build()
    }

    pub(super) fn options(&self) -> ChangeStreamOptions {
        let mut options = self.content();
        options.batch_size = self.batch_size;
        // `mongos` waits for this long for a shard that has no event.
        options.max_await_time = Some(Duration::from_millis(20));
        options
    }

    /// Whether an event depends on when it is read.
    pub(super) fn looks_up(&self) -> bool {
        matches!(self.after, Some(After::UpdateLookup))
    }

    pub(super) fn has_transactions(&self) -> bool {
        [Call::InTransactions, Call::BatchesInTransactions].contains(&self.call)
    }
}

fn pipeline(rng: &mut Rng) -> Vec<Document> {
    let paid = doc! { "$match": { "fullDocument.status": "paid" } };
    let filters = [
        paid.clone(),
        paid,
        doc! { "$match": { "operationType": { "$in": ["update", "delete"] } } },
        doc! { "$match": { "ns.coll": "orders", "fullDocumentBeforeChange.status": { "$ne": "shipped" } } },
        // The server fails on some totals, here and in the next two stages. It quotes text in its error, even if that is invalid.
        doc! { "$match": { "$expr": { "$ne": [{ "$divide": [1, "$fullDocument.total"] }, 0.5] } } },
    ];
    let changes = [
        doc! { "$set": { "fullDocument.total": { "$toInt": "$fullDocument.total" } } },
        doc! { "$set": { "fullDocument.share": { "$divide": [1, "$fullDocument.total"] } } },
        doc! { "$project": { "operationType": 1, "updateDescription.updatedFields.status": 1 } },
        doc! { "$project": { "operationType": 1, "documentKey": 1, "fullDocument": 1 } },
        doc! { "$unset": ["fullDocument.payload", "ns", "clusterTime"] },
    ];
    let mut stages = Vec::new();
    let filter = pick(rng, filters);
    stages.extend((!one_in(rng, 3)).then_some(filter));
    let change = pick(rng, changes);
    stages.extend(one_in(rng, 3).then_some(change));
    stages.extend(one_in(rng, 3).then(|| doc! { "$changeStreamSplitLargeEvent": {} }));
    stages
}
