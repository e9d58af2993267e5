//! A common interface for the closures that users pass, so that one loop serves all of them.

use std::{fmt, panic::AssertUnwindSafe};

use futures_util::{FutureExt, future::BoxFuture};
use mongodb::{ClientSession, change_stream::event::ChangeStreamEvent};

use super::{error::HandlerError, fault::panicked};

type Events<T> = Vec<ChangeStreamEvent<T>>;

/// This is a trait rather than a closure, because the compiler cannot prove that nested async closures are `Send`.
pub(super) trait Handler<T> {
    /// Always [`HandlerError`]. If the implementations named that type, its lifetime would keep the compiler from proving `Send`.
    type Error;
    const TAKES_BATCHES: bool = false;
    const NEEDS_TRANSACTION: bool = false;

    async fn handle(&mut self, events: Events<T>, session: &mut ClientSession) -> Result<(), Self::Error>;
}

pub(super) struct Each<H>(pub(super) H);
pub(super) struct EachInTransaction<H>(pub(super) H);
pub(super) struct Batches<H>(pub(super) H);
pub(super) struct BatchesInTransaction<H>(pub(super) H);

impl<T, E, H: AsyncFnMut(ChangeStreamEvent<T>) -> Result<(), E>> Handler<T> for Each<H> {
    type Error = E;
    async fn handle(&mut self, events: Events<T>, _: &mut ClientSession) -> Result<(), E> {
        for event in events {
            self.0(event).await?;
        }
        Ok(())
    }
}

impl<T, E, H: AsyncFnMut(ChangeStreamEvent<T>, &mut ClientSession) -> Result<(), E>> Handler<T>
    for EachInTransaction<H>
{
    type Error = E;
    const NEEDS_TRANSACTION: bool = true;

    async fn handle(&mut self, events: Events<T>, session: &mut ClientSession) -> Result<(), E> {
        for event in events {
            self.0(event, session).await?;
        }
        Ok(())
    }
}

impl<T, E, H: AsyncFnMut(Events<T>) -> Result<(), E>> Handler<T> for Batches<H> {
    type Error = E;
    const TAKES_BATCHES: bool = true;

    async fn handle(&mut self, events: Events<T>, _: &mut ClientSession) -> Result<(), E> {
        self.0(events).await
    }
}

impl<T, E, H: AsyncFnMut(Events<T>, &mut ClientSession) -> Result<(), E>> Handler<T>
    for BatchesInTransaction<H>
{
    type Error = E;
    const TAKES_BATCHES: bool = true;
    const NEEDS_TRANSACTION: bool = true;

    async fn handle(&mut self, events: Events<T>, session: &mut ClientSession) -> Result<(), E> {
        self.0(events, session).await
    }
}

/// A stored callback. Each call consumes a clone of it, which is the only way to store an async closure whose future is `Send`.
pub(super) struct Hook<A, R>(Box<dyn Fn(A) -> BoxFuture<'static, Result<R, HandlerError>> + Send + Sync>);

impl<A: Send + 'static, R: 'static> Hook<A, R> {
    /// A panic becomes an error, so that the checkpoint records it, and `--skip` can get past it.
    pub(super) fn new<F>(hook: impl FnOnce(A) -> F + Clone + Send + Sync + 'static) -> Self
    where
        F: Future<Output = Result<R, HandlerError>> + Send + 'static,
    {
        Self(Box::new(move |argument| {
            let hook = hook.clone();
            let call = AssertUnwindSafe(async move { hook(argument).await }).catch_unwind();
            Box::pin(call.map(|result| result.unwrap_or_else(|panic| Err(panicked("the hook", &*panic)))))
        }))
    }

    pub(super) fn call(&self, argument: A) -> BoxFuture<'static, Result<R, HandlerError>> {
        self.0(argument)
    }
}

impl<A, R> fmt::Debug for Hook<A, R> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Hook")
    }
}
