//! Rows for mistakes in a deployment or a handler.

use std::env;

use fastrand::Rng;
use mongodb::bson::doc;
use serde_json::json;

use super::scene::{Scene, with};

/// Deploys each mistake with and without a backlog, in a random order, and rolls it back.
pub(super) async fn no_event_is_lost_if_a_mistake_is_rolled_back(mut scene: Scene<'_>) {
    let seed = env::var("LEASEWARDEN_TEST_SEED")
        .map_or(u64::from(scene.in_transactions), |seed| seed.parse().unwrap());
    println!("LEASEWARDEN_TEST_SEED={seed}");
    let mut random = Rng::with_seed(seed);
    let (name, url) = (scene.shop.database.name().to_owned(), scene.shop.url.clone());
    let typo = url.replace(&name, &format!("{name}-typo"));
    // With each, whether the follower can tell that it is wrong. Otherwise, it begins a new stream in another database.
    let mistakes = [
        (json!({"collection": "ordres"}), true),
        (json!({"collection": "users"}), true),
        (json!({"url": typo, "checkpoint_url": url}), true),
        (json!({"url": typo}), false),
        (json!({"checkpoint_url": typo}), false),
        (json!({"stream": "renamed", "continues": ["adit"]}), true),
        (json!({"stream": "renamed", "continues": ["audit", "adit"]}), true),
        (
            json!({"stream": "renamed", "continues": ["audit"], "collection": "users"}),
            true,
        ),
    ];
    let mut rounds = Vec::from_iter(
        mistakes
            .iter()
            .flat_map(|mistake| [(mistake, false), (mistake, true)]),
    );
    random.shuffle(&mut rounds);

    let (mut right, mut last) = (scene.start(&json!({})).await, 0);
    for ((mistake, is_refused), has_backlog) in rounds {
        let is_killed = random.bool();
        println!("{name}: {mistake}, backlog: {has_backlog}, killed: {is_killed}");
        if is_killed {
            scene.kill(right).await;
        } else {
            right.stop().await;
        }
        let first = last + 1;
        if has_backlog {
            last += random.i32(1..=5);
            scene.shop.insert(first..=last).await;
        }
        if random.bool() {
            scene.change_language();
        }
        let wrong = scene.spawn(mistake).await;
        if *is_refused {
            wrong.fails("`leasewarden checkpoint ").await;
        } else {
            wrong.0.logs("had no checkpoint").await;
            wrong.stop().await;
            let typo = scene.orders.client().database(&format!("{name}-typo"));
            typo.drop().await.unwrap();
        }

        last += 1;
        scene.shop.collection("users").insert_one(doc! {}).await.unwrap();
        scene.shop.insert([last]).await;
        right = scene.spawn(&json!({})).await;
        scene.handled_at_least(first..=last).await;
    }
    if scene.in_transactions {
        scene.handled(1..=last).await;
    }
}

/// Only a handler in Python can return a future. That in Rust awaits its own.
pub(super) async fn work_in_the_background_is_waited_for(scene: Scene<'_>) {
    let refusing = |returns: &str| json!({"returns": returns, "refuse": 2, "slow": 1, "hook": ["stop"]});
    scene.save_now().await;
    scene.shop.insert(1..=3).await;
    for returns in ["future", "futures"] {
        scene.spawn(&refusing(returns)).await.fails("refused").await;
        scene.handled([1]).await;
    }
    let stored = scene
        .spawn(&with(&refusing("future"), json!({"hook": ["store"]})))
        .await;
    scene.handled([1, 3]).await;
    stored.stop().await;
    let replay = with(&refusing("future"), json!({"replay": true}));
    scene.spawn(&replay).await.leaves(1).await;
    scene
        .spawn(&with(&replay, json!({"refuse": 0})))
        .await
        .leaves(0)
        .await;
    scene.handled([1, 3, 2]).await;
}
