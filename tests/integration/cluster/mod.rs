//! Tests how a program reaches the cluster. kubectl and our program get the same kubeconfig and environment. Either both must
//! work, or both must fail.

mod credentials;
mod lazy;
mod proxy;

mod long {
    mod certificates;
    mod formats;
    mod kubeconfigs;
    mod oidc;
    mod plugins;
    mod proxies;
}

use std::{
    path::{Path, PathBuf},
    process::Command,
};

use leasewarden_controlplane::ControlPlane;
use leasewarden_harness::{Output, built, command, eventually_within, kubectl, output_within};
use serde_json::{Value, json};

use crate::support::{LIMIT, Namespace, Process, output};

/// A namespace, whose folder is the home of both programs, and the administrator's kubeconfig.
struct Access {
    ns: Namespace,
    plane: &'static ControlPlane,
    /// `cluster`, `user` and `context` of the kubeconfig.
    admin: Value,
}

impl Access {
    async fn new(prefix: &str) -> Self {
        let plane = ControlPlane::shared().await;
        let view = [
            "config",
            "view",
            "--raw",
            "--minify",
            "--flatten",
            "--output=json",
        ];
        let config = output(&mut kubectl(plane, &view)).await.json();
        Self {
            ns: Namespace::new(prefix).await,
            plane,
            admin: json!({
                "cluster": config["clusters"][0]["cluster"],
                "user": config["users"][0]["user"],
                "context": {"cluster": "here", "user": "me"},
            }),
        }
    }

    /// The administrator's kubeconfig with these changes, which are a JSON merge patch.
    fn kubeconfig(&self, changes: &Value) -> Value {
        let mut parts = self.admin.clone();
        merge(&mut parts, changes);
        json!({
            "apiVersion": "v1",
            "kind": "Config",
            "current-context": "it",
            "clusters": [{"name": "here", "cluster": parts["cluster"]}],
            "users": [{"name": "me", "user": parts["user"]}],
            "contexts": [{"name": "it", "context": parts["context"]}],
        })
    }

    fn write(&self, name: &str, content: impl AsRef<[u8]>) -> PathBuf {
        let file = self.ns.folder().join(name);
        std::fs::create_dir_all(file.parent().unwrap()).unwrap();
        std::fs::write(&file, content).unwrap();
        file
    }

    fn write_kubeconfig(&self, changes: &Value) -> PathBuf {
        self.write("config", self.kubeconfig(changes).to_string())
    }

    /// Checks that both programs work with the administrator's kubeconfig after these changes.
    async fn works(&self, what: &str, changes: Value, environment: &[(&str, &str)]) {
        let file = self.write_kubeconfig(&changes);
        self.works_with(
            what,
            &[&[("KUBECONFIG", file.to_str().unwrap())], environment].concat(),
        )
        .await;
    }

    /// Checks that both programs fail with it, and that ours gives this advice.
    async fn fails(&self, what: &str, changes: Value, environment: &[(&str, &str)], advice: &str) {
        let file = self.write_kubeconfig(&changes);
        let environment = [&[("KUBECONFIG", file.to_str().unwrap())], environment].concat();
        self.fails_with(what, &environment, advice).await;
    }

    async fn works_with(&self, what: &str, environment: &[(&str, &str)]) {
        let (kubectl, ours) = self.both(environment).await;
        assert!(
            kubectl.is_ok() && ours.is_ok(),
            "{what}\nkubectl: {kubectl:?}\nours: {ours:?}"
        );
    }

    async fn fails_with(&self, what: &str, environment: &[(&str, &str)], advice: &str) {
        let (kubectl, ours) = self.both(environment).await;
        let gives_advice = ours.as_ref().is_err_and(|error| error.contains(advice));
        assert!(
            kubectl.is_err() && gives_advice,
            "{what}\nkubectl: {kubectl:?}\nours: {ours:?}"
        );
    }

    /// Runs both programs. An error is what they printed.
    async fn both(&self, environment: &[(&str, &str)]) -> (Result<(), String>, Result<(), String>) {
        let kubectl = self.plane.kubectl().get_program().to_owned();
        let mut kubectl = self.command(Path::new(&kubectl), environment);
        kubectl.args([
            "get",
            "leases",
            "--request-timeout=20s",
            "--namespace",
            self.ns.name(),
        ]);
        // kubectl repeats some requests that time out.
        let kubectl = output_within(3 * LIMIT, &mut kubectl).await;
        let ours = Process::start(self.command(&built("leasewarden"), environment).arg("selftest"));
        (result(kubectl), selftest(ours).await)
    }

    /// A program with this environment, and nothing else from ours that matters.
    fn command(&self, program: &Path, environment: &[(&str, &str)]) -> Command {
        let mut command = command(program);
        command
            .env_clear()
            .env("PATH", std::env::var_os("PATH").unwrap())
            .env("HOME", self.ns.folder())
            .envs(environment.iter().copied())
            .env("LEASEWARDEN_NAMESPACE", self.ns.name())
            .current_dir("/");
        command
    }
}

fn result(output: Output) -> Result<(), String> {
    output.status.success().then_some(()).ok_or(output.stderr)
}

/// It tries again for a minute while there is no reply. Three times are enough here. Once is not: the API server closes the
/// connection of a user without credentials, and our client resends a request only once.
async fn selftest(mut program: Process) -> Result<(), String> {
    let problems = |program: &Process| {
        let printed = program.stdout();
        let problems = printed.lines().filter(|line| line.starts_with("waiting: "));
        problems.map(str::to_owned).collect::<Vec<_>>()
    };
    eventually_within(2 * LIMIT, "selftest has a result", async || {
        !program.is_running() || problems(&program).len() >= 3
    })
    .await;
    match problems(&program).get(..3) {
        Some(three) => Err(three.join("\n")),
        None => result(program.output().await),
    }
}

/// RFC 7396.
fn merge(target: &mut Value, patch: &Value) {
    let Value::Object(patch) = patch else {
        *target = patch.clone();
        return;
    };
    for (key, change) in patch {
        if change.is_null() {
            target.as_object_mut().unwrap().remove(key);
        } else {
            if !target[key].is_object() {
                target[key] = json!({});
            }
            merge(&mut target[key], change);
        }
    }
}
