//! Decides where a new leader begins, and runs the rebuild hook on the way.

use std::time::Duration;

use futures_util::TryStreamExt;
use mongodb::bson::{Bson, Document, doc};

use super::{
    checkpoint::{Checkpoint, origin},
    error::{FollowError, WRITE_DEADLINE, within},
    event::age,
    follower::Settings,
    position::Position,
    source::Source,
};
use crate::{
    Leadership, StreamName,
    support::{telemetry::CHANGE_STREAM, text::printable},
};

pub(super) async fn log_source(
    source: &Source,
    stream: &StreamName,
    deadline: Duration,
) -> Result<(), FollowError> {
    let name = source.name();
    if source.is_missing(deadline).await? {
        tracing::warn!(target: CHANGE_STREAM, %stream, "{stream} follows {name}, which does not exist yet. Check the name and the URL");
    } else {
        tracing::info!(target: CHANGE_STREAM, %stream, "{stream} follows {name}");
    }
    Ok(())
}

/// Returns the position after which the follower reads, or `None` if the work should stop. `stored` is the checkpoint's document.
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
    // Do not fail on an invalid position yet, because a rebuild would replace it.
    let saved = position_in(stored);
    let is_new = matches!(saved, Ok(None));
    let hook = settings.rebuild.as_ref().filter(|_| rebuild.is_some() || is_new);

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

    let must_rebuild = rebuild.is_some() && hook.is_some();
    if is_new && planned.is_none() && !must_rebuild && !settings.predecessors.is_empty() {
        let names = printable(&settings.predecessors.join(", "));
        if let Some(oldest) = oldest_position(checkpoint, &settings.predecessors, here.as_ref()).await? {
            checkpoint.mark_handled(&oldest);
            checkpoint.save().await?;
            let time = oldest.wall_time();
            tracing::info!(target: CHANGE_STREAM, %stream, "{stream} continues {names} from {time}");
            return Ok(Some(oldest));
        }
        let database = settings.checkpoints.name();
        tracing::warn!(target: CHANGE_STREAM, %stream, "{stream} should continue {names}, but the database {database} has no such checkpoint. If a name is wrong, correct it, and rename this stream");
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
    // Save the position first, so that a retry reuses it. A later one would miss the deletion of a document that this attempt has copied.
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

/// The oldest position of these streams, or `None` if none of them has a checkpoint. `here` is the [`origin`] of their collection.
async fn oldest_position(
    checkpoint: &Checkpoint,
    streams: &[String],
    here: Option<&Bson>,
) -> Result<Option<Position>, FollowError> {
    let find = async {
        let found = checkpoint.collection.find(doc! { "_id": { "$in": streams } });
        found.await?.try_collect::<Vec<_>>().await
    };
    let found = within(WRITE_DEADLINE, find).await?;
    if found.is_empty() {
        return Ok(None);
    }
    let (mut positions, mut unusable) = (Vec::new(), Vec::new());
    for stream in streams {
        let stored = found
            .iter()
            .find(|stored| stored.get_str("_id").is_ok_and(|id| id == stream));
        match stored.map_or(Err("no checkpoint"), |stored| usable_position(stored, here)) {
            Ok(position) => positions.push(position),
            Err(reason) => unusable.push(format!("{stream} ({reason})")),
        }
    }
    if !unusable.is_empty() {
        let streams = unusable.join(", ");
        return Err(FollowError::CannotContinue { streams });
    }
    Ok(positions.into_iter().min_by(|a, b| a.data().cmp(b.data())))
}

/// The position of another stream's checkpoint, or the reason why it cannot be continued.
fn usable_position(stored: &Document, here: Option<&Bson>) -> Result<Position, &'static str> {
    let is_foreign = |there: &Bson| *there == Bson::Null || here.is_some_and(|here| here != there);
    if stored.get("origin").is_some_and(is_foreign) {
        return Err("a copied checkpoint");
    }
    if stored.get_document("rebuild").is_ok() {
        return Err("an unfinished rebuild");
    }
    position_in(stored).ok().flatten().ok_or("no position")
}

/// Makes the next [`start`] run the rebuild hook, with a new position. `why` is the error that has made the old position useless.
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
