//! Runs the script of `docs/stores.md` that changes the store.

use std::path::Path;

use leasewarden_controlplane::ControlPlane;
use leasewarden_harness::{Namespace, built, command, output_within};

use crate::{LIMIT, Mongo, Redis};

mod all_stores {
    use super::*;

    #[tokio::test]
    async fn tokens_rise_in_each_move_between_leases_mongodb_redis_and_a_file() {
        let (_, section) = include_str!("../../../docs/stores.md")
            .split_once("## Change the store")
            .unwrap();
        let script = section.split("```").nth(1).unwrap().strip_prefix("sh").unwrap();

        let mut namespace = Namespace::new("moving").await;
        namespace.put_into_kubeconfig();
        let kubectl = ControlPlane::shared().await.kubectl();
        let programs = [&built("leasewarden"), Path::new(kubectl.get_program())];
        let [ours, kubectl] = programs.map(|program| program.parent().unwrap().display());
        let path = format!("{ours}:{kubectl}:{}", std::env::var("PATH").unwrap());
        let shell = async |script: &str, old: &str, new: &str| {
            let mut shell = command("sh");
            shell
                .args(["-c", script])
                .envs([
                    ("STREAM", "Shop/orders"),
                    ("OLD", old),
                    ("NEW", new),
                    ("PATH", &path),
                ])
                .env("KUBECONFIG", &namespace.kubeconfig)
                .env("LEASEWARDEN_TTL", "30s");
            let output = output_within(LIMIT * 2, &mut shell).await;
            assert!(output.status.success(), "from {old} to {new}: {output}");
            output.stdout
        };
        let token_in = async |store: &str| {
            let lead = "leasewarden run $STREAM --store \"$NEW\" -- printenv LEASEWARDEN_TOKEN";
            shell(lead, "", store).await.trim().parse::<i64>().unwrap()
        };

        let (mongo, redis) = (Mongo::start_with(&[]).await, Redis::start("").await);
        let file = format!("local:{}/locks.db", namespace.folder().display());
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
}
