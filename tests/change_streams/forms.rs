//! C11: the forms of handlers and hooks that people write compile, also in a task of their own, and each gets its event.

use std::{future::ready, io::Write, sync::Arc};

use futures_util::{FutureExt, future::BoxFuture};
use leasewarden::{
    Leadership,
    change_stream::{Decision, Failure, FollowError, Follower, HandlerError},
};
use mongodb::{
    ClientSession, Collection,
    bson::{Document, doc},
    change_stream::event::ChangeStreamEvent,
};
use serde::de::DeserializeOwned;

use crate::shop::Shop;

type Event = ChangeStreamEvent<Document>;
type Handled = Result<(), HandlerError>;

/// Generic code as version 0.1.1 allowed it: no `'static`, and a closure that is only known to be `FnMut`.
async fn forward<T: DeserializeOwned + Send + Sync, F: Future<Output = Handled>>(
    collection: &Collection<T>,
    leadership: &Leadership,
    handler: impl FnMut(ChangeStreamEvent<T>) -> F,
) -> Result<(), FollowError> {
    Follower::collection(collection).run(leadership, handler).await
}

async fn refuse(_: Event) -> Handled {
    Err("no".into())
}

async fn refuse_in_transaction(_: Event, _: &mut ClientSession) -> Handled {
    Err("no".into())
}

async fn stop(_: Failure) -> Result<Decision, HandlerError> {
    Ok(Decision::Stop)
}

/// Each form fails on the same event, so that the next one gets it too.
pub(crate) async fn c11_each_form_of_a_closure_works(shop: Shop) {
    shop.backlog([0]).await;
    let (leadership, orders) = (shop.lead().await, shop.collection("orders"));
    let follower = shop.orders().on_failure(stop);
    let audit = shop.collection("audit");
    let (file, path) = tempfile::NamedTempFile::new().unwrap().into_parts();
    let task = tokio::spawn(async move {
        let leadership = &leadership;
        let mut ends = Vec::new();
        let owned = audit.clone();
        let moving = follower.run_each(leadership, async move |event| {
            owned.insert_one(doc! { "inserted": event.full_document }).await?;
            Err("no".into())
        });
        ends.push(moving.await);
        // In a task, the compiler accepts only closures that own what they use.
        let mut lent = file.try_clone().unwrap();
        let changing = follower.run_each(leadership, async move |event| {
            writeln!(lent, "{:?}", event.operation_type)?;
            Err("no".into())
        });
        ends.push(changing.await);
        let (owned, mut lent) = (audit.clone(), file.try_clone().unwrap());
        let changing = follower.run_in_transactions(leadership, async move |event, session| {
            owned.insert_one(doc! {}).session(session).await?;
            writeln!(lent, "{:?}", event.operation_type)?;
            Err("no".into())
        });
        ends.push(changing.await);
        let mut lent = file.try_clone().unwrap();
        let changing = follower.run_batches(leadership, async move |events| {
            writeln!(lent, "{:?}", events[0].operation_type)?;
            Err("no".into())
        });
        ends.push(changing.await);
        let owned = audit.clone();
        let moving = follower.run_batches_in_transactions(leadership, async move |events, session| {
            let entries = events.into_iter().filter_map(|event| event.full_document);
            owned.insert_many(entries).session(session).await?;
            Err("no".into())
        });
        ends.push(moving.await);
        ends.push(follower.run_each(leadership, refuse).await);
        ends.push(follower.run(leadership, refuse).await);
        ends.push(
            follower
                .run_in_transactions(leadership, refuse_in_transaction)
                .await,
        );
        ends.push(
            follower
                .run(leadership, |event| async move { refuse(event).await })
                .await,
        );
        let boxed: Box<dyn FnMut(Event) -> BoxFuture<'static, Handled> + Send> =
            Box::new(|event| refuse(event).boxed());
        ends.push(follower.run(leadership, boxed).await);
        ends.push(forward(&orders, leadership, |_| ready(Err("no".into()))).await);

        let decision = Arc::new(Decision::Stop);
        let hooked = follower.on_failure(async move |failure| {
            assert_eq!(failure.attempt(), 1);
            Ok(*decision)
        });
        ends.push(hooked.run(leadership, refuse).await);
        let hooked = hooked.on_failure(|failure| async move { stop(failure).await });
        ends.push(hooked.run(leadership, refuse).await);
        ends
    });
    let ends = task.await.unwrap();
    for end in ends {
        assert!(matches!(end, Err(FollowError::Handler(_))), "{end:?}");
    }
    assert_eq!(std::fs::read_to_string(path).unwrap(), "Insert\n".repeat(3));
    assert_eq!(shop.audited().await, [0]);
}
