//! The guide of each language, followed as a reader does: run its program twice, and stop the leader. The tests also break the
//! work, to check what the guide says about `restart` and the watchdog.

use std::{fs, os::unix::fs::symlink, path::Path, process::Command, time::Duration};

use leasewarden_harness::{
    Process, Release, Signal, Store, built, command, eventually_within, leasewarden, output, output_within,
};
use tempfile::TempDir;

use crate::{
    client::{Program, installed, java, read},
    server::Server,
};

/// Java compiles the program at each start.
pub(crate) const LIMIT: Duration = Duration::from_secs(120);

with_both_manuals!(
    python,
    python_with_asyncio_and_as_a_scheduled_job,
    the_python_program_of_the_readme_hands_over_on_ctrl_c_and_sigterm,
    under_a_plain_lock_only_one_replica_sells_the_last_item,
    the_node_test_starts_its_own_server,
    node,
    java_from_its_source,
    bash,
    the_excerpts_in_python_and_node_run,
    the_excerpts_in_java_compile,
);

mod pytest {
    use super::*;

    with_both_manuals!(the_pytest_fixture_gives_a_test_its_server);
}

/// The first block of this language in the page.
pub(crate) fn program(release: Option<&Release>, page: &str, language: &str) -> String {
    block(release, page, language, 0)
}

fn block(release: Option<&Release>, page: &str, language: &str, index: usize) -> String {
    let page = read(&format!("docs/{page}"), release);
    let rest = page.split(&format!("```{language}\n")).nth(index + 1).unwrap();
    rest.split_once("```").unwrap().0.to_owned()
}

/// The guide's program, with `faults` before the line that processes an order. They let the files `fail` and `hang` break the work once.
fn breakable(release: Option<&Release>, page: &str, language: &str, faults: &[&str]) -> String {
    let program = program(release, page, language);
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
async fn follow(release: Option<&Release>, folder: &Path, replica: &mut Command, stop: Signal, cause: &str) {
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
    // The faults are slow, and test only the client and the server, which are today's in both cases.
    if release.is_some() {
        return;
    }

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
    assert!(example.ends_with(&program(None, "rust.md", "rust")));
    let folder = tempfile::tempdir().unwrap();
    let mut replica = command(built("examples/orders"));
    follow(
        None,
        folder.path(),
        &mut replica,
        Signal::INT,
        "returned an error",
    )
    .await;
}

async fn python(release: Option<&Release>) {
    let faults = [
        "import os",
        "if os.path.exists('fail'): os.remove('fail'); raise ConnectionError()",
        "if os.path.exists('hang'): os.remove('hang'); time.sleep(60)",
    ];
    let folder = folder_with("orders.py", &breakable(release, "python.md", "python", &faults));
    let mut replica = command("python3");
    replica
        .args(["-u", "orders.py"])
        .env("PYTHONPATH", installed("python", None));
    follow(
        release,
        folder.path(),
        &mut replica,
        Signal::INT,
        "ConnectionError",
    )
    .await;
}

async fn python_with_asyncio_and_as_a_scheduled_job(release: Option<&Release>) {
    let server = Server::on(Store::file());
    let _sidecar = server.start().await;
    let start = |program: String| {
        let mut python = command("python3");
        python.args(["-u", "-c", &program]);
        python.env("PYTHONPATH", installed("python", None));
        Process::start(python.env("LEASEWARDEN_URL", &server.url))
    };
    let mut replica = start(block(release, "python.md", "python", 1));
    replica.prints("processed an order").await;
    assert!(replica.ends_after(Signal::TERM).await.success());
    for ran in ["True", "False"] {
        let mut job = start(program(release, "scheduled-jobs.md", "python"));
        assert_eq!(job.prints("ran here:").await, ran);
    }
}

async fn the_python_program_of_the_readme_hands_over_on_ctrl_c_and_sigterm(release: Option<&Release>) {
    let server = Server::on(Store::file());
    let _sidecar = server.start().await;
    let mut python = command("python3");
    python.args(["-u", "-c", &program(release, "../README.md", "python")]);
    python.env("PYTHONPATH", installed("python", None));
    python.env("LEASEWARDEN_URL", &server.url);

    let mut first = Program::start(&mut python);
    first.prints("sent an email").await;
    let mut second = Program::start(&mut python);
    assert!(first.ends_after(Signal::INT).await.success());
    second.prints("sent an email").await;
    assert!(second.ends_after(Signal::TERM).await.success());
}

async fn under_a_plain_lock_only_one_replica_sells_the_last_item(release: Option<&Release>) {
    let server = Server::on(Store::file());
    let _sidecar = server.start().await;
    let folder = folder_with("stock.txt", "1\n");
    // This checks only that the sales never overlap, so both time limits are an hour.
    let program = program(release, "locks.md", "python").replace("wait=60", "ttl=3600, wait=3600");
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

async fn the_pytest_fixture_gives_a_test_its_server(release: Option<&Release>) {
    let folder = folder_with("test_orders.py", &block(release, "python.md", "python", 2));
    let mut pytest = command("sh");
    pytest
        .args(["-c", "PATH=${0%/*}:$PATH exec pytest -Werror --basetemp=tmp"])
        .arg(built("leasewarden"))
        .env("PYTHONPATH", installed("python", None));
    output(pytest.current_dir(&folder)).await.assert(0, "1 passed");
}

async fn the_node_test_starts_its_own_server(release: Option<&Release>) {
    let folder = folder_with("orders.test.mjs", &block(release, "nodejs.md", "js", 1));
    let modules = installed("node", None).join("node_modules");
    symlink(modules, folder.path().join("node_modules")).unwrap();
    let mut node = command("sh");
    node.args(["-c", "PATH=${0%/*}:$PATH exec node --test"])
        .arg(built("leasewarden"))
        .env("TMPDIR", folder.path());
    output(node.current_dir(&folder)).await.assert(0, "pass 1");
}

async fn node(release: Option<&Release>) {
    let faults = [
        "const { existsSync, rmSync } = await import('node:fs');",
        "if (existsSync('fail')) { rmSync('fail'); throw new RangeError(); }",
        "if (existsSync('hang')) { rmSync('hang'); await sleep(60000); }",
    ];
    let folder = folder_with("orders.mjs", &breakable(release, "nodejs.md", "js", &faults));
    symlink(
        installed("node", None).join("node_modules"),
        folder.path().join("node_modules"),
    )
    .unwrap();
    follow(
        release,
        folder.path(),
        command("node").arg("orders.mjs"),
        Signal::INT,
        "RangeError",
    )
    .await;
}

// Java and bash cannot handle SIGINT if the tests run in the background of a shell, which ignores it.
async fn java_from_its_source(release: Option<&Release>) {
    let faults = [
        r#"if (new java.io.File("fail").delete()) throw new IllegalStateException();"#,
        r#"if (new java.io.File("hang").delete()) Thread.sleep(60_000);"#,
    ];
    let folder = folder_with("Orders.java", &breakable(release, "java.md", "java", &faults));
    let mut replica = java(&[installed("java", None).join("leasewarden.jar")], "Orders.java");
    follow(
        release,
        folder.path(),
        &mut replica,
        Signal::TERM,
        "java.lang.IllegalStateException",
    )
    .await;
}

async fn bash(release: Option<&Release>) {
    let faults = [
        "if rm fail 2>/dev/null; then lead_fail 'the database is down'; return 1; fi",
        "if rm hang 2>/dev/null; then sleep 60; fi",
    ];
    let folder = folder_with("orders.sh", &breakable(release, "bash.md", "bash", &faults));
    symlink(
        installed("bash", None).join("leasewarden.sh"),
        folder.path().join("leasewarden.sh"),
    )
    .unwrap();
    follow(
        release,
        folder.path(),
        command("bash").arg("orders.sh"),
        Signal::TERM,
        "the database is down",
    )
    .await;
}

/// The packages' READMEs, and the single lines of the guides. They call functions of the reader, which the test supplies.
async fn the_excerpts_in_python_and_node_run(release: Option<&Release>) {
    let python_code = format!(
        "import time
migrate, send_report = lambda: print('migrated'), lambda: print('sent')
def process_next_order(token): print('processed'); time.sleep(0.1)
{}",
        program(release, "../clients/python/README.md", "python")
    );
    let mut python = command("python3");
    python
        .args(["-u", "-c", &python_code])
        .env("PYTHONPATH", installed("python", None));

    let node_code = format!(
        "const sell = () => true, migrate = () => console.log('migrated'), sendReport = () => console.log('sent');
        const processNextOrder = () => new Promise((resolve) => setTimeout(resolve, 100, console.log('processed')));
        {}
        {{ {} {} console.log('sold and ran:', sold, ran); }}",
        program(release, "../clients/node/README.md", "js"),
        program(release, "locks.md", "js"),
        program(release, "scheduled-jobs.md", "js"),
    );
    let mut node = command("node");
    node.args(["--input-type=module", "--eval", &node_code])
        .current_dir(installed("node", None));

    // The README's job has left its minimum hold, so the guide's job is skipped.
    for (mut app, end) in [(python, "processed\n"), (node, "sold and ran: true false\n")] {
        let server = Server::on(Store::file());
        let _sidecar = server.start().await;
        let mut app = Process::start(app.env("LEASEWARDEN_URL", &server.url));
        for line in ["migrated", "sent", "processed"] {
            app.prints(line).await;
        }
        app.signal(Signal::TERM);
        let printed = app.output().await.success();
        assert!(printed.ends_with(end), "{printed}");
    }
}

async fn the_excerpts_in_java_compile(release: Option<&Release>) {
    let code = format!(
        "import dev.leasewarden.*;
        import io.flamingock.internal.core.external.store.CommunityAuditStore;
        import io.flowwarden.stream.spi.LockService;
        import java.time.Duration;

        abstract class Excerpts {{
            @interface Bean {{}}
            interface Builder {{ void setAuditStore(CommunityAuditStore store); }}
            abstract int migrate();
            abstract boolean sell();
            abstract void sendReport();
            abstract void sendReport(Leasewarden.Leadership leadership);
            abstract void processNextOrder(long token);

            void readme() throws Exception {{ {} }}
            void guides(Leasewarden client, Builder builder, CommunityAuditStore auditStore) throws Exception {{ {} {} {} }}
            {}
        }}",
        program(release, "../clients/java/README.md", "java"),
        program(release, "locks.md", "java"),
        program(release, "scheduled-jobs.md", "java"),
        block(release, "java.md", "java", 2),
        block(release, "java.md", "java", 1),
    );
    let folder = folder_with("Excerpts.java", &code);
    let mut javac = command("javac");
    javac
        .args(["-cp", "leasewarden.jar:adapters", "-d"])
        .arg(folder.path());
    javac.arg(folder.path().join("Excerpts.java"));
    output_within(LIMIT, javac.current_dir(installed("java", None)))
        .await
        .success();
}
