//! No document, pipeline or option stops a follower: each event arrives as it is stored, once and in order, or reaches the failure hook.
//! It may reach the hook only if it cannot be decoded, or if the server fails on it.
//!
//! Each round has a seed, which the test prints. `LEASEWARDEN_TEST_SEED` sets the first one, and `LEASEWARDEN_TEST_ROUNDS` their number:
//!
//!     LEASEWARDEN_TEST_SEED=1000 LEASEWARDEN_TEST_ROUNDS=200 make test ARGS='--test change_streams random'

mod cluster;
mod documents;
mod leader;
mod oracle;
mod plan;
mod round;
mod shapes;
mod shards;
mod writes;

use leasewarden_harness::SecuredMongo;

use self::{cluster::Cluster, round::Tally};

fn setting(name: &str) -> Option<u64> {
    let value = std::env::var(name).ok()?;
    Some(
        value
            .parse()
            .unwrap_or_else(|_| panic!("{name} must be a number")),
    )
}

async fn play(cluster: &Cluster, first_seed: u64, rounds: u64) {
    let (seed, count) = (
        setting("LEASEWARDEN_TEST_SEED"),
        setting("LEASEWARDEN_TEST_ROUNDS"),
    );
    let mut tally = Tally::default();
    for seed in (seed.unwrap_or(first_seed)..).take(count.unwrap_or(rounds) as usize) {
        Box::pin(round::play(cluster, seed, &mut tally)).await;
    }
    println!("{tally:?}");
    if seed.or(count).is_none() {
        let counts = [tally.handled, tally.undecodable, tally.failed_on_the_server];
        assert!(!counts.contains(&0), "these seeds leave out a kind of event");
    }
}

#[tokio::test]
async fn random_events_of_a_mongodb_replica_set_arrive_as_stored_or_reach_the_hook() {
    play(&Cluster::new(SecuredMongo::replica_set().await).await, 0, 20).await;
}

#[tokio::test]
async fn random_events_of_a_sharded_mongodb_arrive_as_stored_or_reach_the_hook() {
    play(&Cluster::new(SecuredMongo::sharded().await).await, 100, 5).await;
}

#[tokio::test]
async fn shards_of_mongodb_change_nothing_about_failures_takeovers_and_copies() {
    let cluster = Cluster::new(SecuredMongo::sharded().await).await;
    shards::only_the_event_on_which_a_shard_fails_reaches_the_hook(&cluster).await;
    shards::an_open_transaction_of_a_former_leader_does_not_block_the_next(&cluster).await;
    shards::a_copied_checkpoint_is_refused(&cluster).await;
}
