//! The README's examples for two terminals, run as a reader runs them: in two terminals, with Ctrl-C in the first.

use std::{os::unix::process::CommandExt, path::Path};

use leasewarden_harness::{Namespace, Process, Signal, blocking, built, command};
use rustix::process::kill_process_group;

const REPOSITORY: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../..");

/// The commands of each example.
fn commands() -> Vec<String> {
    let readme = std::fs::read_to_string(format!("{REPOSITORY}/README.md")).unwrap();
    readme
        .split(['\n', '`'])
        .filter(|code| code.starts_with("target/debug/"))
        // The server runs only once. tests/clients/languages.rs tries it with the README's Python program.
        .filter(|code| !code.contains(" serve "))
        // Cargo's configuration may have moved that folder.
        .map(|code| code.replace("target/debug", "\"$BINARIES\""))
        .collect()
}

/// Ctrl-C is pressed in it when this is dropped.
struct Terminal(Process);

impl Terminal {
    fn run(commands: &str, folder: &Path) -> Self {
        let program = built("leasewarden");
        let binaries = program.parent().unwrap();
        let mut shell = command("sh");
        shell.args(["-c", commands]).current_dir(REPOSITORY);
        shell
            .env("BINARIES", binaries)
            .env("HOME", folder)
            .env("KUBECONFIG", folder.join("kubeconfig"));
        Self(Process::start(shell.process_group(0)))
    }

    fn shows(&self, text: &str) -> bool {
        self.0.stdout().contains(text) || self.0.stderr().contains(text)
    }

    fn wait_for(&self, text: &str) {
        blocking::eventually(text, || self.shows(text));
    }

    fn press_ctrl_c(&self) {
        kill_process_group(self.0.pid(), Signal::INT).unwrap();
    }
}

impl Drop for Terminal {
    fn drop(&mut self) {
        self.press_ctrl_c();
        blocking::run(self.0.ends());
    }
}

#[tokio::test]
async fn the_second_terminal_takes_over_when_the_first_is_stopped() {
    let mut namespace = Namespace::new("readme").await;
    namespace.put_into_kubeconfig();
    let folder = namespace.folder();
    let examples = commands();
    assert_eq!(examples.len(), 2);
    for (commands, stream) in examples.into_iter().zip(["orders", "invoices"]) {
        let leads = format!("this process leads {stream}");
        let first = Terminal::run(&commands, folder);
        first.wait_for(&leads);
        let second = Terminal::run(&commands, folder);
        second.wait_for(&format!("standing by: {stream} is held by"));
        assert!(!second.shows(&leads));
        first.press_ctrl_c();
        second.wait_for(&leads);
    }
}
