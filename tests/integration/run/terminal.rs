//! Standard streams and terminals.

use std::os::unix::process::CommandExt;

use super::*;

/// An interactive shell with English messages. Whoever started the tests may ignore some signals, and its jobs would inherit that.
pub(super) const SHELL: &str = "env --default-signal LC_ALL=C bash --norc -i";

#[tokio::test]
async fn its_standard_streams_are_those_of_the_command() {
    let place = Place::new("run-streams").await;
    let mut run = place.command(&["--", "sh", "-c", "cat; echo err >&2"]);
    let mut run = Process::start(run.stdin(Stdio::piped()));
    run.write("one\ntwo");
    assert_eq!(run.output().await.assert(0, ""), "one\ntwo");
    assert!(run.stderr().contains("err\n"));

    // The reader goes away after one line. That ends `yes` with SIGPIPE, as without us.
    let mut bash = command("bash");
    bash.args([
        "-c",
        r#"set -o pipefail; "$0" run orders --ttl 1h -- yes | head -1"#,
    ]);
    let pipeline = output(place.ns.configure(&mut bash).arg(built("leasewarden"))).await;
    assert_eq!(pipeline.assert(141, ""), "y\n");
}

/// A shell on a terminal of its own. Its input is the keyboard. `script`, which Debian always has, makes the terminal.
pub(super) fn on_terminal(place: &Place, shell: &str) -> Process {
    let mut script = command("script");
    script
        .args(["--quiet", "--return", "--flush", "--command", shell, "typescript"])
        .env("LEASEWARDEN", built("leasewarden"))
        .env("PS1", "$ ")
        .stdin(Stdio::piped())
        .process_group(0);
    Process::start(place.ns.configure(&mut script))
}

#[tokio::test]
async fn on_a_terminal_the_command_reads_the_keyboard_and_gets_ctrl_c() {
    let place = Place::new("run-terminal").await;
    let shell = "$LEASEWARDEN run orders --ttl 1h -- sh -c 'echo > ready; read line; echo $line > read; exec sleep 600'; echo $? > code; \
                 read line; echo $line > after";
    let mut terminal = on_terminal(&place, shell);
    place.written("ready", 1).await;
    terminal.write(b"hello\n");
    assert_eq!(place.written("read", 1).await, ["hello"]);
    terminal.write(b"\x03");
    assert_eq!(place.written("code", 1).await, ["130"]);
    // The shell can read again.
    terminal.write(b"bye\n");
    assert_eq!(place.written("after", 1).await, ["bye"]);
    terminal.ends().await;
    assert!(place.ns.is_free("orders").await);
}

#[tokio::test]
async fn ctrl_z_suspends_the_job_and_fg_continues_it() {
    // With a redirection, the command gets the terminal only when it reads.
    for redirection in ["", "> /dev/null"] {
        let place = Place::new("run-suspend").await;
        let mut terminal = on_terminal(&place, SHELL);
        let job = "echo $$ > ready; read line; echo $line > before; read line; echo $line > after";
        terminal.write(format!(
            "$LEASEWARDEN run orders --ttl 1h -- sh -c '{job}' {redirection}\n"
        ));
        let pid = place.written("ready", 1).await.remove(0);
        // Until it has the terminal, its first read stops it too. The SIGCONT that ends this would discard a Ctrl-Z.
        terminal.write(b"one\n");
        assert_eq!(place.written("before", 1).await, ["one"]);
        terminal.write(b"\x1a");
        eventually("it is stopped", async || is_stopped(&pid)).await;
        place.shows("typescript", "Stopped").await;
        terminal.write(b"echo > shell-answers\n");
        place.written("shell-answers", 1).await;
        terminal.write(b"fg; echo $? > code\n");
        eventually("it goes on", async || is_alive(&pid) && !is_stopped(&pid)).await;
        terminal.write(b"two\n");
        assert_eq!(place.written("after", 1).await, ["two"]);
        assert_eq!(place.written("code", 1).await, ["0"]);
        terminal.write(b"exit\n");
        terminal.ends().await;
    }
}

#[tokio::test]
async fn the_shells_of_these_tests_leave_your_history_alone() {
    let home = tempfile::tempdir().unwrap();
    let (file, history) = (home.path().join(".bash_history"), "ls\n".repeat(600));
    std::fs::write(&file, &history).unwrap();
    output(command("bash").args(["--norc", "-i"]).env("HOME", home.path())).await;
    assert_eq!(std::fs::read_to_string(file).unwrap(), history);
}
