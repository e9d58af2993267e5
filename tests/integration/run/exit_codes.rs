//! The exit codes of `leasewarden run`.

use leasewarden_controlplane::ControlPlane;

use super::*;
use crate::refusals::refuse_once;

#[tokio::test]
async fn exit_codes_tell_what_happened() {
    let place = Place::new("run-codes").await;
    std::fs::write(place.ns.folder().join("no-program"), "").unwrap();
    let table: [(&[&str], i32); 13] = [
        (&["--", "true"], 0),
        (&["--", "sh", "-c", "exit 3"], 3),
        (&["--", "sh", "-c", "kill -TERM $$"], 143),
        (&["--", "sh", "-c", "kill -KILL $$"], 137),
        // No shell reads the arguments, and no option of the command is taken for ours.
        (&["--", "test", "$HOME", "=", "$HOME"], 0),
        (
            &["--", "sh", "-c", "test \"$1\" = --no-wait", "sh", "--no-wait"],
            0,
        ),
        // The command has no blocked signals.
        (&["--", "grep", "-q", "SigBlk:.0*$", "/proc/self/status"], 0),
        (&["--", "there-is-no-such-program"], 127),
        (&["--", "./no-program"], 126),
        (&[], 64),
        (&["true"], 64),
        (&["--no-such-option", "--", "true"], 64),
        (&["--ttl=10s", "--grace-period=3s", "--", "true"], 64),
    ];
    for (line, code) in table {
        assert_eq!(place.start(line).code().await, Some(code), "{line:?}");
    }
    assert!(place.ns.is_free("orders").await);

    let held = granted(&place.ns.locks(), "orders", "other", secs(3600)).await;
    assert!(held.token.is_some());
    for (options, code) in [
        (&["--no-wait"][..], 75),
        (&["--no-wait", "-E", "9"], 9),
        (&["--wait=5s"], 75),
    ] {
        let line = [options, &["--", "touch", "ran"]].concat();
        assert_eq!(place.start(&line).code().await, Some(code), "{line:?}");
    }
    let mut missing = place.command(&["--", "touch", "ran"]);
    output(missing.env("KUBECONFIG", "/there/is/none"))
        .await
        .assert(69, "");
    assert!(!place.ns.folder().join("ran").exists());
}

#[tokio::test]
async fn a_free_lock_that_cannot_be_acquired_is_not_reported_as_held() {
    let mut place = Place::new("run-no-writes").await;
    let proxy = place.ns.behind_proxy();
    let refused = Fault::Respond(Canned::status(StatusCode::INTERNAL_SERVER_ERROR, "InternalError"));
    proxy.rule(Match::any().method(Method::POST), refused);
    let run = place
        .start(&["--no-wait", "--ttl=2s", "-E", "0", "--", "true"])
        .code()
        .await;
    assert_eq!(run, Some(69));
}

mod long {
    use super::*;

    #[tokio::test]
    async fn an_api_server_that_cannot_be_reached_has_an_exit_code_of_its_own() {
        let mut place = Place::new("run-unreachable").await;
        let (_folder, nowhere) = to_nowhere();
        place.ns.kubeconfig = nowhere;
        for options in [&["--no-wait", "--ttl=2s"][..], &["--wait=1s"]] {
            let line = [options, &["--", "true"]].concat();
            assert_eq!(place.start(&line).code().await, Some(69), "{line:?}");
        }
    }

    #[tokio::test]
    async fn without_permission_or_with_expired_credentials_it_says_so() {
        let mut place = Place::new("run-refused").await;
        let nobody = place.ns.folder().join("nobody");
        let plane = ControlPlane::shared().await;
        plane.write_kubeconfig_for_user(&nobody, "nobody", &[]).unwrap();
        let expired = place.ns.folder().join("expired");
        let text = std::fs::read_to_string(&place.ns.kubeconfig).unwrap();
        let mut config: serde_json::Value = serde_saphyr::from_str(&text).unwrap();
        config["users"][0]["user"] = json!({"token": "expired"});
        std::fs::write(&expired, config.to_string()).unwrap();
        let runs = [
            (nobody, "missing permission"),
            (expired, "rejected this program's credentials"),
        ]
        .map(|(kubeconfig, says)| {
            place.ns.kubeconfig = kubeconfig;
            (
                place.start(&["--no-wait", &steady_ttl(), "--", "touch", "ran"]),
                says,
            )
        });
        for (mut run, says) in runs {
            assert_eq!(run.code().await, Some(69));
            let said = run.stderr();
            assert!(said.contains(says), "{said}");
        }
        assert!(!place.ns.folder().join("ran").exists());
    }

    #[tokio::test]
    async fn without_a_role_the_first_problem_in_the_log_is_the_permission_for_the_lock() {
        let mut place = Place::new("run-no-role").await;
        place.ns.kubeconfig = place.ns.folder().join("nobody");
        let plane = ControlPlane::shared().await;
        plane
            .write_kubeconfig_for_user(&place.ns.kubeconfig, "nobody", &[])
            .unwrap();
        let mut run = place.start(&[&steady_ttl(), "--", "true"]);
        assert_eq!(run.code().await, Some(69));
        let said = run.stderr();
        let first = said
            .lines()
            .find(|line| line.contains("cannot") || line.contains("WARN"))
            .unwrap();
        assert!(
            first.contains("missing permission") && !first.contains("transfer"),
            "{said}"
        );
    }

    #[tokio::test]
    async fn a_refusal_is_named_among_closed_connections() {
        let check = async |wait: &str, closed_before| {
            let mut place = Place::new("run-closed").await;
            let proxy = place.ns.behind_proxy();
            refuse_once(&proxy, Match::get(place.ns.path("orders")), closed_before);
            let mut run = place.start(&[wait, &steady_ttl(), "--", "true"]);
            assert_eq!(run.code().await, Some(69));
            let said = run.stderr();
            assert!(
                said.contains("cannot lead orders: the API server rejected"),
                "{said}"
            );
        };
        // The only refusal must arrive before its request times out, and before the wait ends.
        let wait = format!("--wait={STEADY_TTL}s");
        tokio::join!(check("--no-wait", 0), check("--no-wait", 2), check(&wait, 1));
    }
}
