//! What only one language has: forks, process groups and adapters.

use std::{fs, os::unix::process::ExitStatusExt};

use leasewarden_harness::{Release, Signal, Store, command, eventually, output, output_within};
use serde_json::json;

use crate::{
    client::{Client, LONG, Program, installed, java, keeps_finishing, recipe},
    guides::LIMIT,
    scripted::Scripted,
    server::Server,
};

#[tokio::test]
async fn forked_python_workers_neither_keep_nor_release_the_lock() {
    let server = Server::new().await;
    let _sidecar = server.start().await;
    let mut program = Client::new("python", "forks.py", None).start(&server.url, "once");
    assert_eq!(program.prints("parent leads:").await, "True");
    assert_eq!(program.prints("worker leads:").await, "False");
    assert!(server.is_held().await);
    program.signal(Signal::KILL);
    server.releases().await;
    // The exit of the child has not reported an outcome for its parent.
    assert_eq!(server.work("orders").await["outcome"], "failed");
}

fn worker_runs(script: &Program) -> bool {
    let id = fs::read_to_string(script.file("worker")).unwrap();
    fs::read_to_string(format!("/proc/{}/stat", id.trim())).is_ok_and(|state| !state.contains(") Z "))
}

#[tokio::test]
async fn bash_ends_the_children_of_its_command_first() {
    let (server, client) = (Scripted::start().await, Client::new("bash", "client.sh", None));
    for signal in [Some(Signal::TERM), Some(Signal::KILL), None] {
        let mut script = client.start(&server.url, "plain");
        let mut exchange = server.reply(200).await;
        exchange.grant("leading", 1, LONG).await;
        script.prints("leads").await;
        assert!(worker_runs(&script));
        if let Some(signal) = signal {
            script.signal(signal);
            keeps_finishing(&mut script).await;
            exchange.stays_open().await;
            script.touch("finish");
            exchange.until_closed().await;
            assert_eq!(script.ends().await.signal(), Some(signal.as_raw()));
        } else {
            drop(exchange);
            script.prints("lost").await;
        }
        assert!(!worker_runs(&script), "{signal:?}");
    }
}

#[tokio::test]
async fn bash_passes_on_input_output_and_the_exit_code_and_counts_milliseconds() {
    const SCRIPT: &str = r#"
        source "$0"
        # A process that survived would keep the output open.
        shout() { sleep 1000 & timeout 1000 sleep 1000 & sleep 1; tr a-z A-Z; return 3; }
        output=$(echo hello | lead orders shout)
        echo "$output $?"
        until leasewarden_clock && ((lw_now % 1000)); do :; done
    "#;
    let server = Server::new().await;
    let _sidecar = server.start().await;
    let mut bash = command("bash");
    bash.args(["-c", SCRIPT])
        .arg(installed("bash", None).join("leasewarden.sh"));
    let mut script = Program::start(
        bash.env("LEASEWARDEN_URL", &server.url)
            .env("LEASEWARDEN_TTL_MS", LONG.to_string()),
    );
    assert_eq!(script.prints("").await, "HELLO 3");
    assert!(script.ends().await.success());
    server.releases().await;
}

#[tokio::test]
async fn java_frameworks_get_their_locks_and_shedlock_reports_finished_runs() {
    let server = Server::new().await;
    let _sidecar = server.start().await;
    keeps_the_contract(&server, None).await;
}

async fn keeps_the_contract(server: &Server, release: Option<&Release>) {
    let folder = installed("java", release);
    let class_path = ["leasewarden.jar", "libraries/*", "adapters"].map(|part| folder.join(part));
    let mut program = Program::start(java(&class_path, "Contract").env("LEASEWARDEN_URL", &server.url));
    for _ in 0..33 {
        program.prints("kept: ").await;
    }
    assert!(program.ends().await.success());
    // Two runs, and one whose `lockAtLeastFor` goes on.
    assert_eq!(
        server.work("s1").await,
        json!({"outcome": "finished", "finished": 2})
    );
    assert_eq!(
        server.work("s2").await,
        json!({"outcome": "finished", "finished": 1, "minimum_hold": true})
    );
    assert!(server.namespace().is_held("s2").await);
    // The run after a `lockAtLeastFor` that has run out.
    assert_eq!(
        server.work("s3").await,
        json!({"finished": 1, "never_renews": true})
    );
    // The other adapters announce nothing.
    assert!(server.work("f1").await.is_null());
}

#[tokio::test]
async fn java_releases_and_extends_a_shedlock_lock_when_the_server_is_back() {
    let server = Server::new().await;
    let folder = installed("java", None);
    let class_path = ["leasewarden.jar", "libraries/*", "adapters"].map(|part| folder.join(part));
    // The task's own thread tries for a while, and then another one.
    for (stream, at_least, input, is_away_for_long) in [
        ("orders", "PT0S", "\n", false),
        ("held", "PT30M", "\n", true),
        ("extended", "PT0S", "x\n", false),
    ] {
        let mut sidecar = server.start().await;
        let mut job = java(&class_path, "ShedLockJob");
        let mut job = Program::start(job.args([stream, at_least]).env("LEASEWARDEN_URL", &server.url));
        job.prints("locked").await;
        sidecar.kill();
        job.write(input);
        job.logs("Trying again").await;
        if is_away_for_long {
            job.prints("unlocked").await;
        }
        let _sidecar = server.start().await;
        eventually("the job has ended", async || {
            server.work(stream).await["finished"] == 1
        })
        .await;
        assert_eq!(server.namespace().is_free(stream).await, at_least == "PT0S");
    }
}

#[test]
fn the_python_node_and_java_packages_have_a_readme_and_the_jar_has_its_sources() {
    let python = format!("leasewarden-{}.dist-info/METADATA", env!("CARGO_PKG_VERSION"));
    for (language, file, text) in [
        ("python", python.as_str(), "run_job("),
        ("node", "node_modules/leasewarden/README.md", "runJob("),
        ("java", "leasewarden.jar", "META-INF/README.md"),
        ("java", "sources.jar", "dev/leasewarden/Leasewarden.java"),
    ] {
        let bytes = fs::read(installed(language, None).join(file)).unwrap();
        assert!(String::from_utf8_lossy(&bytes).contains(text), "{file}");
    }
}

#[test]
fn the_java_package_has_no_stand_ins() {
    // A jar has the names of its files in plain text.
    let jar = fs::read(installed("java", None).join("leasewarden.jar")).unwrap();
    let names = String::from_utf8_lossy(&jar);
    assert!(names.contains("dev/leasewarden/FlowWardenLocks.class"));
    assert!(!names.contains("io/flowwarden") && !names.contains("io/flamingock"));
}

mod previous_release {
    use super::*;

    #[tokio::test]
    async fn the_java_adapters_of_the_previous_release_work() {
        let server = Server::new().await;
        let _sidecar = server.start().await;
        keeps_the_contract(&server, Some(&Release::previous())).await;
    }

    #[tokio::test]
    async fn the_java_adapters_work_with_the_server_of_the_previous_release() {
        let server = Server::new().await.of(Some(&Release::previous()));
        let _sidecar = server.start().await;
        keeps_the_contract(&server, None).await;
    }

    /// The changelog tells its users to take this plain lock, in the rollout that adds their app's name.
    #[tokio::test]
    async fn a_plain_lock_excludes_the_nameless_flamingock_adapter_of_the_previous_release() {
        const NAMELESS: &str = r#"
        import dev.leasewarden.*;
        import io.flamingock.internal.core.external.store.lock.LockKey;
        import io.flamingock.internal.util.id.RunnerId;
        class Nameless {
            public static void main(String[] args) {
                new FlamingockLocks(new Leasewarden()).upsert(LockKey.fromString("DEFAULT_KEY"), RunnerId.fromString("nameless"), 600_000);
            }
        }"#;
        let server = Server::on(Store::file());
        let _sidecar = server.start().await;
        let folder = tempfile::tempdir().unwrap();
        fs::write(folder.path().join("Nameless.java"), NAMELESS).unwrap();
        let previous = installed("java", Some(&Release::previous()));
        let mut nameless = java(
            &["leasewarden.jar", "adapters"].map(|part| previous.join(part)),
            "Nameless.java",
        );
        output_within(
            LIMIT,
            nameless.current_dir(&folder).env("LEASEWARDEN_URL", &server.url),
        )
        .await
        .success();

        let today = installed("java", None);
        let mut app = java(&[today.join("leasewarden.jar")], "Migration.java");
        app.args(["plain", "DEFAULT_KEY", &LONG.to_string()])
            .current_dir(today);
        app.env("NO_WAIT", "1").env("LEASEWARDEN_URL", &server.url);
        assert_eq!(output_within(LIMIT, &mut app).await.success(), "app held\n");
    }
}

mod nightly {
    use super::*;

    mod jest {
        use super::*;

        #[tokio::test]
        async fn jest_can_require_the_node_package() {
            let server = Server::new().await;
            let _sidecar = server.start().await;
            let mut jest = command("node");
            jest.args([
                "node_modules/jest/bin/jest.js",
                "--no-cache",
                "--no-watchman",
                "--runInBand",
            ]);
            let output = output(
                jest.current_dir(recipe("jest", None))
                    .env("LEASEWARDEN_URL", &server.url),
            )
            .await;
            assert!(
                output.code() == Some(0) && output.stderr.contains("2 passed"),
                "{output}"
            );
        }
    }
}
