//! Decides where a new leader begins, and runs the rebuild hook on the way.

use futures_util::TryStreamExt;
use mongodb::bson::{Bson, Document, Timestamp, doc};

use super::{
    checkpoint::{Checkpoint, origin},
    error::{FollowError, WRITE_DEADLINE, within},
    follower::Settings,
    namespace::Namespace,
    position::Position,
    source::Source,
};
use crate::{
    Leadership, StreamName,
    support::{telemetry::CHANGE_STREAM, text::printable},
};

/// How many seconds a stream without a checkpoint looks back for a drop. This exceeds a usual TTL and the backoff after a failure.
const LOOK_BACK: u32 = 600;

/// Returns whether the source is missing.
pub(super) async fn log_source(source: &Source, stream: &StreamName) -> Result<bool, FollowError> {
    let (name, is_missing) = (source.namespace(), source.is_missing().await?);
    if is_missing {
        tracing::warn!(target: CHANGE_STREAM, %stream, "{stream} follows {name}, which does not exist yet. Check the name and the URL");
    } else {
        tracing::info!(target: CHANGE_STREAM, %stream, "{stream} follows {name}");
    }
    Ok(is_missing)
}

/// Returns the position after which the follower reads, or `None` if the work should stop. `stored` is the checkpoint's document.
pub(super) async fn start(
    settings: &Settings,
    leadership: &Leadership,
    checkpoint: &mut Checkpoint,
    stored: &Document,
) -> Result<Option<Position>, FollowError> {
    let stream = leadership.stream();
    let rebuild = stored.get_document("rebuild").ok();
    let planned = rebuild.map(position_in).transpose()?.flatten();
    // Do not fail on an invalid position yet, because a rebuild would replace it.
    let saved = position_in(stored);
    let is_new = matches!(saved, Ok(None));
    let hook = settings.rebuild.as_ref().filter(|_| rebuild.is_some() || is_new);
    let must_rebuild = rebuild.is_some() && hook.is_some();

    // A rebuild that is requested but not begun needs nothing of the old source.
    if !must_rebuild || planned.is_some() {
        check_source(&settings.source, stored)?;
    }
    let here = check_origin(checkpoint, stored, stream, hook.is_some()).await?;
    if is_new
        && planned.is_none()
        && !must_rebuild
        && let Some(oldest) = continued_position(settings, stream, checkpoint, here.as_ref()).await?
    {
        checkpoint.save_at(&oldest).await?;
        return Ok(Some(oldest));
    }

    let Some(hook) = hook else {
        if rebuild.is_some() {
            tracing::warn!(target: CHANGE_STREAM, %stream, "{stream} should be rebuilt, but this follower has no rebuild hook");
        }
        if let Some(mut saved) = saved? {
            // `--keep-position` has accepted any source.
            if stored.get("source") == Some(&Bson::Null) {
                saved = settings.source.adopt(saved).await?;
                checkpoint.save_at(&saved).await?;
            }
            let time = saved.wall_time();
            tracing::info!(target: CHANGE_STREAM, %stream, "{stream} resumes at its checkpoint of {time}");
            return Ok(Some(saved));
        }
        let first = match planned {
            Some(planned) => planned,
            None => new_position(settings, leadership).await?,
        };
        checkpoint.save_at(&first).await?;
        tracing::warn!(target: CHANGE_STREAM, %stream, "{stream} had no checkpoint, so earlier events are not handled");
        return Ok(Some(first));
    };

    let first = match planned {
        Some(planned) => planned,
        None => settings.source.first_position(rebuild.is_none()).await?,
    };
    // Save the position first, so that a retry reuses it. A later one would miss the deletion of a document that this attempt has copied.
    let begun = doc! { "rebuild": { "resumeToken": first.token() }, "source": settings.source.namespace() };
    checkpoint.update(doc! { "$set": begun }).await?;
    tracing::info!(target: CHANGE_STREAM, %stream, "{stream} is being rebuilt");
    leadership.set_problem(None);
    leadership.set_lag(first.age());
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
    let (mut set, mut unset) = (checkpoint.fields(&first), doc! { "rebuild": true });
    match here {
        Some(here) => set.insert("origin", here),
        None => unset.insert("origin", true),
    };
    checkpoint.update(doc! { "$set": set, "$unset": unset }).await?;
    checkpoint.note_saved(&first);
    tracing::info!(target: CHANGE_STREAM, %stream, "{stream} is rebuilt, and follows the changes since the rebuild began");
    Ok(Some(first))
}

/// Where a stream without a checkpoint begins. If its database was dropped while this replica competed, the checkpoint has probably gone
/// with it. The stream then begins at that drop, and so waits for a person.
async fn new_position(settings: &Settings, leadership: &Leadership) -> Result<Position, FollowError> {
    let source = &settings.source;
    let seconds = u32::try_from(leadership.competing_for().as_secs())
        .map_or(LOOK_BACK, |seconds| seconds.min(LOOK_BACK));
    let first = source.first_position(true).await?;
    if seconds == 0 || source.has_starting_point()? || source.database.name() != settings.checkpoints.name() {
        return Ok(first);
    }
    // Round up, so that a drop before the start, as in the set-up of a test, never counts.
    let time = (first.time().time + 1).saturating_sub(seconds);
    let dropped = source.before_drop(Timestamp { time, increment: 0 }).await?;
    Ok(dropped.unwrap_or(first))
}

fn check_source(source: &Source, stored: &Document) -> Result<(), FollowError> {
    let followed = source.namespace();
    match Namespace::of(stored) {
        Some(saved) if saved != followed => Err(FollowError::OtherSource {
            saved: saved.to_string(),
            followed: followed.to_string(),
        }),
        _ => Ok(()),
    }
}

/// Refuses a checkpoint that was copied from another collection, and returns the [`origin`] of this one.
async fn check_origin(
    checkpoint: &mut Checkpoint,
    stored: &Document,
    stream: &StreamName,
    will_rebuild: bool,
) -> Result<Option<Bson>, FollowError> {
    let here = within(WRITE_DEADLINE, origin(&checkpoint.collection)).await?;
    match (stored.get("origin"), &here) {
        // A rebuild was requested, because the checkpoint is foreign.
        (Some(Bson::Null), _) if will_rebuild => {}
        (Some(Bson::Null), _) => return Err(FollowError::ForeignCheckpoint),
        (Some(there), Some(here)) if there != here => return Err(FollowError::ForeignCheckpoint),
        (Some(_), Some(_)) => {}
        (None, Some(here)) => checkpoint.update(doc! { "$set": { "origin": here } }).await?,
        (_, None) => {
            tracing::warn!(target: CHANGE_STREAM, %stream, "{stream} cannot tell whether its checkpoint is a copy. Grant `listCollections` on that database");
        }
    }
    Ok(here)
}

/// The oldest position of the streams that this one continues, or `None` if it begins by itself. `here` is the [`origin`] of their
/// collection.
async fn continued_position(
    settings: &Settings,
    stream: &StreamName,
    checkpoint: &Checkpoint,
    here: Option<&Bson>,
) -> Result<Option<Position>, FollowError> {
    let (streams, source) = (&settings.predecessors, &settings.source);
    if streams.is_empty() {
        return Ok(None);
    }
    let find = async {
        let found = checkpoint.collection.find(doc! { "_id": { "$in": streams } });
        found.await?.try_collect::<Vec<_>>().await
    };
    let (found, names) = (
        within(WRITE_DEADLINE, find).await?,
        printable(&streams.join(", ")),
    );
    if found.is_empty() && (settings.rebuild.is_some() || source.has_starting_point()?) {
        let database = settings.checkpoints.name();
        tracing::warn!(target: CHANGE_STREAM, %stream, "{stream} should continue {names}, but the database {database} has no such checkpoint. If a name is wrong, correct it, and rename this stream");
        return Ok(None);
    }
    let (followed, mut usable, mut unusable) = (source.namespace(), Vec::new(), Vec::new());
    for name in streams {
        let stored = found
            .iter()
            .find(|stored| stored.get_str("_id").is_ok_and(|id| id == name));
        match usable_position(stored, here, &followed) {
            Ok(position) => usable.push((position, stored.and_then(Namespace::of))),
            Err(reason) => unusable.push(format!("{name} ({reason})")),
        }
    }
    let oldest = usable.into_iter().min_by(|(a, _), (b, _)| a.data().cmp(b.data()));
    let Some((mut oldest, its_source)) = oldest.filter(|_| unusable.is_empty()) else {
        let streams = unusable.join(", ");
        return Err(FollowError::CannotContinue { streams });
    };
    if its_source.as_ref() != Some(&followed) {
        // A misspelt collection overlaps with its database too.
        if its_source.is_some() && source.is_missing().await? {
            let streams = format!("{names} ({followed} does not exist)");
            return Err(FollowError::CannotContinue { streams });
        }
        oldest = source.adopt(oldest).await?;
    }
    let time = oldest.wall_time();
    tracing::info!(target: CHANGE_STREAM, %stream, "{stream} continues {names} from {time}");
    Ok(Some(oldest))
}

/// The position of another stream's checkpoint, or the reason why it cannot be continued.
fn usable_position(
    stored: Option<&Document>,
    here: Option<&Bson>,
    followed: &Namespace,
) -> Result<Position, String> {
    let stored = stored.ok_or("no checkpoint")?;
    let is_foreign = |there: &Bson| *there == Bson::Null || here.is_some_and(|here| here != there);
    if stored.get("origin").is_some_and(is_foreign) {
        return Err("a copied checkpoint".into());
    }
    if let Some(other) = Namespace::of(stored).filter(|other| !other.overlaps(followed)) {
        return Err(format!("follows {other}"));
    }
    if stored.get_document("rebuild").is_ok() {
        return Err("an unfinished rebuild".into());
    }
    Ok(position_in(stored).ok().flatten().ok_or("no position")?)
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
        Some(Bson::Document(token)) if let Some(position) = Position::new(token.clone()) => {
            Ok(Some(position))
        }
        Some(_) => Err(FollowError::ForeignCheckpoint),
    }
}
