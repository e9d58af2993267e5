//! What a handler gets, and when the checkpoint moves. The cases share a server, because its start costs more than they do.

use std::{future::ready, time::Duration};

use futures_util::{FutureExt, StreamExt, future::join_all};
use leasewarden::{
    LeaderElector, Ttl,
    change_stream::{Decision, FollowError, Follower},
    lock::NoopLockService,
    stores::MongoLockService,
};
use mongodb::{
    bson::doc,
    options::{ChangeStreamOptions, FullDocumentType},
};

use tokio::time::timeout;

use crate::{
    batches, blame, forms,
    shop::{PATIENCE, Running, STREAM, Shop, replica_set, with_open_transaction},
};

#[tokio::test]
async fn a_follower_of_mongodb_keeps_its_promises() {
    let mongo = replica_set(&[]).await;
    let shop = async |name| Shop::new(&mongo, name).await;
    let cases = [
        a_crash_before_the_first_event_loses_nothing(shop("crash").await).boxed_local(),
        a_handover_within_a_batch_repeats_nothing(shop("handover").await).boxed_local(),
        the_checkpoint_moves_after_events_and_while_idle(shop("idle").await).boxed_local(),
        a_loss_interrupts_the_wait(shop("quiet").await).boxed_local(),
        a_former_leader_cannot_move_the_checkpoint(shop("former").await).boxed_local(),
        a_failed_event_comes_again(shop("failed").await).boxed_local(),
        an_event_that_does_not_fit_the_type_is_not_skipped(shop("typed").await).boxed_local(),
        an_open_transaction_does_not_block_the_next_leader(shop("open").await).boxed_local(),
        a_write_conflict_is_retried(shop("conflict").await).boxed_local(),
        our_own_collections_are_filtered_out(shop("own").await).boxed_local(),
        the_checkpoint_wins_over_a_starting_point(shop("options").await).boxed_local(),
        a_leadership_without_a_token_is_refused(shop("noop").await).boxed_local(),
        forms::the_guides_hook_waits_for_its_target(shop("outage").await).boxed_local(),
        batches::a_replay_goes_on_after_a_panic(shop("replay").await).boxed_local(),
        forms::each_form_of_a_closure_works(shop("forms").await).boxed_local(),
        batches::each_batch_is_saved_before_the_next(shop("batches").await).boxed_local(),
        batches::a_failed_batch_is_tried_event_by_event(shop("singly").await).boxed_local(),
        batches::a_panic_reaches_the_hook_and_then_the_caller(shop("panic").await).boxed_local(),
        blame::an_expression_that_fails_on_one_key_costs_no_other_event(shop("expression").await)
            .boxed_local(),
        blame::an_event_that_fails_during_a_stop_is_not_skipped(shop("stopping").await).boxed_local(),
        blame::a_huge_key_and_a_panic_in_decoding_give_a_dead_letter(shop("key").await).boxed_local(),
    ];
    timeout(PATIENCE, Box::pin(join_all(cases)))
        .await
        .expect("all cases end");
    // These would disturb the others.
    timeout(
        PATIENCE,
        Box::pin(blame::a_commit_whose_second_try_is_refused_is_not_repeated(
            shop("refused").await,
        )),
    )
    .await
    .expect("it ends");
    timeout(
        PATIENCE,
        Box::pin(an_unconfirmed_commit_is_not_repeated(shop("commit").await)),
    )
    .await
    .expect("it ends");
    timeout(
        PATIENCE,
        Box::pin(a_loss_within_a_batch_ends_the_delivery(shop("batch").await)),
    )
    .await
    .expect("it ends");
}

async fn a_crash_before_the_first_event_loses_nothing(shop: Shop) {
    shop.follow(shop.orders()).await.kill().await;
    shop.insert(0..10).await;
    shop.follow(shop.orders()).await.handles(0..10).await;
}

async fn a_handover_within_a_batch_repeats_nothing(shop: Shop) {
    shop.backlog(0..10).await;
    let (follower, leadership) = (shop.orders(), &shop.lead().await);
    let first = follower.run_each(leadership, async move |event| {
        if event.document_key == Some(doc! { "_id": 3 }) {
            leadership.clone().release().await;
            tokio::task::yield_now().await;
        }
        Ok(())
    });
    first.await.unwrap();
    shop.follow(follower).await.handles(4..10).await;
}

async fn the_checkpoint_moves_after_events_and_while_idle(shop: Shop) {
    let mut running = shop.follow(shop.orders()).await;
    let mut events = shop.collection("orders").watch().await.unwrap();
    shop.insert([0]).await;
    running.handles([0]).await;
    let event = events.next().await.unwrap().unwrap();
    let position = mongodb::bson::serialize_to_document(&event.id).unwrap();
    let checkpoint = shop.checkpoint(doc! { "resumeToken": { "$gt": position } }).await;
    running.kill().await;
    shop.insert([1]).await;
    shop.follow(shop.orders()).await.handles([1]).await;

    let mut fields: Vec<_> = checkpoint.keys().collect();
    fields.sort();
    assert_eq!(
        fields,
        [
            "_id",
            "origin",
            "resumeToken",
            "session",
            "source",
            "time",
            "token"
        ]
    );
}

async fn a_loss_interrupts_the_wait(shop: Shop) {
    let options = ChangeStreamOptions::builder().max_await_time(Duration::from_secs(3600));
    let leadership = LeaderElector::new(shop.locks.clone()).lead(STREAM).await.unwrap();
    let running = Running::start(shop.orders().options(options.build()), leadership.clone());
    shop.checkpoint(doc! {}).await;
    shop.locks.take_over(leadership.stream(), "another");
    assert!(matches!(running.error().await, FollowError::Lost(_)));
}

async fn a_loss_within_a_batch_ends_the_delivery(shop: Shop) {
    shop.backlog(0..10).await;
    let leadership = LeaderElector::new(shop.locks.clone()).lead(STREAM).await.unwrap();
    let (follower, mut calls) = (shop.orders(), 0);
    let blocked = follower.run_each(&leadership, |_| {
        calls += 1;
        shop.locks.take_over(leadership.stream(), "another");
        while leadership.is_valid() {
            std::thread::sleep(Duration::from_millis(20));
        }
        ready(Ok(()))
    });
    assert!(matches!(blocked.await, Err(FollowError::Lost(_))));
    assert_eq!(calls, 1);
}

async fn a_former_leader_cannot_move_the_checkpoint(shop: Shop) {
    shop.backlog([0]).await;
    let (follower, former) = (shop.orders(), shop.lead().await);
    let overtaken = follower.run_each(&former, |_| async {
        // The next leader claims the checkpoint, and leaves the position as it is.
        let next = shop
            .orders()
            .on_failure(async |_| Ok(Decision::Stop))
            .run_each(&shop.lead().await, |_| ready(Err("no".into())))
            .await;
        assert!(matches!(next, Err(FollowError::Handler(_))));
        Ok(())
    });
    assert!(matches!(overtaken.await, Err(FollowError::Fenced)));
    assert!(matches!(
        Running::start(shop.orders(), former).error().await,
        FollowError::StaleToken
    ));
    shop.follow(follower).await.handles([0]).await;
}

async fn a_failed_event_comes_again(shop: Shop) {
    shop.backlog(0..6).await;
    let (follower, leadership) = (shop.orders(), shop.lead().await);
    let failing = follower.run_each(&leadership, async move |event| {
        if event.document_key == Some(doc! { "_id": 2 }) {
            return Err("out of stock".into());
        }
        Ok(())
    });
    assert!(failing.await.unwrap_err().to_string().contains("out of stock"));
    audit_until(&shop, 4).await;
    assert_eq!(shop.audited().await, [2, 3]);
    shop.follow(follower).await.handles(4..6).await;
}

/// Audits orders in transactions. The handler fails after it has written the entry for `last`.
async fn audit_until(shop: &Shop, last: i32) {
    let (follower, leadership, audit) = (shop.orders(), shop.lead().await, shop.collection("audit"));
    let failing = follower.run_in_transactions(&leadership, async |event, session| {
        audit
            .insert_one(doc! { "inserted": event.full_document })
            .session(session)
            .await?;
        if event.document_key == Some(doc! { "_id": last }) {
            return Err("the last".into());
        }
        Ok(())
    });
    let error = failing.await.unwrap_err();
    assert!(error.to_string().ends_with("the last"), "{error}");
}

async fn an_event_that_does_not_fit_the_type_is_not_skipped(shop: Shop) {
    #[derive(serde::Deserialize)]
    struct Order {
        _id: u8,
    }
    shop.backlog([255, 256, 0]).await;
    let typed = Follower::collection(&shop.database.collection::<Order>("orders"));
    let result = typed.run_each(&shop.lead().await, |_| ready(Ok(()))).await;
    assert!(matches!(result, Err(FollowError::Mongo(_))));
    shop.follow(shop.orders()).await.handles([256, 0]).await;
}

async fn an_open_transaction_does_not_block_the_next_leader(shop: Shop) {
    shop.backlog(0..3).await;
    with_open_transaction(&shop, audit_until(&shop, 2)).await;
    assert_eq!(shop.audited().await, [0, 1]);
}

async fn a_write_conflict_is_retried(shop: Shop) {
    let stock = shop.collection("stock");
    stock.insert_one(doc! { "_id": 0, "count": 0 }).await.unwrap();
    shop.backlog([0]).await;
    let add = |count: i32| stock.update_one(doc! {}, doc! { "$inc": { "count": count } });
    let (follower, leadership, mut calls) = (shop.orders(), shop.lead().await, 0);
    let conflicting = follower.run_in_transactions(&leadership, async |_, session| {
        calls += 1;
        if calls == 1 {
            add(10).await?;
        }
        add(1).session(session).await?;
        leadership.clone().release().await;
        Ok(())
    });
    conflicting.await.unwrap();
    assert!(calls > 1);
    assert_eq!(
        stock.find_one(doc! {}).await.unwrap(),
        Some(doc! { "_id": 0, "count": 11 })
    );
}

async fn an_unconfirmed_commit_is_not_repeated(shop: Shop) {
    shop.backlog(0..4).await;
    let fault = doc! {
        "configureFailPoint": "failCommand",
        "mode": { "times": 2 },
        "data": { "failCommands": ["commitTransaction"], "writeConcernError": { "code": 64, "errmsg": "timed out" } },
    };
    shop.database
        .client()
        .database("admin")
        .run_command(fault)
        .await
        .unwrap();
    audit_until(&shop, 3).await;
    assert_eq!(shop.audited().await, [0, 1, 2]);
}

async fn our_own_collections_are_filtered_out(shop: Shop) {
    let elector =
        LeaderElector::new(MongoLockService::new(&shop.url).unwrap()).ttl(Ttl::from_secs(600).unwrap());
    let mut running = Running::start(
        Follower::database(&shop.database),
        elector.lead(STREAM).await.unwrap(),
    );
    shop.checkpoint(doc! {}).await;
    elector.lead("another").await.unwrap().release().await;
    shop.insert([0]).await;
    running.handles([0]).await;
    running.stop().await;
}

async fn the_checkpoint_wins_over_a_starting_point(shop: Shop) {
    let orders = shop.collection("orders");
    let options = ChangeStreamOptions::builder()
        .resume_after(orders.watch().await.unwrap().resume_token())
        .full_document(FullDocumentType::UpdateLookup);
    let paid = shop
        .orders()
        .options(options.build())
        .pipeline([doc! { "$match": { "fullDocument.paid": true } }]);
    shop.insert(0..3).await;
    for id in [2, 1] {
        orders
            .update_one(doc! { "_id": id }, doc! { "$set": { "paid": true } })
            .await
            .unwrap();
        let mut running = shop.follow(paid.clone()).await;
        running.handles([id]).await;
        running.stop().await;
    }
}

async fn a_leadership_without_a_token_is_refused(shop: Shop) {
    let leadership = LeaderElector::new(NoopLockService).lead(STREAM).await.unwrap();
    assert!(matches!(
        Running::start(shop.orders(), leadership).error().await,
        FollowError::NoToken
    ));
}
