//! Makes commands that behave alike on each developer's machine, and runs them to their end.

use std::{
    env,
    ffi::OsStr,
    path::PathBuf,
    process::{Command, ExitStatus, Stdio},
    thread,
    time::Duration,
};

use leasewarden_controlplane::{ControlPlane, find_built};
use serde_json::Value;

use crate::{LIMIT, Process};

/// The beginnings of the variables that change what our programs, kubectl or Helm do.
const SETTINGS: [&str; 10] = [
    "LEASEWARDEN_",
    "POD_",
    "KUBERNETES_SERVICE_",
    "HELM_KUBE",
    "HELM_NAMESPACE",
    "MONGODB_URL",
    "RUST_LOG",
    "NO_COLOR",
    "CLICOLOR",
    "XDG_STATE_HOME",
];

/// The beginnings of the variables that only the tools and the tests read.
const OF_THE_TOOLS: [&str; 5] = [
    "LEASEWARDEN_CACHE",
    "LEASEWARDEN_E2E_",
    "LEASEWARDEN_KUBERNETES",
    "LEASEWARDEN_REVISION",
    "LEASEWARDEN_TEST_",
];

/// A command without input, and without the developer's settings, such as `LEASEWARDEN_STORE` and `POD_NAME`.
///
/// Its `KUBECONFIG` is an empty file. Without that variable, it would find the developer's cluster in `~/.kube/config`.
pub fn command(program: impl AsRef<OsStr>) -> Command {
    let mut command = Command::new(program);
    for (name, _) in env::vars_os() {
        let is_in = |list: &[&str]| list.iter().any(|start| name.to_string_lossy().starts_with(start));
        if is_in(&SETTINGS) && !is_in(&OF_THE_TOOLS) {
            command.env_remove(name);
        }
    }
    // `script` runs its command in this shell. The developer's may be fish, or nologin.
    command.env("SHELL", "/bin/sh");
    // An interactive bash would cut the developer's history to 500 lines, and add the test's commands.
    command.env("HISTFILE", "");
    command.env("KUBECONFIG", "/dev/null").stdin(Stdio::null());
    command
}

/// A [`command()`] that runs the calling test again, in a process of its own. Set a variable that tells the test its other role.
pub fn this_test() -> Command {
    other_test(&test_name())
}

/// Like [`this_test`], for several tests that share the second role of the test with this path.
pub fn other_test(path: &str) -> Command {
    const IS_CHILD: &str = "LEASEWARDEN_TEST_IS_CHILD";
    // Otherwise, a test that ignores its role would start itself without end, and outlive the run.
    assert!(
        env::var_os(IS_CHILD).is_none(),
        "{path} ignores its role, and starts itself again"
    );
    let mut command = command(env::current_exe().unwrap());
    command.args([path, "--exact", "--nocapture"]).env(IS_CHILD, "1");
    command
}

/// The path of the calling test. Only nextest can name it on a thread that the test has started.
pub(crate) fn test_name() -> String {
    env::var("NEXTEST_TEST_NAME").unwrap_or_else(|_| thread::current().name().unwrap_or("unnamed").to_owned())
}

/// A [`command()`] for the program `leasewarden`, with no store.
pub fn leasewarden(arguments: &[&str]) -> Command {
    let mut command = command(built("leasewarden"));
    command.args(arguments);
    command
}

/// A [`command()`] for kubectl, with all permissions on this control plane.
pub fn kubectl(plane: &ControlPlane, arguments: &[&str]) -> Command {
    let mut command = command(plane.kubectl().get_program());
    command.args(arguments).env("KUBECONFIG", plane.kubeconfig_path());
    command
}

/// A program that cargo has built with the running one, such as `leasewarden` or `examples/worker`.
pub fn built(name: &str) -> PathBuf {
    find_built(name).unwrap_or_else(|| panic!("{name} is missing. `make test ARGS=...` builds and finds it"))
}

/// Runs a command to its end. Fails after [`LIMIT`].
pub async fn output(command: &mut Command) -> Output {
    output_within(LIMIT, command).await
}

/// Like [`output`], for a command that takes longer by design.
pub async fn output_within(limit: Duration, command: &mut Command) -> Output {
    Process::start(command).output_within(limit).await
}

/// How a command has ended, and what it has printed.
#[derive(Debug)]
pub struct Output {
    /// The program and its arguments.
    pub command: String,
    /// How it has ended.
    pub status: ExitStatus,
    /// Its standard output.
    pub stdout: String,
    /// Its standard error.
    pub stderr: String,
}

impl Output {
    /// The exit code. `None` if a signal has ended it.
    pub fn code(&self) -> Option<i32> {
        self.status.code()
    }

    /// Checks that it has succeeded. Returns its standard output.
    #[track_caller]
    pub fn success(self) -> String {
        self.assert(0, "")
    }

    /// Checks the exit code, and that one of the two outputs contains `text`. Returns standard output.
    #[track_caller]
    pub fn assert(self, code: i32, text: &str) -> String {
        let has_text = self.stdout.contains(text) || self.stderr.contains(text);
        assert!(
            self.code() == Some(code) && has_text,
            "expected code {code} and {text:?}: {self}"
        );
        self.stdout
    }

    /// Checks that it has succeeded. Returns its standard output as JSON.
    #[track_caller]
    pub fn json(self) -> Value {
        let text = self.success();
        serde_json::from_str(&text).expect(&text)
    }
}

impl std::fmt::Display for Output {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(
            f,
            "{}: {}\n{}{}",
            self.command, self.status, self.stdout, self.stderr
        )
    }
}
