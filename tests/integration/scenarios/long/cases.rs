//! Two unrelated programs use the same stream name.

use leasewarden_harness::log;

use crate::support::{Namespace, Replica, STEADY_TTL};

#[tokio::test]
async fn scenario_30_a_standby_logs_once_who_holds_the_lock_and_since_when() {
    log::begin();
    let (ns, stream) = (Namespace::new("unrelated").await, "shared-by-two-programs");
    let leader = Replica::of(stream, ns.locks(), "another-program", STEADY_TTL);
    let _leadership = leader.leads().await;
    let _standby = Replica::of(stream, ns.locks(), "b", STEADY_TTL).stands_by().await;
    leader.renews(4).await;
    let said = log::lines(&["standing by", stream, "held by another-program_", " since 20"]);
    assert_eq!(said.len(), 1, "{said:?}");
}
