//! Certificates that Go accepts, and rustls does not.

use data_encoding::BASE64;
use rcgen::{KeyPair, PublicKeyData, SigningKey};
use serde_json::json;

use crate::cluster::Access;

impl Access {
    pub(super) fn pki(&self, file: &str) -> std::path::PathBuf {
        let folder = self
            .plane
            .folder()
            .expect("this test needs the keys of the control plane");
        folder.join("pki").join(file)
    }
}

/// An element of DER.
fn der(tag: u8, parts: &[&[u8]]) -> Vec<u8> {
    let content = parts.concat();
    let head = match u16::try_from(content.len()).unwrap().to_be_bytes() {
        [0, low @ ..128] => vec![tag, low],
        [0, low] => vec![tag, 0x81, low],
        [high, low] => vec![tag, 0x82, high, low],
    };
    [head, content].concat()
}

/// A certificate of X.509 version 1, as OpenSSL 3.0 writes it. Neither rcgen nor newer versions of `openssl x509` can.
fn version_1(user: &str, key: &KeyPair, ca: &KeyPair) -> String {
    let sequence = |parts: &[&[u8]]| der(0x30, parts);
    let common_name = |name: &str| {
        sequence(&[&der(
            0x31,
            &[&sequence(&[
                b"\x06\x03\x55\x04\x03",
                &der(0x0c, &[name.as_bytes()]),
            ])],
        )])
    };
    let ecdsa_with_sha256 = sequence(&[b"\x06\x08\x2a\x86\x48\xce\x3d\x04\x03\x02"]);
    let serial = der(0x02, &[&[1]]);
    let validity = sequence(&[&der(0x17, &[b"200101000000Z"]), &der(0x18, &[b"29990101000000Z"])]);
    let issuer = common_name("leasewarden-controlplane");
    let signed = sequence(&[
        &serial,
        &ecdsa_with_sha256,
        &issuer,
        &validity,
        &common_name(user),
        &key.subject_public_key_info(),
    ]);
    let signature = der(0x03, &[&[0], &ca.sign(&signed).unwrap()]);
    let certificate = BASE64.encode(&sequence(&[&signed, &ecdsa_with_sha256, &signature]));
    format!("-----BEGIN CERTIFICATE-----\n{certificate}\n-----END CERTIFICATE-----\n")
}

#[tokio::test]
async fn a_client_certificate_of_version_1_works_as_with_kubectl() {
    let access = Access::new("x509-v1").await;
    access
        .ns
        .user("jane", &["get", "list", "watch", "create", "update"])
        .await;
    let ca = KeyPair::from_pem(&std::fs::read_to_string(access.pki("ca.key")).unwrap()).unwrap();
    let key = KeyPair::generate().unwrap();
    let [certificate, key] =
        [version_1("jane", &key, &ca), key.serialize_pem()].map(|pem| BASE64.encode(pem.as_bytes()));
    let user = json!({"user": {"client-certificate-data": certificate, "client-key-data": key}});
    access.works("version 1", user, &[]).await;
    for (key, advice) in [
        (json!(key), "belongs to another certificate"),
        (json!(null), "has no client-key"),
    ] {
        access
            .fails(advice, json!({"user": {"client-key-data": key}}), &[], advice)
            .await;
    }
}

#[tokio::test]
async fn the_certificate_of_the_server_in_place_of_its_ca_is_explained() {
    let access = Access::new("own-certificate").await;
    let cluster =
        json!({"certificate-authority-data": null, "certificate-authority": access.pki("apiserver.crt")});
    access.write(
        ".kube/config",
        access.kubeconfig(&json!({"cluster": cluster})).to_string(),
    );
    let (kubectl, ours) = access.both(&[]).await;
    kubectl.unwrap();
    let said = ours.unwrap_err();
    assert!(
        said.contains("must have the CA that signed the server's certificate"),
        "{said}"
    );
}
