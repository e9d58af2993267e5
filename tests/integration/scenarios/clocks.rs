//! Clocks that jump, and a machine that slept.

use std::time::Duration;

use leasewarden::LockService;

use crate::{
    clock::JumpingClock,
    support::{Namespace, Replica, STEADY_TTL, granted, secs},
};

#[tokio::test]
async fn scenario_05_a_clock_that_jumps_does_not_change_the_time_of_a_takeover() {
    let ns = Namespace::new("waits").await;
    let (holder, clock) = (ns.locks(), JumpingClock::default());
    let first = granted(&holder, "orders", "a", secs(5)).await;
    let standby = Replica::new(clock.locks(&ns), "b", 5).stands_by().await;
    for ahead in [60, -60, 3600, -3600].into_iter().cycle() {
        if !standby.is_waiting() {
            break;
        }
        clock.set_wall(ahead);
        tokio::time::sleep(Duration::from_millis(5)).await;
    }
    let second = standby.leads().await;
    assert!(holder.clock().now() >= first.valid_until, "two leaders");
    assert!(second.token() > first.token);
}

#[tokio::test]
async fn a_leader_survives_a_clock_jump_but_not_a_long_suspend() {
    let ns = Namespace::new("jumps").await;
    let clock = JumpingClock::default();
    let sleeper = Replica::new(clock.locks(&ns), "a", STEADY_TTL);
    let leadership = sleeper.leads().await;
    let standby = Replica::new(ns.locks(), "b", STEADY_TTL).stands_by().await;
    for ahead in [3600, -3600] {
        clock.set_wall(ahead);
        sleeper.renews(2).await;
        assert!(leadership.is_valid(), "{ahead} s ahead");
    }
    clock.sleep(Duration::from_secs(2 * STEADY_TTL));
    assert!(!leadership.is_valid());
    drop(standby.succeeds(&leadership).await);
}
