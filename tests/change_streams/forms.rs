//! The forms of handlers and hooks that people write compile, also in a task of their own, and each gets its event.

use std::{future::ready, io::Write, sync::Arc, time::Duration};

use leasewarden::{
    Leadership,
    change_stream::{DeadLetters, Decision, Failure, FollowError, Follower, HandlerError},
};
use leasewarden_harness::within;
use mongodb::{
    Client, ClientSession, Collection, Database,
    bson::{Document, doc},
    change_stream::event::ChangeStreamEvent,
    error::{ErrorKind, RETRYABLE_WRITE_ERROR},
};
use serde::de::DeserializeOwned;
use tokio::net::TcpSocket;

use crate::shop::{Shop, request_stop};

type Event = ChangeStreamEvent<Document>;
type Handled = Result<(), HandlerError>;

async fn forward<T: DeserializeOwned + Send + Sync + 'static>(
    collection: &Collection<T>,
    leadership: &Leadership,
    handler: impl AsyncFnMut(ChangeStreamEvent<T>) -> Handled,
) -> Result<(), FollowError> {
    Follower::collection(collection)
        .run_each(leadership, handler)
        .await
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
pub(crate) async fn each_form_of_a_closure_works(shop: Shop) {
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
        ends.push(
            follower
                .run_in_transactions(leadership, refuse_in_transaction)
                .await,
        );
        ends.push(
            follower
                .run_each(leadership, |event| async move { refuse(event).await })
                .await,
        );
        ends.push(forward(&orders, leadership, |_| ready(Err("no".into()))).await);

        let decision = Arc::new(Decision::Stop);
        let hooked = follower.on_failure(async move |failure| {
            assert_eq!(failure.attempt(), 1);
            Ok(*decision)
        });
        ends.push(hooked.run_each(leadership, refuse).await);
        let hooked = hooked.on_failure(|failure| async move { stop(failure).await });
        ends.push(hooked.run_each(leadership, refuse).await);
        ends
    });
    let ends = task.await.unwrap();
    for end in ends {
        assert!(matches!(end, Err(FollowError::Handler(_))), "{end:?}");
    }
    assert_eq!(std::fs::read_to_string(path).unwrap(), "Insert\n".repeat(3));
    assert_eq!(shop.audited().await, [0]);
}

#[rustfmt::skip]
#[allow(clippy::let_and_return, reason = "it is the text of the guide")]
fn with_the_guides_hook(follower: Follower, shop: Database) -> Follower {
    let letters = DeadLetters::new(&shop);
    let follower = follower.on_failure(async move |failure| {
        let is_outage = failure.error().downcast_ref::<mongodb::error::Error>().is_some_and(|error| match *error.kind {
            ErrorKind::Io(_) | ErrorKind::ServerSelection { .. } | ErrorKind::ConnectionPoolCleared { .. } => true,
            _ => error.contains_label(RETRYABLE_WRITE_ERROR),
        });
        // Try other errors five times, as the default does.
        if is_outage || failure.attempt() < 5 {
            return Ok(Decision::Retry(Duration::from_secs(1)));
        }
        letters.store(&failure).await?;
        Ok(Decision::Skip)
    });
    follower
}

pub(crate) async fn the_guides_hook_waits_for_its_target(shop: Shop) {
    let guide = include_str!("../../docs/change-streams.md");
    let (_, hook) = guide.split_once("\nlet letters").unwrap();
    let hook = hook.split_once("\n```").unwrap().0.replace('\n', "\n    ");
    assert!(include_str!("forms.rs").contains(&hook), "{hook}");

    // The port is ours, and nothing listens on it.
    let socket = TcpSocket::new_v4().unwrap();
    socket.bind("127.0.0.1:0".parse().unwrap()).unwrap();
    let url = format!(
        "mongodb://{}/?serverSelectionTimeoutMS=50",
        socket.local_addr().unwrap()
    );
    let target = Client::with_uri_str(url).await.unwrap().database("target");
    shop.backlog([0]).await;
    let (leadership, mut calls) = (shop.lead().await, 0);
    let follower = with_the_guides_hook(shop.orders(), shop.database.clone());
    let following = follower.run_each(&leadership, async |_| {
        calls += 1;
        if calls <= 5 {
            target.run_command(doc! { "ping": 1 }).await?;
        }
        request_stop(&leadership);
        Ok(())
    });
    within("the event is handled after the outage", following)
        .await
        .unwrap();
    let letters = shop.collection("_leasewarden_dead_letters");
    assert_eq!(letters.count_documents(doc! {}).await.unwrap(), 0);
}
