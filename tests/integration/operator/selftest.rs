//! `leasewarden selftest`, which `helm test` runs.

use leasewarden_faultproxy::{Canned, Fault, Match, StatusCode};
use leasewarden_harness::output_within;

use super::*;

async fn selftest(kubeconfig: &Path, namespace: &str) -> (Option<i32>, String, String) {
    let mut selftest = leasewarden(&["selftest", "--namespace", namespace]);
    // Without an API server, it tries for a minute.
    let output = output_within(3 * LIMIT, selftest.env("KUBECONFIG", kubeconfig)).await;
    (output.code(), output.stdout, output.stderr)
}

#[tokio::test]
async fn each_run_acquires_reads_and_releases_a_lock() {
    let stage = Stage::empty("selftest").await;
    for _ in 0..2 {
        let (code, out, err) = selftest(stage.control_plane.kubeconfig_path(), stage.ns.name()).await;
        assert_eq!(code, Some(0), "{out}{err}");
        for step in ["acquired Lease ", "read it: held by ", "released it"] {
            assert!(out.contains(step), "{out}");
        }
    }
    let lease = stage.leases().get("leasewarden-selftest").await.unwrap();
    assert_eq!(lease.spec.unwrap().holder_identity.unwrap_or_default(), "");
}

#[tokio::test]
async fn without_permission_it_fails_and_names_what_is_missing() {
    let stage = Stage::empty("selftest-forbidden").await;
    let proxy = stage.ns.proxy();
    let _refused = proxy.rule(
        Match::post("/leases"),
        Fault::Respond(Canned::status(StatusCode::FORBIDDEN, "Forbidden")),
    );
    let folder = tempfile::tempdir().unwrap();
    let kubeconfig = folder.path().join("config");
    proxy.write_kubeconfig(&kubeconfig).unwrap();
    let (code, out, err) = selftest(&kubeconfig, stage.ns.name()).await;
    assert_eq!(code, Some(1), "{out}{err}");
    assert!(err.contains("missing permission (403): create leases"), "{err}");
}

#[tokio::test]
async fn its_lease_is_not_shown_as_a_stream() {
    let stage = Stage::new("selftest-hidden").await;
    let (code, out, err) = selftest(stage.control_plane.kubeconfig_path(), stage.ns.name()).await;
    assert_eq!(code, Some(0), "{out}{err}");
    // The operator shows a later Lease, so it has seen this one too, and has ignored it.
    stage.instance("a").acquire("orders", HOUR).await;
    stage.holder_is("orders", Some("a")).await;
    let shown = stage.objects().get_opt("leasewarden-selftest").await.unwrap();
    assert!(shown.is_none(), "{shown:#?}");
}

mod long {
    use super::*;

    #[tokio::test]
    async fn without_an_api_server_it_says_what_went_wrong() {
        let (_folder, kubeconfig) = to_nowhere();
        let (code, out, err) = selftest(&kubeconfig, "default").await;
        assert_eq!(code, Some(1), "{out}{err}");
        assert!(err.contains("the request to the API server failed: "), "{err}");
    }
}
