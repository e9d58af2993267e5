//! Rows for misspelt names, which MongoDB accepts.

use mongodb::bson::doc;
use serde_json::json;

use super::scene::Scene;

pub(super) async fn a_missing_source_is_a_warning(scene: Scene<'_>) {
    let name = scene.shop.database.name();
    for exists in [false, true] {
        for (is_database, source) in [
            (false, format!("{name}.orders")),
            (true, format!("the database {name}")),
        ] {
            let consumer = scene.spawn(&json!({"database": is_database})).await;
            consumer.0.logs(&format!("audit follows {source}")).await;
            let log = consumer.stop().await;
            assert_eq!(log.contains("which does not exist"), !exists, "{log}");
            scene.checkpoints().delete_many(doc! {}).await.unwrap();
        }
        scene.shop.insert([i32::from(exists)]).await;
    }
}

pub(super) async fn a_replay_for_an_unknown_stream_is_a_warning(scene: Scene<'_>) {
    let name = scene.shop.database.name();
    let warning = format!("neither dead letters nor a checkpoint of audit in the database {name}");
    let replay = async || scene.spawn(&json!({"replay": true})).await.leaves(0).await;
    assert!(replay().await.contains(&warning));
    scene.save_now().await;
    assert!(!replay().await.contains(&warning));
}
