//! Names and stores that are almost the same have different locks. The log must say so.

#![cfg(target_os = "linux")]

use serde_json::Value;

use super::*;

#[tokio::test]
async fn the_first_line_names_the_store_and_the_second_warns_of_a_near_miss() {
    let folder = tempfile::tempdir().unwrap();
    let home = folder.path().canonicalize().unwrap();
    let server = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
    let fill = |text: &str| {
        text.replace("HOST", &server.local_addr().unwrap().to_string())
            .replace('~', home.to_str().unwrap())
    };
    let usual = "local:~/.local/state/leasewarden/locks.db";
    for (store, state, shown, second) in [
        ("local", "", usual, "serving"),
        ("local", "~/.local/state/", usual, "serving"),
        ("local", "~/other", usual, "serving"),
        ("local:a.db", "", "local:~/a.db", "depends on the current folder"),
        ("local:~/a.db", "~/other", "local:~/a.db", "serving"),
        (
            "mongodb://me:secret@HOST",
            "",
            "mongodb://HOST",
            "names no database",
        ),
        ("mongodb://HOST/shop", "", "mongodb://HOST/shop", "serving"),
        ("redis://:secret@HOST/3", "", "redis://HOST/3", "serving"),
    ] {
        let mut serve = leasewarden_harness::leasewarden(&[
            "serve",
            "--listen=localhost:0",
            "--log-format=json",
            "--store",
        ]);
        serve.arg(fill(store)).current_dir(&home);
        let serve = Process::start(serve.env("HOME", &home).env("XDG_STATE_HOME", fill(state)));
        eventually("it logs two lines", async || serve.events().len() >= 2).await;
        let log = serve.stderr();
        let lines: Vec<_> = log.lines().collect();
        let first: Value = serde_json::from_str(lines[0]).unwrap();
        assert_eq!(first["store"], fill(shown));
        assert!(lines[1].contains(second), "{store}: {log}");
    }
}

#[tokio::test]
async fn a_lock_file_under_xdg_state_home_is_refused_unless_it_is_the_usual_one() {
    let folder = tempfile::tempdir().unwrap();
    let home = folder.path().canonicalize().unwrap();
    let run = async |store: &str, state: &str| {
        let mut run = leasewarden_harness::leasewarden(&["run", "orders", "--store", store, "--", "true"]);
        output(run.env("HOME", &home).env("XDG_STATE_HOME", home.join(state))).await
    };
    std::fs::create_dir_all(home.join("other/leasewarden")).unwrap();
    let other = format!("local:{}/other/leasewarden/locks.db", home.display());
    run(&other, "other").await.success();
    run("local", "other")
        .await
        .assert(64, &format!("--store {other}"));

    std::os::unix::fs::symlink(".local/state", home.join("link")).unwrap();
    for _ in 0..2 {
        run("local", "link").await.success();
    }
}

mod long {
    use super::*;

    #[tokio::test]
    async fn a_stream_name_with_a_typo_gets_a_warning_and_stays_as_it_is() {
        let place = Place::new("typos").await;
        for (name, warns) in [
            ("orders ", true),
            ("\u{feff}orders", true),
            ("'orders'", true),
            ("orders-$(SHARD)", true),
            ("Große orders", false),
        ] {
            let run = place
                .run(&["run", name, "--", "printenv", "LEASEWARDEN_STREAM"])
                .await;
            assert_eq!(run.stdout, format!("{name}\n"));
            let first = run.stderr.lines().next().unwrap();
            assert!(
                first.contains(&place.proxy.url()) && first.contains(place.ns.name()),
                "{first}"
            );
            for printed in [run, place.run(&["who", name]).await] {
                assert_eq!(
                    printed.stderr.contains("use another lock"),
                    warns,
                    "{name:?}: {printed:?}"
                );
            }
        }
    }
}
