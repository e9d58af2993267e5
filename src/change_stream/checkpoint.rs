//! The fenced document that holds a stream's position. Its format is a promise: see `docs/change-streams.md`.

use std::time::Duration;

use mongodb::{
    ClientSession, Collection, Database,
    bson::{Document, doc, serialize_to_document},
    change_stream::event::ResumeToken,
    error::{Error, ErrorKind, WriteFailure},
    options::{CollectionOptions, ReadPreference, SelectionCriteria, WriteConcern},
};
use serde::Deserialize;

use super::error::{FollowError, code};
use crate::{Leadership, support::telemetry::CHANGE_STREAM};

pub(super) const CHECKPOINTS: &str = "_leasewarden_checkpoints";

/// A claim that waits for this long is taken to be blocked by a transaction.
const CLAIM_LIMIT: Duration = Duration::from_secs(2);
const PRIMARY: SelectionCriteria = SelectionCriteria::ReadPreference(ReadPreference::Primary);

const MAX_TIME_EXPIRED: i32 = 50;
const DUPLICATE_KEY: i32 = 11000;

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct Stored {
    resume_token: Option<ResumeToken>,
    session: Option<Document>,
}

/// A checkpoint that this follower has claimed.
pub(super) struct Checkpoint {
    collection: Collection<Stored>,
    /// Matches the document until another follower claims it.
    fence: Document,
    pub(super) session: ClientSession,
}

impl Checkpoint {
    /// Shuts out all earlier followers, and returns their position.
    pub(super) async fn claim(
        database: &Database,
        leadership: &Leadership,
    ) -> Result<(Self, Option<ResumeToken>), FollowError> {
        let stream = leadership.stream().as_str();
        let token = leadership.token().ok_or(FollowError::NoToken)?.get();
        let options = CollectionOptions::builder()
            .write_concern(WriteConcern::majority())
            .selection_criteria(PRIMARY);
        let collection = database.collection_with_options::<Stored>(CHECKPOINTS, options.build());
        let mut session = database.client().start_session().await?;
        let fence = doc! { "_id": stream, "token": token, "session": session.id() };

        let not_newer = doc! { "_id": stream, "token": { "$lte": token } };
        // The time makes this a write even if the claim is already ours. So it waits for a commit whose reply was lost.
        let update = doc! { "$set": &fence, "$currentDate": { "time": true } };
        let stored = loop {
            let claim = collection.find_one_and_update(not_newer.clone(), update.clone());
            match claim
                .upsert(true)
                .max_time(CLAIM_LIMIT)
                .session(&mut session)
                .await
            {
                Ok(stored) => break stored,
                Err(error) => match code(&error) {
                    Some(DUPLICATE_KEY) => return Err(FollowError::StaleToken),
                    _ if leadership.is_stop_requested() => return Err(error.into()),
                    Some(MAX_TIME_EXPIRED) => abort_transaction(&collection, not_newer.clone()).await?,
                    // The limit also ends the wait for slow secondaries.
                    _ if is_unconfirmed(&error) => {
                        tracing::warn!(target: CHANGE_STREAM, %stream, "no majority of MongoDB has confirmed the checkpoint of {stream} yet");
                    }
                    _ => return Err(error.into()),
                },
            }
        };
        let checkpoint = Self {
            collection,
            fence,
            session,
        };
        Ok((checkpoint, stored.and_then(|stored| stored.resume_token)))
    }

    pub(super) async fn save(&mut self, position: &ResumeToken) -> Result<(), FollowError> {
        let position = serialize_to_document(position).map_err(Error::from)?;
        let update = doc! { "$set": { "resumeToken": position }, "$currentDate": { "time": true } };
        let save = self.collection.update_one(self.fence.clone(), update);
        match save.session(&mut self.session).await?.matched_count {
            0 => Err(FollowError::Fenced),
            _ => Ok(()),
        }
    }

    /// Starts a transaction that saves `position`. That is its first write, so a former leader never gets to its handler, and a
    /// transaction that stays open always blocks the next claim, which then aborts it.
    pub(super) async fn start_transaction(&mut self, position: &ResumeToken) -> Result<(), FollowError> {
        let start = self.session.start_transaction().selection_criteria(PRIMARY);
        start.write_concern(WriteConcern::majority()).await?;
        self.save(position).await
    }
}

fn is_unconfirmed(error: &Error) -> bool {
    matches!(&*error.kind, ErrorKind::Write(WriteFailure::WriteConcernError(error)) if error.code == MAX_TIME_EXPIRED)
}

/// A leader that is killed or paused leaves its transaction open, and MongoDB would keep its locks for a minute or more.
async fn abort_transaction(collection: &Collection<Stored>, filter: Document) -> Result<(), Error> {
    if let Some(session) = collection
        .find_one(filter)
        .await?
        .and_then(|stored| stored.session)
    {
        let admin = collection.client().database("admin");
        admin
            .run_command(doc! { "killSessions": [session] })
            .selection_criteria(PRIMARY)
            .await?;
    }
    Ok(())
}
