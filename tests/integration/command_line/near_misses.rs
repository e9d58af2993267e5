//! Names and stores that are almost the same have different locks. The log must say so.

#![cfg(target_os = "linux")]

use serde_json::Value;
use tokio::io::{AsyncBufReadExt, BufReader};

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
        assert_eq!(run.out, format!("{name}\n"));
        let first = run.err.lines().next().unwrap();
        assert!(
            first.contains(&place.proxy.url()) && first.contains(place.world.ns()),
            "{first}"
        );
        for printed in [run, place.run(&["who", name]).await] {
            assert_eq!(
                printed.err.contains("use another lock"),
                warns,
                "{name:?}: {printed:?}"
            );
        }
    }
}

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
        (
            "local",
            "~/other",
            "local:~/other/leasewarden/locks.db",
            "depends on XDG_STATE_HOME",
        ),
        ("local:", "", usual, "names no file"),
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
        let mut serve = Command::new(env!("CARGO_BIN_EXE_leasewarden"))
            .args([
                "serve",
                "--listen=localhost:0",
                "--log-format=json",
                "--store",
                &fill(store),
            ])
            .env("HOME", &home)
            .env("XDG_STATE_HOME", fill(state))
            .current_dir(&home)
            .stderr(Stdio::piped())
            .kill_on_drop(true)
            .spawn()
            .unwrap();
        let mut lines = BufReader::new(serve.stderr.take().unwrap()).lines();
        let mut next = async || {
            tokio::time::timeout(LIMIT, lines.next_line())
                .await
                .unwrap()
                .unwrap()
                .unwrap()
        };
        let first: Value = serde_json::from_str(&next().await).unwrap();
        assert_eq!(first["store"], fill(shown));
        let line = next().await;
        assert!(line.contains(second), "{store}: {line}");
    }
}
