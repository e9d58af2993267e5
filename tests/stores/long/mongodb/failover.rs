//! A replica set of three, whose members die or stop answering.

use leasewarden::{
    LeaderElector, Leadership, LockError, LockService, StreamName, Ttl, stores::MongoLockService,
};
use rustix::process::Signal;
use tokio::time::timeout;

use super::support::{long, prints};
use crate::{LIMIT, Mongo, answer, eventually, instance, orders};

/// Two replicas that keep their connections through all faults.
struct Replicas {
    leader: MongoLockService,
    standby: MongoLockService,
    leadership: Leadership,
}

async fn lead(locks: MongoLockService) -> Leadership {
    LeaderElector::new(locks)
        .ttl(long())
        .lead("orders")
        .await
        .unwrap()
}

impl Replicas {
    /// The leader keeps its lock through the fault. The standby waits, and takes over after a release, and after an expiry.
    async fn survive(self, fault: impl Future<Output = ()>) -> Self {
        let Self {
            leader,
            standby,
            leadership,
        } = self;
        let waiting = tokio::spawn(lead(standby.clone()));
        let (holder, token) = (instance(leadership.instance()), leadership.token());
        let abandoned = StreamName::new(leadership.instance()).unwrap();
        let short = Ttl::from_secs(4).unwrap();
        // The driver may still be recovering from the previous fault.
        let before = answer(async || leader.try_acquire(&abandoned, &holder, short).await)
            .await
            .unwrap();

        fault.await;

        // During a failover, the only right error is `Unknown`.
        let renewed = answer(async || leader.renew(&orders(), &holder, long()).await).await;
        assert_eq!(renewed.unwrap().token, token);
        let after = eventually("the abandoned lock expires", async || {
            match standby.try_acquire(&abandoned, &instance("b"), long()).await {
                Err(error @ (LockError::Held { .. } | LockError::Unknown(_))) => Err(error),
                answer => Ok(answer.unwrap()),
            }
        })
        .await;
        assert!(after.token > before.token);
        assert!(leader.clock().now() >= before.valid_until, "two holders");
        assert!(!waiting.is_finished(), "the standby leads too, or has given up");
        leadership.release().await;
        let leadership = timeout(LIMIT, waiting).await.expect("it takes over").unwrap();
        assert!(leadership.token() > token);
        Self {
            leader: standby,
            standby: leader,
            leadership,
        }
    }
}

#[tokio::test]
async fn any_member_may_die_or_be_silent_and_a_missing_majority_is_named() {
    let mut mongo = Mongo::replica_set_of(3).await;
    // The driver finds the other members, and goes on without the one in the URL.
    let named = mongo.members[mongo.primary().await].address();
    let locks = || MongoLockService::new(&format!("mongodb://{named}/shop")).unwrap();
    let (leader, standby) = (locks(), locks());
    standby.record(&orders()).await.unwrap();
    let leadership = lead(leader.clone()).await;
    let mut replicas = Replicas {
        leader,
        standby,
        leadership,
    };

    for is_secondary in [true, false] {
        let member = &mongo.members[(mongo.primary().await + usize::from(is_secondary)) % 3];
        replicas = replicas.survive(async { member.signal(Signal::STOP) }).await;
        member.signal(Signal::CONT);
        mongo.wait_until_healthy().await;
    }

    let secondary = (mongo.primary().await + 1) % 3;
    replicas = replicas.survive(async { mongo.members[secondary].kill() }).await;
    mongo.members[secondary].restart().await;
    mongo.wait_until_healthy().await;

    let dead = mongo.primary().await;
    replicas = replicas.survive(async { mongo.members[dead].kill() }).await;

    let primary = mongo.primary().await;
    let secondary = 3 - dead - primary;
    let (locks, stream) = (replicas.leader.clone(), StreamName::new("invoices").unwrap());
    let no_majority = async {
        mongo.members[secondary].signal(Signal::STOP);
        eventually("it names the missing majority", async || {
            match locks.try_acquire(&stream, &instance("a"), long()).await {
                Err(LockError::Unknown(text)) if text.contains("majority") => Ok(()),
                Err(LockError::Unknown(text)) => Err(text),
                other => panic!("without a majority: {other:?}"),
            }
        })
        .await;
        let another_set = format!(
            "mongodb://{}/shop?replicaSet=other",
            mongo.members[primary].address()
        );
        tokio::join!(
            prints("run invoices --no-wait -- true", &mongo.url, 69, "majority"),
            prints("status", &another_set, 1, "the option replicaSet"),
        );
        mongo.members[secondary].signal(Signal::CONT);
    };
    replicas.survive(no_majority).await.leadership.release().await;
}
