//! A developer's settings do not reach the commands that tests start.

use leasewarden_harness::{built, command, this_test};

use crate::support::*;

const INSIDE: &str = "LEASEWARDEN_TEST_INSIDE";
const SETTINGS: [&str; 5] = [
    "LEASEWARDEN_STORE",
    "LEASEWARDEN_TTL",
    "POD_NAME",
    "POD_NAMESPACE",
    "KUBECONFIG",
];

/// The test starts itself again with those settings, because it cannot safely change its own environment.
#[tokio::test]
async fn a_developers_store_and_cluster_do_not_reach_the_commands() {
    if std::env::var_os(INSIDE).is_none() {
        let mut test = this_test();
        test.envs(SETTINGS.map(|name| (name, "of-the-developer")));
        test.env(INSIDE, "1")
            .env("LEASEWARDEN_KUBERNETES", "of-the-tools");
        output(&mut test).await.assert(0, " 1 passed");
        return;
    }
    let variables = output(&mut command("env")).await.success();
    let inherited: Vec<_> = variables
        .lines()
        .filter(|line| line.contains("=of-the-"))
        .collect();
    assert_eq!(inherited, ["LEASEWARDEN_KUBERNETES=of-the-tools"]);
    let status = output(command(built("leasewarden")).arg("status")).await;
    status.assert(1, "kubeconfig");
}
