//! Decides where a new leader begins, and runs the rebuild hook on the way.

use std::time::Duration;

use mongodb::bson::{Bson, Document, doc};

use super::{
    checkpoint::{Checkpoint, origin},
    error::{FollowError, WRITE_DEADLINE, within},
    event::age,
    follower::Settings,
    position::Position,
};
use crate::{Leadership, support::telemetry::CHANGE_STREAM};

/// Returns the position after which events are due, or `None` if the work should stop. `stored` is the checkpoint's document.
pub(super) async fn start(
    settings: &Settings,
    leadership: &Leadership,
    checkpoint: &mut Checkpoint,
    stored: &Document,
    deadline: Duration,
) -> Result<Option<Position>, FollowError> {
    let stream = leadership.stream();
    let rebuild = stored.get_document("rebuild").ok();
    let planned = rebuild.map(position_in).transpose()?.flatten();
    // A rebuild also replaces a position that is not valid.
    let saved = position_in(stored);
    let hook = settings
        .rebuild
        .as_ref()
        .filter(|_| rebuild.is_some() || matches!(saved, Ok(None)));

    let here = within(WRITE_DEADLINE, origin(&checkpoint.collection)).await?;
    match (stored.get("origin"), &here) {
        // A rebuild was requested, because the checkpoint is foreign.
        (Some(Bson::Null), _) if hook.is_some() => {}
        (Some(Bson::Null), _) => return Err(FollowError::ForeignCheckpoint),
        (Some(there), Some(here)) if there != here => return Err(FollowError::ForeignCheckpoint),
        (Some(_), Some(_)) => {}
        (None, Some(here)) => checkpoint.update(doc! { "$set": { "origin": here } }).await?,
        (_, None) => {
            tracing::warn!(target: CHANGE_STREAM, %stream, "{stream} cannot tell whether its checkpoint is a copy. Grant `listCollections` on that database");
        }
    }

    let Some(hook) = hook else {
        if rebuild.is_some() {
            tracing::warn!(target: CHANGE_STREAM, %stream, "{stream} should be rebuilt, but this follower has no rebuild hook");
        }
        if let Some(saved) = saved? {
            let time = saved.wall_time();
            tracing::info!(target: CHANGE_STREAM, %stream, "{stream} resumes at its checkpoint of {time}");
            return Ok(Some(saved));
        }
        let first = match planned {
            Some(planned) => planned,
            None => settings.source.first_position(true, deadline).await?,
        };
        checkpoint.mark_handled(&first);
        checkpoint.save().await?;
        tracing::warn!(target: CHANGE_STREAM, %stream, "{stream} had no checkpoint, so earlier events are not handled");
        return Ok(Some(first));
    };

    let first = match planned {
        Some(planned) => planned,
        None => {
            settings
                .source
                .first_position(rebuild.is_none(), deadline)
                .await?
        }
    };
    // A later position would miss the deletion of a document that an interrupted rebuild has copied.
    checkpoint
        .update(doc! { "$set": { "rebuild": { "resumeToken": first.token() } } })
        .await?;
    tracing::info!(target: CHANGE_STREAM, %stream, "{stream} is being rebuilt");
    leadership.set_problem(None);
    leadership.set_lag(age(&first));
    tokio::select! {
        biased;
        // The hook may have returned early, because it was asked to stop.
        result = hook.call(leadership.clone()) => match result {
            _ if leadership.is_stop_requested() => return Ok(None),
            result => result.map_err(FollowError::Rebuild)?,
        },
        () = leadership.stop_requested() => return Ok(None),
    }
    leadership.progress();
    let (mut set, mut unset) = (doc! { "resumeToken": first.token() }, doc! { "rebuild": true });
    match here {
        Some(here) => set.insert("origin", here),
        None => unset.insert("origin", true),
    };
    checkpoint.update(doc! { "$set": set, "$unset": unset }).await?;
    checkpoint.note_saved(&first);
    tracing::info!(target: CHANGE_STREAM, %stream, "{stream} is rebuilt, and follows the changes since the rebuild began");
    Ok(Some(first))
}

/// Makes the next [`start`] run the rebuild hook, with a new position. `why` has made the old one useless.
pub(super) async fn request_rebuild(
    checkpoint: &mut Checkpoint,
    why: &FollowError,
) -> Result<(), FollowError> {
    let mut set = doc! { "rebuild": {} };
    if matches!(why, FollowError::ForeignCheckpoint) {
        set.insert("origin", Bson::Null);
    }
    checkpoint.update(doc! { "$set": set }).await
}

fn position_in(document: &Document) -> Result<Option<Position>, FollowError> {
    match document.get("resumeToken") {
        None | Some(Bson::Null) => Ok(None),
        Some(token) => token
            .as_document()
            .cloned()
            .and_then(Position::new)
            .map(Some)
            .ok_or(FollowError::ForeignCheckpoint),
    }
}
