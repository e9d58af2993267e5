//! The ways in which an attempt at an event can fail, and the error with which each ends a follower.

use std::{any::Any, error::Error as StdError, iter::successors, panic::resume_unwind};

use mongodb::{
    bson,
    error::{Error, TRANSIENT_TRANSACTION_ERROR},
};
use serde::de::Error as _;

use super::{
    advice::command,
    error::{FollowError, HandlerError, summarize},
};
use crate::stores::mongodb::error::code;

const NO_SUCH_TRANSACTION: i32 = 251;
const TOO_LARGE: i32 = 10334;

pub(super) struct Fault {
    pub(super) error: HandlerError,
    pub(super) stage: Stage,
}

pub(super) enum Stage {
    Server,
    Decoding,
    Handler,
    Panic(Box<dyn Any + Send>),
}

/// Adds a hint to a server error whose own text does not tell its cause.
#[derive(Debug, thiserror::Error)]
#[error("{hint} ({})", source.kind)]
struct Explained {
    hint: &'static str,
    source: Error,
}

fn explain(source: Error, if_code: i32, hint: &'static str) -> HandlerError {
    if code(&source) == Some(if_code) {
        Explained { hint, source }.into()
    } else {
        source.into()
    }
}

/// Whether an error was caused by a MongoDB that sheds load.
pub(super) fn is_overload(error: &(dyn StdError + 'static)) -> bool {
    // The rate limiter also refuses the driver's health checks. The driver then finds no server, and only its text says why.
    let hides_server = |text: String| {
        text.contains("Server selection timeout") && text.contains("IngressRequestRateLimitExceeded")
    };
    has_label(error, "SystemOverloadedError")
        || successors(Some(error), |&error| error.source()).any(|error| hides_server(error.to_string()))
}

/// Whether an error of the user's code was caused by a driver error with `label`. `NoSuchTransaction` is excluded: it is labelled as
/// transient, but recurs at each attempt if the handler swallows an error or takes too long.
fn has_label(error: &(dyn StdError + 'static), label: &str) -> bool {
    let chain = || successors(Some(error), |&error| error.source());
    let causes = || {
        chain().filter_map(|error| {
            // The driver boxes the cause of a failed bulk write.
            let boxed = error.downcast_ref::<Box<Error>>().map(Box::as_ref);
            boxed.or_else(|| error.downcast_ref::<Error>())
        })
    };
    if causes().next().is_none() {
        return chain().any(|error| text_has_label(&error.to_string(), label));
    }
    causes().any(|error| error.contains_label(label))
        && causes().all(|error| code(error) != Some(NO_SUCH_TRANSACTION))
}

/// Looks for `label` in an error's text, because `anyhow`, `#[error(transparent)]` and `to_string` hide the type of the driver's error.
fn text_has_label(text: &str, label: &str) -> bool {
    // Search from the end, because the labels follow the server's message, which may quote a document.
    let Some((kind, rest)) = text.rsplit_once(", labels: {") else {
        return false;
    };
    let labels = rest.split('}').next().unwrap_or_default();
    kind.starts_with("Kind: ")
        && labels.contains(&format!("{label:?}"))
        && !kind.contains(&format!("Error code {NO_SUCH_TRANSACTION} "))
}

pub(super) fn panicked(who: &str, panic: &(dyn Any + Send)) -> HandlerError {
    let text = panic.downcast_ref::<String>().map(String::as_str);
    let text = text
        .or(panic.downcast_ref::<&str>().copied())
        .unwrap_or("no message");
    format!("{who} panicked: {text}").into()
}

impl Fault {
    pub(super) fn new(stage: Stage, error: HandlerError) -> Self {
        Self { error, stage }
    }

    pub(super) fn of_server(error: &Error) -> Self {
        let hint = "the event is larger than 16 MB. End the pipeline with the stage {$changeStreamSplitLargeEvent: {}}";
        Self::new(Stage::Server, explain(error.clone(), TOO_LARGE, hint))
    }

    pub(super) fn of_commit(error: Error) -> Self {
        let hint = "MongoDB has aborted the transaction. It does that after any failed write, also a duplicate key that the handler \
                    accepts, and after a minute. Use an upsert for a document that may exist";
        Self::new(Stage::Handler, explain(error, NO_SUCH_TRANSACTION, hint))
    }

    pub(super) fn of_panic(panic: Box<dyn Any + Send>) -> Self {
        let error = panicked("the handler", &*panic);
        Self::new(Stage::Panic(panic), error)
    }

    /// Whether the event is not at fault: MongoDB is overloaded, or the drivers' "Convenient API for Transactions" would retry.
    pub(super) fn is_transient(&self) -> bool {
        is_overload(&*self.error) || has_label(&*self.error, TRANSIENT_TRANSACTION_ERROR)
    }

    /// Returns the error that ends the follower. If the fault is a panic, this resumes the panic, as if there were no failure hook.
    pub(super) fn into_error(self, event: String) -> FollowError {
        match self.stage {
            Stage::Server => FollowError::Unreadable {
                event,
                source: self.error,
            },
            Stage::Decoding => {
                let text = format!(
                    "cannot decode the {event}. Change your type, or run `{} --skip`: {}",
                    command(),
                    summarize(&*self.error)
                );
                FollowError::Mongo(bson::error::Error::custom(text).into())
            }
            // Keep the handler's error unchanged, so that the caller can downcast it.
            Stage::Handler => FollowError::Handler(self.error),
            Stage::Panic(panic) => resume_unwind(panic),
        }
    }
}
