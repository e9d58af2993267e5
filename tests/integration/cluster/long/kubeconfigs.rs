//! Tests which kubeconfig and context a program uses.

use leasewarden::cluster::config_from;
use serde_json::json;

use crate::cluster::{Access, merge};

#[tokio::test]
async fn several_files_are_merged_and_missing_ones_are_skipped() {
    let access = Access::new("merged").await;
    let whole = access.kubeconfig(&json!({}));
    let real = access.write("real", whole.to_string());
    let mut others = whole.clone();
    merge(&mut others, &json!({"current-context": "", "users": null}));
    let others = access.write("others", others.to_string());
    let users = access.write(
        "users",
        json!({"current-context": "it", "users": whole["users"]}).to_string(),
    );
    let empty = access.write("empty", "");
    let (real, others, users, empty) = (real.display(), others.display(), users.display(), empty.display());
    for files in [
        format!("/missing:{real}"),
        format!("{real}:/missing"),
        format!(":{empty}:{real}"),
        format!("{others}:{users}"),
    ] {
        access.works_with(&files, &[("KUBECONFIG", &files)]).await;
    }
    for (files, advice) in [
        (
            "/missing".to_owned(),
            "found no cluster: the kubeconfig in $KUBECONFIG does not exist",
        ),
        (
            format!("{others}"),
            "has no current context. Choose one with `kubectl config use-context`",
        ),
    ] {
        access.fails_with(&files, &[("KUBECONFIG", &files)], advice).await;
    }
    access
        .fails_with("no file", &[], "found no cluster: ~/.kube/config does not exist")
        .await;
    access.write(".kube/config", whole.to_string());
    access.works_with("~/.kube/config", &[]).await;
    access
        .works_with("an empty variable", &[("KUBECONFIG", "")])
        .await;
}

#[tokio::test]
async fn contexts_and_certificates_are_used_as_kubectl_uses_them() {
    let access = Access::new("kubeconfig").await;
    let no_system = [("SSL_CERT_FILE", "/missing"), ("SSL_CERT_DIR", "/missing")];
    let no_ca = json!({"cluster": {"certificate-authority-data": null}});
    let insecure = json!({"cluster": {"certificate-authority-data": null, "insecure-skip-tls-verify": true}});
    access.works("its own CA", json!({}), &no_system).await;
    access.works("insecure", insecure, &no_system).await;
    access
        .fails(
            "the system's CAs",
            no_ca,
            &no_system,
            "install the package ca-certificates",
        )
        .await;

    let both = json!({"cluster": {"insecure-skip-tls-verify": true}});
    access
        .fails("insecure with a CA", both, &[], "Remove one of them")
        .await;
    let server = access.admin["cluster"]["server"].as_str().unwrap();
    let bare = json!({"cluster": {"server": server.trim_start_matches("https://")}});
    access
        .fails("no scheme", bare, &[], &format!("write {server}"))
        .await;

    let names = |name: &str| json!({"cluster": {"tls-server-name": name}});
    access.works("tls-server-name", names("localhost"), &[]).await;
    access
        .fails("another name", names("example.com"), &[], "example.com")
        .await;

    let nothing = json!({
        "cluster": {"tls-server-name": "", "proxy-url": "", "certificate-authority": ""},
        "user": {"token": "", "tokenFile": "", "client-certificate": "", "username": "", "as": ""},
        "context": {"namespace": ""},
    });
    access.works("empty texts", nothing, &[]).await;
    access
        .fails(
            "a context without a cluster",
            json!({"context": {"cluster": null}}),
            &[],
            "the kubeconfig in $KUBECONFIG has no cluster for the context \"it\". Choose one with `kubectl config set-context it --cluster NAME`",
        )
        .await;

    let mut config = access.kubeconfig(&json!({}));
    let contexts = config["contexts"].as_array_mut().unwrap();
    contexts.push(json!({"name": "half", "context": {"namespace": "x"}}));
    let file = access.write("half", config.to_string());
    let file = [("KUBECONFIG", file.to_str().unwrap())];
    access
        .works_with("another context without a cluster", &file)
        .await;
    config["current-context"] = json!("other");
    access.write("half", config.to_string());
    access
        .fails_with(
            "no such context",
            &file,
            "has no context \"other\". It has: it, half",
        )
        .await;
}

#[tokio::test]
async fn paths_are_relative_to_their_kubeconfig() {
    let access = Access::new("paths").await;
    let decode = |part: &str, key: &str| {
        let data = access.admin[part][key].as_str().unwrap();
        data_encoding::BASE64.decode(data.as_bytes()).unwrap()
    };
    access.write("pki/ca.crt", decode("cluster", "certificate-authority-data"));
    access.write("pki/me.crt", decode("user", "client-certificate-data"));
    access.write("pki/me.key", decode("user", "client-key-data"));
    let changes = json!({
        "cluster": {"certificate-authority-data": null, "certificate-authority": "pki/ca.crt"},
        "user": {
            "client-certificate-data": null, "client-certificate": "pki/me.crt",
            "client-key-data": null, "client-key": "./pki/me.key",
        },
    });
    access.works("relative paths", changes.clone(), &[]).await;
    std::fs::remove_file(access.ns.folder().join("pki/me.key")).unwrap();
    access
        .fails("a missing key", changes, &[], "pki/me.key: No such file")
        .await;
}

#[tokio::test]
async fn a_rust_program_chooses_its_file_and_context() {
    let access = Access::new("config-from").await;
    let mut whole = access.kubeconfig(&json!({"context": {"namespace": "usual"}}));
    let other = json!({"name": "other", "context": {"cluster": "here", "user": "me", "namespace": "chosen"}});
    whole["contexts"].as_array_mut().unwrap().push(other);
    let file = access.write("clusters", whole.to_string());
    for (context, namespace) in [(None, "usual"), (Some("other"), "chosen")] {
        let config = config_from(Some(&file), context).await.unwrap();
        assert_eq!(config.default_namespace, namespace);
    }
    let missing = file.with_file_name("missing");
    for (file, says) in [
        (&file, "has no context \"typo\". It has: it, other"),
        (&missing, "missing: No such file"),
    ] {
        let error = config_from(Some(file), Some("typo"))
            .await
            .unwrap_err()
            .to_string();
        assert!(error.contains(says), "{error}");
    }
}
