//! Wrong usage has its own exit code in each subcommand, and the message says what to write. These tests need no server.

#![cfg(target_os = "linux")]

use std::process::Command;

use leasewarden_harness::leasewarden;

use super::*;

/// Each subcommand that has `--store`, with its exit code for wrong usage.
const COMMANDS: [(&str, i32); 13] = [
    ("run orders OPTIONS -- true", 64),
    ("serve --listen=127.0.0.1:0 OPTIONS", 2),
    ("status OPTIONS", 2),
    ("dashboard --listen=127.0.0.1:0 OPTIONS", 2),
    ("who orders OPTIONS", 2),
    ("wait orders --for=held OPTIONS", 2),
    ("history orders OPTIONS", 2),
    ("verify orders 1 OPTIONS", 2),
    ("transfer orders OPTIONS", 2),
    ("pause orders --reason=why OPTIONS", 2),
    ("resume orders OPTIONS", 2),
    ("release orders --yes OPTIONS", 2),
    ("doctor OPTIONS", 2),
];

fn command(line: &str, options: &str) -> Command {
    leasewarden(
        &line
            .replace("OPTIONS", options)
            .split_whitespace()
            .collect::<Vec<_>>(),
    )
}

async fn refuses(command: &mut Command, code: i32, says: &str) {
    let (folder, kubeconfig) = to_nowhere();
    command.env("KUBECONFIG", kubeconfig).env("HOME", folder.path());
    let printed = output(command.current_dir(folder.path())).await;
    assert!(
        printed.stdout.is_empty() && !printed.stderr.contains("hunter2"),
        "{printed}"
    );
    printed.assert(code, says);
}

#[tokio::test]
async fn the_words_of_other_tools_lead_to_our_subcommand() {
    for (theirs, ours) in [
        ("list", "status"),
        ("lock orders", "run"),
        ("unlock", "release"),
        ("unpause orders", "resume"),
        ("stop orders", "pause"),
        ("failover orders", "transfer"),
        ("historyy", "history"),
    ] {
        refuses(
            &mut command(theirs, ""),
            2,
            &format!("a similar subcommand exists: '{ours}'"),
        )
        .await;
    }
}

#[tokio::test]
async fn an_unknown_option_is_named_and_never_offered_as_a_value() {
    for (line, code, says) in [
        (
            "run orders --timeout 5s -- true",
            64,
            "unexpected argument '--timeout'",
        ),
        (
            "run --timeout=5s orders true",
            64,
            "unexpected argument '--timeout'",
        ),
        (
            "run orders --queue x -- true",
            64,
            "unexpected argument '--queue'",
        ),
        ("run orders --restar -- true", 64, "'--restart'"),
        (
            "pause orders --duration 1h",
            2,
            "unexpected argument '--duration'",
        ),
        ("transfer orders --wait", 2, "unexpected argument '--wait'"),
        ("status --json", 2, "unexpected argument '--json'"),
    ] {
        refuses(&mut command(line, ""), code, says).await;
    }
    for (line, code) in COMMANDS {
        let printed = output(&mut command(line, "--xyz")).await;
        assert!(!printed.stderr.contains("-- --xyz"), "{printed}");
        printed.assert(code, "--help");
    }
}

#[tokio::test]
async fn options_of_single_commands_are_wrong_usage_too() {
    for (line, code, says) in [
        (
            "run orders --metrics-bind-address=8080 -- true",
            64,
            "such as :8080",
        ),
        ("serve --listen=7070", 2, "such as :8080"),
        ("serve --log=verbose", 2, "--log must be"),
        ("operator --log=verbose", 2, "--log must be"),
        ("operator --kubeconfig=missing", 2, "missing"),
        ("operator --leader-election-namespace=", 2, "leave the option out"),
        ("selftest --namespace=", 2, "leave the option out"),
        ("selftest --context=missing", 2, "has no context"),
        ("pause orders --reason=", 2, "must be one line"),
        ("checkpoint orders --mongodb=@missing", 2, "After the @"),
        ("checkpoint orders --mongodb=@/dev/null", 2, "the file is empty"),
        ("checkpoint orders --store=@/dev/null", 2, "the file is empty"),
        ("who orders --kubeconfig=/dev/null", 2, "is empty"),
    ] {
        refuses(&mut command(line, ""), code, says).await;
    }
}

#[tokio::test]
async fn without_a_cluster_each_command_suggests_a_store() {
    for (line, _) in COMMANDS {
        let printed = output(command(line, "").env_remove("KUBERNETES_SERVICE_HOST")).await;
        assert!(
            printed.code() != Some(0) && printed.stderr.contains("use --store local"),
            "{printed}"
        );
    }
}

#[tokio::test]
async fn run_shows_where_the_dashes_belong() {
    for (typed, corrected) in [
        (&["orders", "date"][..], "orders -- date"),
        (&["orders", "—", "date"], "orders -- date"),
        (
            &["orders", "--ttl", "5s", "ls", "-l", "--help"],
            "orders --ttl 5s -- ls -l --help",
        ),
        (
            &["--ttl=5s", "orders", "sh", "-c", "echo $HOME"],
            "--ttl=5s orders -- sh -c 'echo $HOME'",
        ),
        (&["orders", "cargo", "run", "--", "x"], "orders -- cargo run -- x"),
        (
            &["orders", "--store=redis://:hunter2@db", "date"],
            "orders --store=URL -- date",
        ),
    ] {
        refuses(
            leasewarden(&["run"]).args(typed),
            64,
            &format!(": leasewarden run {corrected}\n"),
        )
        .await;
    }
    refuses(&mut command("run orders --no-waits date", ""), 64, "'--no-waits'").await;
    let spaced = "run orders --crash-takeover false -- date";
    refuses(&mut command(spaced, ""), 64, "write --crash-takeover=false,").await;
}

#[tokio::test]
async fn the_help_begins_with_an_example_that_works_and_groups_the_commands() {
    let example = "run orders --store local -- sleep 600";
    for (line, code) in [("--help", 0), ("-h", 0), ("help", 0), ("", 2)] {
        let printed = output(&mut command(line, "")).await;
        assert_eq!(printed.code(), Some(code), "{printed}");
        let help = printed.stdout + &printed.stderr;
        let (start, rest) = help.split_once("\nUsage: leasewarden <COMMAND>").expect(&help);
        assert!(
            start.contains(&format!("\nExample:\n  leasewarden {example}\n")),
            "{help}"
        );
        for group in ["\n\nSee who leads:\n  status ", "\n\nSet up:\n  operator "] {
            assert!(rest.contains(group), "{help}");
        }
    }
    let home = tempfile::tempdir().unwrap();
    let run = Process::start(
        command(example, "")
            .env("HOME", home.path())
            .env_remove("XDG_STATE_HOME"),
    );
    run.logs("this process leads").await;
}

mod long {
    use super::*;

    #[tokio::test]
    async fn a_store_that_cannot_work_is_wrong_usage_in_each_command() {
        for (line, code) in COMMANDS {
            for (store, says) in [
                ("", "is empty. Name the store"),
                (":6379", "--store must be"),
                ("kubernetes:prod", "Choose the cluster with --context"),
                ("local:", "names no file"),
                ("sqlite:x", "local:FILE for a SQLite file"),
                ("postgres://me:hunter2@db/shop", "--store must be"),
                ("redis:hunter2", "redis://HOST:PORT"),
                ("mongodb:/me:hunter2@db", "mongodb://"),
                ("@missing", "After the @"),
                ("@/dev/null", "the file is empty. Write the URL into it"),
                ("local:missing/locks.db", "there is no folder"),
                ("local:.", "is a folder"),
            ] {
                refuses(&mut command(line, &format!("--store={store}")), code, says).await;
            }
            refuses(
                command(line, "").env("LEASEWARDEN_STORE", "etcd"),
                code,
                "LEASEWARDEN_STORE",
            )
            .await;
        }
    }

    #[tokio::test]
    async fn a_cluster_that_cannot_work_is_wrong_usage_in_each_command() {
        for (line, code) in COMMANDS {
            for (options, says) in [
                ("--kubeconfig=", "a value is required"),
                ("--context=", "leave the option out"),
                ("--namespace=", "leave the option out"),
                ("--name-prefix=", "leave the option out"),
                ("--kubeconfig=missing", "missing"),
                ("--context=missing", "has no context \"missing\""),
                ("--namespace=No/Name", "cannot be a namespace"),
                ("--name-prefix=No/Name", "is not a DNS label"),
                ("--store=local --namespace=shop", "only for kubernetes"),
                ("--store=local --name-prefix=shop", "only for kubernetes"),
                ("--store=local --exact-name", "only for kubernetes"),
                ("--name-prefix=shop --exact-name", "cannot be combined"),
            ] {
                refuses(&mut command(line, options), code, says).await;
            }
            if line.contains("orders") {
                let mut command = command(&line.replace("orders", "Orders"), "--exact-name");
                refuses(&mut command, code, "cannot be the name of a Lease").await;
            }
        }
    }
}
