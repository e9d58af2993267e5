//! Bad input, closed pipes, and the program as a plugin of kubectl.

use std::os::unix::fs::symlink;

use leasewarden_harness::{built, kubectl};

use super::*;

#[tokio::test]
async fn bad_input_is_explained() {
    let place = Place::new("bad-input").await;
    let nobody = place.ns.folder().join("nobody");
    let plane = ControlPlane::shared().await;
    plane.write_kubeconfig_for_user(&nobody, "nobody", &[]).unwrap();
    let nobody = nobody.to_str().unwrap();
    for (args, code, says) in [
        (&["status", "--kubeconfig", "/nowhere"][..], 2, "/nowhere"),
        (&["who", "orders", "--kubeconfig", "/nowhere"], 2, "/nowhere"),
        (&["status", "--context", "other"], 2, "has no context \"other\""),
        (&["status", "-n", "No/Name"], 2, "cannot be a namespace"),
        (
            &["status", "--kubeconfig", nobody],
            1,
            "missing permission: leases.coordination.k8s.io is forbidden",
        ),
        (
            &["release", "orders", "-y", "--kubeconfig", nobody],
            1,
            "missing permission",
        ),
        (&["status", "-l", "team: shop"], 2, "team=shop"),
        (
            &["dashboard", "--listen=127.0.0.1:0", "-l", "team: shop"],
            2,
            "team=shop",
        ),
        (&["status", "--colour"], 2, "--colour"),
        (&["status", "-A", "orders"], 2, "cannot be used with"),
        (&["stats"], 2, "status"),
        (&["who", ""], 2, "the stream name is empty"),
        (
            &["wait", "orders", "--for", "ever"],
            2,
            "use working, held, free, holder=NAME, or state=STATE",
        ),
        (&["verify", "orders", "0"], 2, "0 is not in"),
    ] {
        let printed = place.run(args).await;
        assert_eq!(
            (printed.code(), printed.stdout.as_str()),
            (Some(code), ""),
            "{args:?}: {printed:?}"
        );
        assert!(printed.stderr.contains(says), "{args:?}: {printed:?}");
    }
}

#[tokio::test]
async fn a_closed_pipe_ends_it_quietly() {
    let place = Place::new("closed-pipe").await;
    granted(&place.ns.locks(), "orders", "a", secs(600)).await;
    let _operator = place.without_operator();
    for args in [
        &["status", "-o", "name"][..],
        &["who", "orders"],
        &["--help"],
        &["version"],
        &["crd"],
        &["completion", "bash"],
    ] {
        let (reader, writer) = std::io::pipe().unwrap();
        drop(reader);
        let stderr = tempfile::NamedTempFile::new().unwrap();
        let mut command = place.ns.command(args);
        command.stdout(writer).stderr(stderr.reopen().unwrap());
        let code = Process::start_uncaptured(&mut command).code().await;
        let said = std::fs::read_to_string(&stderr).unwrap();
        assert_eq!((code, &*said), (Some(0), ""), "{args:?}");
    }
}

#[tokio::test]
async fn kubectl_runs_and_completes_it_as_a_plugin() {
    let place = Place::new("plugin").await;
    granted(&place.ns.locks(), "orders", "a", secs(600)).await;
    for name in ["kubectl-leasewarden", "kubectl_complete-leasewarden"] {
        symlink(built("leasewarden"), place.ns.folder().join(name)).unwrap();
    }
    let kubectl = async |args: &[&str]| {
        output(kubectl(ControlPlane::shared().await, args).env("PATH", place.ns.folder())).await
    };
    let who = kubectl(&["leasewarden", "who", "orders", "-n", place.ns.name()]).await;
    assert_eq!((who.code(), who.stdout.as_str()), (Some(0), "a\n"), "{who:?}");
    let help = kubectl(&["leasewarden", "who", "--help"]).await;
    for line in [
        "Usage: kubectl leasewarden who ",
        "\n  kubectl leasewarden who orders\n",
    ] {
        assert!(help.stdout.contains(line), "{help:?}");
    }
    for (typed, offered, not) in [
        (&["st"][..], "status\t", "--"),
        (&["status", "-o", ""], "wide\n", "--"),
        (&["status", "--all"], "--all-namespaces\t", "status"),
    ] {
        let completion = kubectl(&[&["__complete", "leasewarden"], typed].concat()).await;
        assert!(
            completion.stdout.contains(offered) && !completion.stdout.contains(not),
            "{typed:?}: {completion:?}"
        );
    }
}

#[tokio::test]
async fn the_name_of_a_pod_may_have_underscores() {
    let store = leasewarden_harness::Store::file();
    let mut run = store.command(&["run", "orders", "--ttl=1h", "--", "sleep", "600"]);
    let _run = Process::start(run.env("POD_NAME", "billing_eu"));
    for (state, timeout, code) in [("holder=billing_eu", "50s", 0), ("holder=billing", "0s", 1)] {
        let mut wait = store.command(&["wait", "orders", "--for", state, "--timeout", timeout]);
        output(&mut wait).await.assert(code, "billing_eu_");
    }
}
