//! Runs a credential plugin, which a kubeconfig names under `exec`. The protocol is
//! <https://kubernetes.io/docs/reference/config-api/client-authentication.v1/>.
//!
//! kube can do this too. But it runs the plugin several times for each client, waits for it without a limit, and never replaces a
//! client certificate.

use std::{
    io::{ErrorKind, IsTerminal, stdin},
    process::Stdio,
    time::Duration,
};

use jiff::Timestamp;
use kube::config::{ExecConfig, ExecInteractiveMode};
use serde::Deserialize;
use serde_json::json;
use tokio::{process::Command, time::timeout};

use super::identity::Credentials;

/// The timeout of a plugin that is not interactive.
const LIMIT: Duration = Duration::from_secs(30);
/// The timeout of a plugin that can ask a person to log in.
const LOGIN: Duration = Duration::from_secs(300);

#[derive(Deserialize)]
struct ExecCredential {
    status: Status,
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct Status {
    expiration_timestamp: Option<String>,
    token: Option<String>,
    client_certificate_data: Option<String>,
    client_key_data: Option<String>,
}

/// Runs the plugin. Returns its credentials, and for how long they are valid if it says so.
pub(super) async fn run(plugin: &ExecConfig) -> Result<(Credentials, Option<Duration>), String> {
    let name = plugin.command.as_deref().unwrap_or_default();
    let problem = |problem: &str| format!("the credential plugin {name:?} of the kubeconfig {problem}");
    let has_terminal = stdin().is_terminal();
    let interactive = match plugin.interactive_mode {
        Some(ExecInteractiveMode::Never) => false,
        Some(ExecInteractiveMode::Always) if !has_terminal => {
            return Err(problem("needs a terminal (interactiveMode: Always)"));
        }
        _ => has_terminal,
    };
    let input = json!({
        "apiVersion": plugin.api_version,
        "kind": "ExecCredential",
        "spec": {"interactive": interactive, "cluster": plugin.cluster},
    });
    let mut command = Command::new(name);
    for variable in plugin.env.iter().flatten() {
        if let Some(name) = variable.get("name") {
            command.env(name, variable.get("value").map_or("", String::as_str));
        }
    }
    command
        .args(plugin.args.iter().flatten())
        .env("KUBERNETES_EXEC_INFO", input.to_string())
        .stdin(if interactive {
            Stdio::inherit()
        } else {
            Stdio::null()
        })
        .stdout(Stdio::piped())
        .kill_on_drop(true);
    for variable in plugin.drop_env.iter().flatten() {
        command.env_remove(variable);
    }
    let child = command.spawn().map_err(|error| {
        let hint = plugin.install_hint.as_deref();
        let hint = hint.filter(|_| error.kind() == ErrorKind::NotFound);
        problem(&format!(
            "cannot be started: {error}. {}",
            hint.unwrap_or("Is it installed?").trim().replace('\n', " ")
        ))
    })?;
    let limit = if interactive { LOGIN } else { LIMIT };
    let output = timeout(limit, child.wait_with_output())
        .await
        .map_err(|_| problem(&format!("did not answer within {limit:?}")))?
        .map_err(|error| problem(&error.to_string()))?;
    if !output.status.success() {
        let status = output.status;
        return Err(problem(&format!("failed ({status}). It may have printed why")));
    }
    // The output has secrets, so no error shows a part of it.
    let ExecCredential { status } = serde_saphyr::from_slice(&output.stdout)
        .map_err(|_| problem("did not print an ExecCredential with a status"))?;
    // For a missing value, Go programs print an empty string, or the year 1.
    let [token, certificate, key] = [
        status.token,
        status.client_certificate_data,
        status.client_key_data,
    ]
    .map(|text| text.filter(|text| !text.is_empty()));
    let expires: Option<Timestamp> = match status.expiration_timestamp {
        // Some plugins write the end of the year 9999 for "never", and jiff's times end a day earlier.
        Some(time) if !time.starts_with("9999-") => Some(time.parse().map_err(|_| {
            problem("printed an expirationTimestamp that is not a time such as 2030-01-31T12:00:00Z")
        })?),
        _ => None,
    };
    let certificate = certificate.zip(key);
    if token.is_none() && certificate.is_none() {
        return Err(problem("returned neither a token nor a certificate with its key"));
    }
    let credentials = Credentials::new(token.as_deref(), certificate)?;
    let valid = expires.filter(|time| time.as_second() >= 0).map(|expires| {
        let valid = expires.duration_since(Timestamp::now());
        // If the credentials have expired, `valid` is negative, and becomes zero.
        Duration::try_from(valid).unwrap_or_default()
    });
    Ok((credentials, valid))
}
