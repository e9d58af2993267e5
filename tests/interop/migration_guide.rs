//! The code that `docs/migrate.md` tells its readers to write.

#![expect(dead_code, reason = "the guide's code is only compiled")]

use std::{error::Error, time::Duration};

use leasewarden::Election;

async fn send_reminder() {}
async fn clean_up() {}
async fn patch_status() {}

async fn set_up() -> Result<Election, Box<dyn Error>> {
    // After
    use leasewarden::{LeaderElector, LeaseLockService, Ttl, cluster};

    let locks = LeaseLockService::builder(cluster::config().await?);
    let locks = locks.namespace("shop").exact_name().build()?;
    let elector = LeaderElector::new(locks).ttl(Ttl::from_secs(15)?);
    let election = elector.campaign("shop.example.com")?;
    Ok(election)
}

async fn from_kube_leader_election(election: Election) -> Result<(), Box<dyn Error>> {
    // After
    election.if_leader(send_reminder).await;
    election.resign(Duration::from_secs(25)).await?;
    Ok(())
}

async fn from_kube_lease_manager(election: Election) -> Result<(), Box<dyn Error>> {
    // After
    election.if_leader(clean_up).await;
    election.resign(Duration::from_secs(25)).await?;
    Ok(())
}

async fn from_kubert(election: Election) -> Result<(), Box<dyn Error>> {
    // After
    election.if_leader(patch_status).await;
    println!("the leader is {:?}", *election.leader().borrow());
    election.resign(Duration::from_secs(25)).await?;
    Ok(())
}

#[test]
fn the_new_code_of_the_migration_guide_is_compiled() {
    let source = include_str!("migration_guide.rs").replace("\n    ", "\n");
    let blocks = include_str!("../../docs/migrate.md").split("```rust\n").skip(1);
    let new: Vec<_> = blocks.map(|block| block.split_once("```").unwrap().0).collect();
    assert_eq!(new.len(), 4);
    for code in new {
        assert!(source.contains(code), "this file lacks:\n{code}");
    }
}
