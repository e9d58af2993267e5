//! Runs the script of `docs/stores.md` that changes the store.

use std::path::Path;

use kube::config::Kubeconfig;
use leasewarden_controlplane::ControlPlane;
use tokio::{process::Command, time::timeout};

use crate::{LIMIT, Mongo, Redis};

#[tokio::test]
async fn tokens_rise_in_each_move_between_leases_mongodb_redis_and_a_file() {
    let (_, section) = include_str!("../../docs/stores.md")
        .split_once("## Change the store")
        .unwrap();
    let script = section.split("```").nth(1).unwrap().strip_prefix("sh").unwrap();

    let (plane, folder) = (ControlPlane::shared().await, tempfile::tempdir().unwrap());
    let namespace = plane.namespace("moving").await.unwrap();
    let mut config = Kubeconfig::read_from(plane.kubeconfig_path()).unwrap();
    for named in &mut config.contexts {
        named.context.as_mut().unwrap().namespace = Some(namespace.name().to_owned());
    }
    let kubeconfig = folder.path().join("kubeconfig");
    std::fs::write(&kubeconfig, serde_json::to_string(&config).unwrap()).unwrap();
    let kubectl = plane.kubectl();
    let programs = [
        Path::new(env!("CARGO_BIN_EXE_leasewarden")),
        Path::new(kubectl.get_program()),
    ];
    let [ours, kubectl] = programs.map(|program| program.parent().unwrap().display());
    let path = format!("{ours}:{kubectl}:{}", std::env::var("PATH").unwrap());
    let shell = async |script: &str, old: &str, new: &str| {
        let output = Command::new("sh")
            .args(["-c", script])
            .envs([
                ("STREAM", "Shop/orders"),
                ("OLD", old),
                ("NEW", new),
                ("PATH", &path),
            ])
            .env("KUBECONFIG", &kubeconfig)
            .env("LEASEWARDEN_TTL", "30s")
            .kill_on_drop(true)
            .output();
        let output = timeout(LIMIT * 2, output).await.unwrap().unwrap();
        assert!(output.status.success(), "from {old} to {new}: {output:?}");
        String::from_utf8(output.stdout).unwrap()
    };
    let token_in = async |store: &str| {
        let lead = "leasewarden run $STREAM --store \"$NEW\" -- printenv LEASEWARDEN_TOKEN";
        shell(lead, "", store).await.trim().parse::<i64>().unwrap()
    };

    let (mongo, redis) = (Mongo::start_with(&[]).await, Redis::start("").await);
    let file = format!("local:{}/locks.db", folder.path().display());
    let stores = [&mongo.url, "kubernetes", &redis.url(), &file];
    let mut last = token_in(stores[0]).await;
    // This tour has each of the twelve moves once.
    for step in [0, 1, 2, 3, 0, 2, 0, 3, 1, 3, 2, 1, 0].windows(2) {
        let (old, new) = (stores[step[0]], stores[step[1]]);
        shell(script, old, new).await;
        let next = token_in(new).await;
        assert!(next > last, "from {last} in {old} to {next} in {new}");
        last = next;
    }
}
