//! The guide of each language, followed as a reader does: run its program twice, and stop the leader. The tests also break the
//! work, to check what the guide says about `restart` and the watchdog.

use std::{fs, os::unix::fs::symlink, path::Path, process::Command, time::Duration};

use leasewarden_harness::{Process, Signal, Store, built, command, eventually_within, leasewarden, output};
use tempfile::TempDir;

use crate::{
    client::{installed, java},
    server::Server,
};

/// Java compiles the program at each start.
const LIMIT: Duration = Duration::from_secs(120);

/// The first block of this language in the page.
pub(crate) fn program(page: &str, language: &str) -> String {
    block(page, language, 0)
}

fn block(page: &str, language: &str, index: usize) -> String {
    let page = fs::read_to_string(Path::new(env!("CARGO_MANIFEST_DIR")).join("docs").join(page)).unwrap();
    let rest = page.split(&format!("```{language}\n")).nth(index + 1).unwrap();
    rest.split_once("```").unwrap().0.to_owned()
}

/// The guide's program, with `faults` before the line that processes an order. They let the files `fail` and `hang` break the work once.
fn breakable(page: &str, language: &str, faults: &[&str]) -> String {
    let program = program(page, language);
    let mut lines = program.lines();
    let work = lines.find(|line| line.contains("processed an order")).unwrap();
    let indent = work.strip_suffix(work.trim_start()).unwrap();
    let faults = faults.join(&format!("\n{indent}"));
    program.replace(work, &format!("{indent}{faults}\n{work}"))
}

fn folder_with(file: &str, program: &str) -> TempDir {
    let folder = tempfile::tempdir().unwrap();
    fs::write(folder.path().join(file), program).unwrap();
    folder
}

/// `stop` stands for Ctrl-C. `cause` is how the failure shows in the status.
async fn follow(folder: &Path, replica: &mut Command, stop: Signal, cause: &str) {
    let store = format!("local:{}", folder.join("locks.db").display());
    let mut serve = leasewarden(&["serve", "--store", &store, "--listen", "127.0.0.1:0"]);
    let server = Process::start(serve.args(["--log-format", "json"]));
    let url = format!("http://{}", server.address().await);
    replica.current_dir(folder).env("LEASEWARDEN_URL", url);
    let mut start = || Process::start(replica).with_limit(LIMIT);

    let mut first = start();
    first.prints("processed an order").await;
    let mut second = start();
    first.ends_after(stop).await;
    second.prints("processed an order").await;

    let mut first = start();
    for (file, state, cause) in [
        ("fail", "Leading", cause),
        ("hang", "Failing", "stalled: no progress for 5s"),
    ] {
        fs::write(folder.join(file), "").unwrap();
        eventually_within(LIMIT, cause, async || {
            let status = output(&mut leasewarden(&["status", "-owide", "--store", &store])).await;
            status.stdout.contains(state) && status.stdout.contains(&format!("({cause})"))
        })
        .await;
    }
    assert!(first.is_running() || second.is_running());
}

#[tokio::test]
async fn rust() {
    let (example, _faults) = include_str!("../../examples/orders.rs")
        .split_once("\nasync fn break_on_request")
        .unwrap();
    let example = example.replace("        break_on_request().await?;\n", "");
    assert!(example.ends_with(&program("rust.md", "rust")));
    let folder = tempfile::tempdir().unwrap();
    let mut replica = command(built("examples/orders"));
    follow(folder.path(), &mut replica, Signal::INT, "returned an error").await;
}

#[tokio::test]
async fn python() {
    let faults = [
        "import os",
        "if os.path.exists('fail'): os.remove('fail'); raise ConnectionError()",
        "if os.path.exists('hang'): os.remove('hang'); time.sleep(60)",
    ];
    let folder = folder_with("orders.py", &breakable("python.md", "python", &faults));
    let mut replica = command("python3");
    replica
        .args(["-u", "orders.py"])
        .env("PYTHONPATH", installed("python", None));
    follow(folder.path(), &mut replica, Signal::INT, "ConnectionError").await;
}

#[tokio::test]
async fn python_with_asyncio_and_as_a_scheduled_job() {
    let server = Server::on(Store::file());
    let _sidecar = server.start().await;
    let start = |program: String| {
        let mut python = command("python3");
        python.args(["-u", "-c", &program]);
        python.env("PYTHONPATH", installed("python", None));
        Process::start(python.env("LEASEWARDEN_URL", &server.url))
    };
    let mut replica = start(block("python.md", "python", 1));
    replica.prints("processed an order").await;
    assert!(replica.ends_after(Signal::TERM).await.success());
    for ran in ["True", "False"] {
        let mut job = start(program("scheduled-jobs.md", "python"));
        assert_eq!(job.prints("ran here:").await, ran);
    }
}

#[tokio::test]
async fn under_a_plain_lock_only_one_replica_sells_the_last_item() {
    let server = Server::on(Store::file());
    let _sidecar = server.start().await;
    let folder = folder_with("stock.txt", "1\n");
    // This checks only that the sales never overlap, so both time limits are an hour.
    let program = program("locks.md", "python").replace("wait=60", "ttl=3600, wait=3600");
    let sell = async || {
        let mut python = command("python3");
        python.args(["-c", &program]).current_dir(&folder);
        python.env("PYTHONPATH", installed("python", None));
        output(python.env("LEASEWARDEN_URL", &server.url)).await.stdout
    };
    let mut printed: [_; 2] = tokio::join!(sell(), sell()).into();
    printed.sort();
    assert_eq!(printed, ["out of stock\n", "sold\n"]);
}

#[tokio::test]
async fn the_pytest_fixture_gives_a_test_its_server() {
    let folder = folder_with("test_orders.py", &block("python.md", "python", 2));
    let mut pytest = command("sh");
    pytest
        .args(["-c", "PATH=${0%/*}:$PATH exec pytest -Werror --basetemp=tmp"])
        .arg(built("leasewarden"))
        .env("PYTHONPATH", installed("python", None));
    output(pytest.current_dir(&folder)).await.assert(0, "1 passed");
}

#[tokio::test]
async fn the_node_test_starts_its_own_server() {
    let folder = folder_with("orders.test.mjs", &block("nodejs.md", "js", 1));
    let modules = installed("node", None).join("node_modules");
    symlink(modules, folder.path().join("node_modules")).unwrap();
    let mut node = command("sh");
    node.args(["-c", "PATH=${0%/*}:$PATH exec node --test"])
        .arg(built("leasewarden"))
        .env("TMPDIR", folder.path());
    output(node.current_dir(&folder)).await.assert(0, "pass 1");
}

#[tokio::test]
async fn node() {
    let faults = [
        "const { existsSync, rmSync } = await import('node:fs');",
        "if (existsSync('fail')) { rmSync('fail'); throw new RangeError(); }",
        "if (existsSync('hang')) { rmSync('hang'); await sleep(60000); }",
    ];
    let folder = folder_with("orders.mjs", &breakable("nodejs.md", "js", &faults));
    symlink(
        installed("node", None).join("node_modules"),
        folder.path().join("node_modules"),
    )
    .unwrap();
    follow(
        folder.path(),
        command("node").arg("orders.mjs"),
        Signal::INT,
        "RangeError",
    )
    .await;
}

// Java and bash cannot handle SIGINT if the tests run in the background of a shell, which ignores it.
#[tokio::test]
async fn java_from_its_source() {
    let faults = [
        r#"if (new java.io.File("fail").delete()) throw new IllegalStateException();"#,
        r#"if (new java.io.File("hang").delete()) Thread.sleep(60_000);"#,
    ];
    let folder = folder_with("Orders.java", &breakable("java.md", "java", &faults));
    let mut replica = java(&[installed("java", None).join("leasewarden.jar")], "Orders.java");
    follow(
        folder.path(),
        &mut replica,
        Signal::TERM,
        "java.lang.IllegalStateException",
    )
    .await;
}

#[tokio::test]
async fn bash() {
    let faults = [
        "if rm fail 2>/dev/null; then lead_fail 'the database is down'; return 1; fi",
        "if rm hang 2>/dev/null; then sleep 60; fi",
    ];
    let folder = folder_with("orders.sh", &breakable("bash.md", "bash", &faults));
    symlink(
        installed("bash", None).join("leasewarden.sh"),
        folder.path().join("leasewarden.sh"),
    )
    .unwrap();
    follow(
        folder.path(),
        command("bash").arg("orders.sh"),
        Signal::TERM,
        "the database is down",
    )
    .await;
}
