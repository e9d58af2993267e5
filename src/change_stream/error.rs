//! Why a follower ends, and which errors of MongoDB are worth a retry.

use std::time::Duration;

use mongodb::{
    bson::{Document, Utf8Lossy, deserialize_from_document},
    error::{self as driver, Error, ErrorKind},
};

use super::{advice::command, fault::is_overload};
use crate::{
    election::LeadershipLost,
    lock::WorkProblem,
    stores::mongodb::error::code,
    support::text::{printable, shorten},
};

/// The deadline of a write. It exceeds the driver's server selection timeout, because the driver's error is more informative.
pub(super) const WRITE_DEADLINE: Duration = Duration::from_secs(40);
const MESSAGE_MAX: usize = 1000;

const CAPPED_POSITION_LOST: i32 = 136;
const CHANGE_STREAM_HISTORY_LOST: i32 = 286;
/// Transient error codes that do not always have a label: the cursor or request was killed, the server is changing its role, or
/// the database is being dropped.
const INTERRUPTIONS: [i32; 13] = [
    43, 50, 91, 175, 189, 215, 237, 10107, 11600, 11601, 11602, 13435, 13436,
];

/// Any error of your handler.
pub type HandlerError = Box<dyn std::error::Error + Send + Sync>;

/// Why a [`Follower`](super::Follower) has ended. The checkpoint is never past an event that was not handled.
///
/// Some messages suggest a command. If this process follows several streams, the command has `STREAM` in place of the stream's name. The
/// follower then also logs the message with the real name.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum FollowError {
    /// This process no longer leads.
    #[error(transparent)]
    Lost(#[from] LeadershipLost),
    /// The leadership has no fencing token, so nothing would protect the checkpoint.
    #[error(
        "the leadership has no fencing token. Use DeploymentMode::SingleLeader, and a lock service that has tokens"
    )]
    NoToken,
    /// The checkpoint has a higher fencing token than this leadership.
    #[error(
        "the checkpoint has a higher fencing token, so another replica leads. If the locks have moved to another store instead, stop all \
         replicas, and set `token` to 0 with `{command} --keep-position`",
        command = command()
    )]
    StaleToken,
    /// Another follower has claimed the checkpoint.
    #[error("another follower has claimed the checkpoint. Run only one follower for each stream")]
    Fenced,
    /// Your handler or its transaction has failed, and the failure hook has decided to stop. The next follower gets the same event. The
    /// log and the checkpoint name it.
    #[error(
        "the handler failed, and gets the same event again at the next start. Fix it, or run `{command} --skip`: {}",
        describe(&**.0),
        command = command()
    )]
    Handler(#[source] HandlerError),
    /// The server cannot send an event, and the failure hook has decided to stop. The event is too large, lacks a required image, or
    /// makes the pipeline fail.
    #[error(
        "MongoDB cannot send the {event}. Change the pipeline or the options, or run `{command} --skip`: {}",
        describe(&**source),
        command = command()
    )]
    #[non_exhaustive]
    Unreadable {
        /// The name of the event, for people.
        event: String,
        /// The server's reason.
        source: HandlerError,
    },
    /// The failure hook has failed, for example to store a dead letter. The next follower gets the same event.
    #[error(
        "the failure hook failed, and the event comes again at the next start. Fix that, or run `{command} --skip`: {}",
        describe(&**.0),
        command = command()
    )]
    Hook(#[source] HandlerError),
    /// The rebuild hook has failed. The next follower runs it again.
    #[error("the rebuild failed, and runs again at the next start: {}", describe(&**.0))]
    Rebuild(#[source] HandlerError),
    /// The oplog no longer has the events after the checkpoint.
    #[error(
        "the checkpoint has left the oplog, so events are lost. With a rebuild hook, run `{command} --rebuild`. Without one, run \
         `{command} --from-now`, and repair your results from the current data",
        command = command()
    )]
    HistoryLost(#[source] Error),
    /// The checkpoint was copied from another place, so its position may belong to another oplog.
    #[error(
        "the checkpoint was made for another source, or copied from another database. If the data was copied too, run \
         `{command} --from-now` before writes begin, or with a rebuild hook `{command} --rebuild`. If only the \
         checkpoint has moved, run `{command} --keep-position`",
        command = command()
    )]
    ForeignCheckpoint,
    /// The checkpoint belongs to another collection or database. Moving it would lose the events of that source.
    #[error(
        "the checkpoint belongs to {saved}, but this follower follows {followed}. Correct the source, or give this follower a stream of its \
         own. If you have changed the source on purpose, finish its rollout, and run `{command} --keep-position`, or with a rebuild \
         hook `{command} --rebuild`",
        command = command()
    )]
    #[non_exhaustive]
    OtherSource {
        /// The source in the checkpoint, for people.
        saved: String,
        /// The source of this follower, for people.
        followed: String,
    },
    /// Streams that this one [continues](super::Follower::continues) have no usable position, so their events could be lost.
    #[error(
        "cannot continue these streams: {}. Correct their names, or run their followers until each has a usable position. In a new \
         environment, name none. To begin without their events instead, run `{command} --from-now`, or with a rebuild hook \
         `{command} --rebuild`",
        printable(streams),
        command = command()
    )]
    #[non_exhaustive]
    CannotContinue {
        /// The name of each such stream with the reason, for people.
        streams: String,
    },
    /// The collection or database that you follow was dropped or renamed.
    #[error(
        "the followed collection or database was dropped or renamed. With a rebuild hook, run `{command} --rebuild`. \
         To go on with the events since then instead, run `{command} --skip`",
        command = command()
    )]
    #[non_exhaustive]
    Invalidated {
        /// The position just after the drop.
        resume_token: Document,
    },
    /// MongoDB has not answered a request in time. The follower retries, unless it was asked to stop.
    #[error("MongoDB did not answer in time. Check the network and the load of the server")]
    Timeout,
    /// MongoDB cannot be reached or refuses a request, or an event does not fit your type.
    #[error("cannot follow the change stream: {}", .0.kind)]
    Mongo(#[source] Error),
}

impl From<Error> for FollowError {
    fn from(error: Error) -> Self {
        let error = with_valid_text(&error).unwrap_or(error);
        match code(&error) {
            Some(CHANGE_STREAM_HISTORY_LOST | CAPPED_POSITION_LOST) => Self::HistoryLost(error),
            _ => Self::Mongo(error),
        }
    }
}

/// Recovers a server error that quotes a document with invalid UTF-8. The driver reports only that it cannot read such a reply.
fn with_valid_text(error: &Error) -> Option<Error> {
    let ErrorKind::InvalidResponse { .. } = *error.kind else {
        return None;
    };
    let reply = Utf8Lossy::<Document>::try_from(&**error.server_response()?).ok()?;
    Some(ErrorKind::Command(deserialize_from_document(reply.0).ok()?).into())
}

impl FollowError {
    /// The kind of failure, without any text of the error, which may have users' data. `None` for a lost leadership.
    pub(super) fn kind(&self) -> Option<&'static str> {
        Some(match self {
            Self::Lost(_) => return None,
            Self::NoToken => "the leadership has no fencing token",
            Self::StaleToken | Self::Fenced => "the checkpoint belongs to another follower",
            Self::Handler(_) => "the handler failed",
            Self::Unreadable { .. } => "MongoDB cannot send an event",
            Self::Hook(_) => "the failure hook failed",
            Self::Rebuild(_) => "the rebuild failed",
            Self::ForeignCheckpoint | Self::OtherSource { .. } => {
                "the checkpoint was made for another source"
            }
            Self::CannotContinue { .. } => "a continued stream has no usable position",
            Self::Timeout => "MongoDB does not answer",
            Self::HistoryLost(_) => "the checkpoint has left the oplog",
            Self::Invalidated { .. } => "the followed collection or database was dropped or renamed",
            Self::Mongo(_) => WorkProblem::CannotFollow.text(),
        })
    }

    pub(super) fn is_unreachable(&self) -> bool {
        matches!(self, Self::Mongo(error) if matches!(*error.kind, ErrorKind::ServerSelection { .. }))
    }

    /// Whether to retry. A server selection timeout is not retried, so that the leader makes way for a replica that may reach a server.
    pub(super) fn is_transient(&self) -> bool {
        let error = match self {
            Self::Mongo(error) => error,
            Self::Rebuild(error) => return is_overload(&**error),
            _ => return matches!(self, Self::Timeout),
        };
        let labels = [
            // Older drivers have no constant for this label.
            "ResumableChangeStreamError",
            driver::RETRYABLE_WRITE_ERROR,
            driver::TRANSIENT_TRANSACTION_ERROR,
            driver::UNKNOWN_TRANSACTION_COMMIT_RESULT,
        ];
        match *error.kind {
            _ if is_overload(error) => true,
            ErrorKind::ServerSelection { .. } => false,
            ErrorKind::Io(_) | ErrorKind::ConnectionPoolCleared { .. } => true,
            ErrorKind::Command(ref refusal) if INTERRUPTIONS.contains(&refusal.code) => true,
            _ => labels.iter().any(|label| error.contains_label(label)),
        }
    }
}

/// Gives a request a deadline. The driver has none, so a connection that passes nothing would block for ever.
pub(super) async fn within<T, E: Into<FollowError>>(
    deadline: Duration,
    request: impl IntoFuture<Output = Result<T, E>>,
) -> Result<T, FollowError> {
    let result = tokio::time::timeout(deadline, request).await;
    result.or(Err(FollowError::Timeout))?.map_err(Into::into)
}

/// The text of an error. For a driver error, this is only its kind, because the full text includes the bytes of the server's reply.
pub(super) fn describe(error: &(dyn std::error::Error + 'static)) -> String {
    error
        .downcast_ref::<Error>()
        .map_or_else(|| error.to_string(), |error| error.kind.to_string())
}

/// The text of an error for the log and the database. It is shortened, because an error may quote a whole document.
pub(super) fn summarize(error: &(dyn std::error::Error + 'static)) -> String {
    shorten(&printable(&shorten(&describe(error), MESSAGE_MAX)), MESSAGE_MAX)
}
