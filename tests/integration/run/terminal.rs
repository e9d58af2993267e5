//! Standard streams and terminals.

use super::*;

#[tokio::test]
async fn its_standard_streams_are_those_of_the_command() {
    let place = Place::new("run-streams").await;
    let mut child = place
        .command(&["--", "sh", "-c", "cat; echo err >&2"])
        .stdin(Stdio::piped())
        .stdout(Stdio::piped())
        .stderr(Stdio::piped())
        .spawn()
        .unwrap();
    let mut stdin = child.stdin.take().unwrap();
    stdin.write_all(b"one\ntwo").await.unwrap();
    drop(stdin);
    let output = timeout(LIMIT, child.wait_with_output()).await.unwrap().unwrap();
    assert_eq!(output.stdout, b"one\ntwo");
    assert!(String::from_utf8_lossy(&output.stderr).contains("err\n"));
    assert_eq!(output.status.code(), Some(0));

    // The reader goes away after one line. That ends `yes` with SIGPIPE, as without us.
    let pipeline = format!(
        "set -o pipefail; '{}' run orders -- yes | head -1",
        env!("CARGO_BIN_EXE_leasewarden")
    );
    let output = Command::new("bash")
        .args(["-c", &pipeline])
        .env("KUBECONFIG", &place.kubeconfig)
        .env("LEASEWARDEN_NAMESPACE", place.world.ns())
        .kill_on_drop(true)
        .output();
    let output = timeout(LIMIT, output).await.unwrap().unwrap();
    assert_eq!((output.status.code(), &*output.stdout), (Some(141), &b"y\n"[..]));
}

/// `leasewarden run` on a terminal of its own. `script`, which Debian always has, makes the terminal.
pub(super) async fn on_terminal(place: &Place, shell: &str) -> (Run, tokio::process::ChildStdin) {
    let mut command = Command::new("script");
    command
        .args(["--quiet", "--return", "--flush", "--command", shell, "typescript"])
        .env("KUBECONFIG", &place.kubeconfig)
        .env("LEASEWARDEN_NAMESPACE", place.world.ns())
        .env("LEASEWARDEN", env!("CARGO_BIN_EXE_leasewarden"))
        .env("PS1", "$ ")
        .current_dir(place.folder.path())
        .stdin(Stdio::piped())
        .stdout(Stdio::null())
        .process_group(0)
        .kill_on_drop(true);
    let mut child = command.spawn().unwrap();
    let keyboard = child.stdin.take().unwrap();
    (Run::new(child), keyboard)
}

#[tokio::test]
async fn on_a_terminal_the_command_reads_the_keyboard_and_gets_ctrl_c() {
    let place = Place::new("run-terminal").await;
    let shell = "$LEASEWARDEN run orders -- sh -c 'echo > ready; read line; echo $line > read; exec sleep 600'; echo $? > code; \
                 read line; echo $line > after";
    let (mut terminal, mut keyboard) = on_terminal(&place, shell).await;
    place.written("ready", 1).await;
    keyboard.write_all(b"hello\n").await.unwrap();
    assert_eq!(place.written("read", 1).await, ["hello"]);
    keyboard.write_all(b"\x03").await.unwrap();
    assert_eq!(place.written("code", 1).await, ["130"]);
    // The shell can read again.
    keyboard.write_all(b"bye\n").await.unwrap();
    assert_eq!(place.written("after", 1).await, ["bye"]);
    terminal.ends().await;
    assert!(place.world.is_free().await);
}

#[tokio::test]
async fn ctrl_z_suspends_the_job_and_fg_continues_it() {
    let place = Place::new("run-suspend").await;
    let (mut terminal, mut keyboard) = on_terminal(&place, "bash --norc -i").await;
    keyboard
        .write_all(
            b"$LEASEWARDEN run orders --ttl 60s -- sh -c 'echo $$ > ready; read line; echo $line > read'\n",
        )
        .await
        .unwrap();
    let pid = place.written("ready", 1).await.remove(0);
    keyboard.write_all(b"\x1a").await.unwrap();
    eventually("it is stopped", || async {
        (state(&pid) == Some('T')).then_some(())
    })
    .await;
    keyboard.write_all(b"echo > shell-answers\n").await.unwrap();
    place.written("shell-answers", 1).await;
    keyboard.write_all(b"fg\n").await.unwrap();
    eventually("it goes on", || async {
        state(&pid).is_some_and(|state| state != 'T').then_some(())
    })
    .await;
    keyboard.write_all(b"hello\n").await.unwrap();
    assert_eq!(place.written("read", 1).await, ["hello"]);
    keyboard.write_all(b"exit\n").await.unwrap();
    terminal.ends().await;
}
