//! Kubeconfigs and variables as editors, templates and other programs write them.

use serde_json::{Value, json};

use crate::cluster::{Access, credentials::only, long::proxies::remote, proxy::Proxy};

#[tokio::test]
async fn encodings_repeated_keys_and_wrapped_base64_work_as_with_kubectl() {
    let access = Access::new("encodings").await;
    let wrap = |part: &str, key: &str| {
        let lines = access.admin[part][key].as_str().unwrap().as_bytes().chunks(76);
        String::from_utf8(lines.collect::<Vec<_>>().join(&b'\n')).unwrap() + "\r\n"
    };
    let (ca, key) = ("certificate-authority-data", "client-key-data");
    let config =
        access.kubeconfig(&json!({"cluster": {ca: wrap("cluster", ca)}, "user": {key: wrap("user", key)}}));
    let text = format!(
        "\u{feff}current-context: old\n{}",
        serde_saphyr::to_string(&config).unwrap()
    )
    .replace('\n', "\r\n");
    for (what, bytes) in [
        ("UTF-8", text.clone().into_bytes()),
        (
            "UTF-16LE",
            text.encode_utf16().flat_map(u16::to_le_bytes).collect(),
        ),
        (
            "UTF-16BE",
            text.encode_utf16().flat_map(u16::to_be_bytes).collect(),
        ),
    ] {
        access.write(".kube/config", bytes);
        access.works_with(what, &[]).await;
    }
}

#[tokio::test]
async fn null_and_empty_fields_work_as_with_kubectl() {
    let access = Access::new("empty-fields").await;
    let token = access.token("worker").await;
    let version = "client.authentication.k8s.io/v1beta1";
    for empty in [Value::Null, json!("")] {
        let output = json!({"apiVersion": version, "kind": "ExecCredential", "status": {
            "token": token, "clientCertificateData": empty, "clientKeyData": empty, "expirationTimestamp": null,
        }});
        let mut config = access.kubeconfig(&json!({}));
        config["preferences"] = json!({"colors": null});
        config["extensions"] = json!([{"name": "x", "extension": null}]);
        config["users"] = json!([
            {"name": "me", "user": {"token": empty, "as-groups": null, "as-user-extra": null, "exec": {
                "apiVersion": version, "command": "sh", "args": ["-c", format!("test \"${{EMPTY-unset}}$#\" = 1 && echo '{output}'"), "sh", ""],
                "env": [{"name": "EMPTY", "value": empty}], "interactiveMode": empty, "installHint": empty, "provideClusterInfo": null,
            }}},
            {"name": empty, "user": {"auth-provider": {"name": "oidc", "config": null}}},
        ]);
        access.write(".kube/config", config.to_string());
        access.works_with(&empty.to_string(), &[]).await;
    }
}

#[tokio::test]
async fn a_token_may_end_in_a_line_break_but_not_contain_one() {
    let access = Access::new("token-lines").await;
    let token = access.token("worker").await;
    let locks = access.locks(&json!({"token": format!("{token}\n")})).await;
    crate::support::granted(&locks, "orders", "a", crate::support::secs(60)).await;
    access
        .fails(
            "two lines",
            only(&json!({"token": "a\nb"})),
            &[],
            "has invalid characters",
        )
        .await;
}

#[tokio::test]
async fn a_port_in_no_proxy_works_as_with_kubectl() {
    let access = Access::new("no-proxy-port").await;
    let proxy = Proxy::start(None).await;
    let (host, remote) = remote(&access);
    let url = format!("http://{}", proxy.address());
    let server = remote["cluster"]["server"]
        .as_str()
        .unwrap()
        .replace("https://", "");
    for (listed, tunnels) in [(server, 0), (format!("{host}:1"), 2)] {
        access
            .works(
                &listed,
                remote.clone(),
                &[("HTTPS_PROXY", &url), ("NO_PROXY", &listed)],
            )
            .await;
        assert_eq!(proxy.tunnels().min(2), tunnels, "{listed}");
    }
}
