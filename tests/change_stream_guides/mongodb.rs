//! The steps of `docs/change-streams.md`, with its programs.

use futures_util::TryStreamExt;
use leasewarden_harness::{Namespace, Process, Signal, built, command, eventually_within, output_within};
use mongodb::bson::{Document, doc};

use crate::shop::{PATIENCE, Shop, replica_set};

#[tokio::test]
async fn the_guides_first_program_resumes_after_a_handover_in_mongodb() {
    let mongo = replica_set(&[]).await;
    let shop = Shop::new(&mongo, "shop").await;
    let start = || Process::start(command(built("examples/changes")).env("MONGODB_URL", &shop.url));
    let shows = async |replica: &Process, text: &str| {
        assert!(
            include_str!("../../docs/change-streams.md").contains(text),
            "{text}"
        );
        eventually_within(PATIENCE, text, async || {
            let output = replica.stdout();
            output.contains(text).then_some(()).ok_or(output)
        })
        .await;
    };

    let mut first = start();
    shows(&first, "changes had no checkpoint").await;
    shop.insert([1]).await;
    shows(&first, r#"Insert { "_id": 1 }"#).await;
    let mut second = start();
    shows(&second, "standing by").await;

    // The order arrives while nobody follows, so only the checkpoint can lead to it.
    second.signal(Signal::STOP);
    assert!(first.ends_after(Signal::INT).await.success());
    shop.insert([2]).await;
    second.signal(Signal::CONT);
    shows(&second, "changes resumes").await;
    assert_eq!(second.prints("Insert").await, r#"{ "_id": 2 }"#);
    let orders = shop.collection("orders");
    let update = orders.update_one(doc! { "_id": 2 }, doc! { "$set": { "paid": true } });
    update.await.unwrap();
    assert_eq!(second.prints("Update").await, r#"{ "_id": 2, "paid": true }"#);
}

mod kubernetes {
    use super::*;

    #[tokio::test]
    async fn on_leases_the_guides_program_copies_a_collection_of_mongodb_through_a_bad_document_and_a_handover()
     {
        let (mongo, mut namespace) = (replica_set(&[]).await, Namespace::new("mirror").await);
        namespace.put_into_kubeconfig();
        let shop = Shop::new(&mongo, "shop").await;
        let (orders, totals) = (shop.collection("orders"), shop.collection("totals"));
        let mirror = || {
            let mut mirror = command(built("examples/mirror"));
            mirror
                .env("KUBECONFIG", &namespace.kubeconfig)
                .env("MONGODB_URL", &shop.url);
            mirror
        };
        let has_copied = async |expected: &[(i32, i64)]| {
            let expected = Vec::from_iter(
                expected
                    .iter()
                    .map(|(id, total)| doc! { "_id": id, "total": total }),
            );
            eventually_within(PATIENCE, "the copy is complete", async || {
                let copies = totals.find(doc! {}).sort(doc! { "_id": 1 }).await.unwrap();
                let copies: Vec<Document> = copies.try_collect().await.unwrap();
                (copies == expected).then_some(()).ok_or(copies)
            })
            .await;
        };
        let replay = async || output_within(PATIENCE, mirror().arg("replay")).await.stdout;

        let existing = [doc! { "_id": 0, "total": "?" }, doc! { "_id": 1, "total": 12 }];
        orders.insert_many(existing).await.unwrap();
        let mut first = Process::start(&mut mirror());
        has_copied(&[(1, 12)]).await;
        let second = Process::start(&mut mirror());

        let new = [doc! { "_id": 2, "total": "12" }, doc! { "_id": 3, "total": 7 }];
        orders.insert_many(new).await.unwrap();
        has_copied(&[(1, 12), (3, 7)]).await;
        assert!(first.ends_after(Signal::TERM).await.success());
        let skipped = r#"totals failed on the insert in shop.orders with the key { "_id": 2 }, and skips it"#;
        assert!(first.stdout().contains(skipped), "{}", first.stdout());

        orders.delete_one(doc! { "_id": 1 }).await.unwrap();
        has_copied(&[(3, 7)]).await;
        assert!(!second.stdout().contains("rebuilt"), "{}", second.stdout());

        assert!(replay().await.ends_with("dead letters left: 1\n"));
        let fix = doc! { "$set": { "total": 12 } };
        orders.update_one(doc! { "_id": 2 }, fix).await.unwrap();
        assert!(replay().await.ends_with("dead letters left: 0\n"));
        has_copied(&[(2, 12), (3, 7)]).await;
        let letters = shop.collection("_leasewarden_dead_letters");
        assert_eq!(letters.count_documents(doc! {}).await.unwrap(), 0);
    }
}
