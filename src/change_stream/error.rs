//! Why a follower ends, and which errors of MongoDB are worth a retry.

use mongodb::{
    bson::Document,
    error::{self as driver, Error, ErrorKind},
};

use crate::election::LeadershipLost;

const CAPPED_POSITION_LOST: i32 = 136;
const CHANGE_STREAM_HISTORY_LOST: i32 = 286;

/// Any error of your handler.
pub type HandlerError = Box<dyn std::error::Error + Send + Sync>;

/// Why a [`Follower`](super::Follower) has ended. The checkpoint is never past an event that was not handled.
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
         replicas, and set `token` to 0 in the stream's document in _leasewarden_checkpoints"
    )]
    StaleToken,
    /// Another follower has claimed the checkpoint, or it was deleted.
    #[error(
        "another follower has claimed the checkpoint, or it was deleted. Run only one follower for each stream"
    )]
    Fenced,
    /// Your handler has failed. The next follower gets the same event.
    #[error("the handler failed, and gets the same event again at the next start: {0}")]
    Handler(#[source] HandlerError),
    /// The oplog no longer has the events after the checkpoint.
    #[error(
        "the checkpoint has left the oplog, so events are lost. To go on from now, unset `resumeToken` in the stream's document in \
         _leasewarden_checkpoints. Then repair your results from the current data"
    )]
    HistoryLost(#[source] Error),
    /// The collection or database that you follow was dropped or renamed.
    #[error(
        "the followed collection or database was dropped or renamed. To go on with the events since then, set `resumeToken` to \
         {resume_token} in the stream's document in _leasewarden_checkpoints"
    )]
    #[non_exhaustive]
    Invalidated {
        /// The position just after the drop.
        resume_token: Document,
    },
    /// MongoDB cannot be reached or refuses a request, or an event does not fit your type.
    #[error("cannot follow the change stream: {}", .0.kind)]
    Mongo(#[source] Error),
}

impl From<Error> for FollowError {
    fn from(error: Error) -> Self {
        match code(&error) {
            Some(CHANGE_STREAM_HISTORY_LOST | CAPPED_POSITION_LOST) => Self::HistoryLost(error),
            _ => Self::Mongo(error),
        }
    }
}

impl FollowError {
    /// A write conflict or a new primary aborts a transaction through no fault of the handler.
    pub(super) fn in_transaction(error: HandlerError) -> Self {
        let first: &(dyn std::error::Error + 'static) = &*error;
        let aborted = std::iter::successors(Some(first), |error| error.source())
            .filter_map(|error| error.downcast_ref::<Error>())
            .find(|error| error.contains_label(driver::TRANSIENT_TRANSACTION_ERROR));
        aborted.cloned().map_or(Self::Handler(error), Self::Mongo)
    }

    /// The kind of failure, without any text of the error, which may have users' data. `None` for a lost leadership.
    pub(super) fn kind(&self) -> Option<&'static str> {
        Some(match self {
            Self::Lost(_) => return None,
            Self::NoToken => "the leadership has no fencing token",
            Self::StaleToken | Self::Fenced => "the checkpoint belongs to another follower",
            Self::Handler(_) => "the handler failed",
            Self::HistoryLost(_) => "the checkpoint has left the oplog",
            Self::Invalidated { .. } => "the followed collection or database was dropped or renamed",
            Self::Mongo(_) => "cannot follow the change stream",
        })
    }

    /// False if the driver finds no server in time: then the leader should make way for a replica that may reach one.
    pub(super) fn is_transient(&self) -> bool {
        let Self::Mongo(error) = self else { return false };
        let labels = [
            driver::RESUMABLE_CHANGE_STREAM_ERROR,
            driver::RETRYABLE_WRITE_ERROR,
            driver::TRANSIENT_TRANSACTION_ERROR,
            driver::UNKNOWN_TRANSACTION_COMMIT_RESULT,
        ];
        match *error.kind {
            ErrorKind::ServerSelection { .. } => false,
            ErrorKind::Io(_) | ErrorKind::ConnectionPoolCleared { .. } => true,
            _ => labels.iter().any(|label| error.contains_label(label)),
        }
    }
}

/// The code with which the server has refused a command.
pub(super) fn code(error: &Error) -> Option<i32> {
    match &*error.kind {
        ErrorKind::Command(error) => Some(error.code),
        _ => None,
    }
}
