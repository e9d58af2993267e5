//! Each refusal of a server's certificate says what to do, and `doctor` does not blame the address.

use leasewarden_harness::{leasewarden, output};
use rcgen::{BasicConstraints, CertificateParams, IsCa, KeyPair, date_time_ymd};
use serde_json::json;
use tempfile::NamedTempFile;

use crate::{Mongo, Redis};

const PLAIN_OPENSSL: &str = "-addext basicConstraints=CA:FALSE";

/// A file with a self-signed certificate for 127.0.0.1 and its key.
fn self_signed(change: fn(&mut CertificateParams)) -> NamedTempFile {
    let mut certificate = CertificateParams::new(["127.0.0.1".to_owned()]).unwrap();
    change(&mut certificate);
    let (key, file) = (KeyPair::generate().unwrap(), NamedTempFile::new().unwrap());
    std::fs::write(
        &file,
        certificate.self_signed(&key).unwrap().pem() + &key.serialize_pem(),
    )
    .unwrap();
    file
}

fn as_from_plain_openssl(certificate: &mut CertificateParams) {
    certificate.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
    certificate.subject_alt_names.clear();
}

async fn doctor_says(option: &str, code: i32, advice: &str) {
    let report = output(&mut leasewarden(&["doctor", "--ttl=1h", option])).await;
    let blames_the_address = ["--store", "kubectl"]
        .iter()
        .any(|word| report.stdout.contains(word));
    assert!(!blames_the_address, "{report}");
    report.assert(code, advice);
}

mod redis {
    use super::*;

    #[tokio::test]
    async fn for_redis_and_an_api_server() {
        let cases: [(fn(&mut CertificateParams), _, _); 4] = [
            (as_from_plain_openssl, 1, PLAIN_OPENSSL),
            (|it| it.subject_alt_names.clear(), 1, "add this name"),
            (|it| it.not_after = date_time_ymd(2000, 1, 1), 1, "Renew"),
            // This certificate follows the first advice.
            (|it| it.is_ca = IsCa::ExplicitNoCa, 0, "accepts writes"),
        ];
        for (change, code, advice) in cases {
            let file = self_signed(change);
            let pem = file.path().display().to_string();
            let server = Redis::start(&format!(
                "tls-cert-file {pem}\ntls-key-file {pem}\ntls-auth-clients no"
            ))
            .await;
            let address = format!("127.0.0.1:{}", server.port);
            doctor_says(
                &format!("--store=rediss://{address}?ssl_ca_certs={pem}"),
                code,
                advice,
            )
            .await;
            if code != 0 {
                // The handshake fails, so any server with TLS can stand for an API server.
                let cluster = json!({"server": format!("https://{address}"), "certificate-authority": pem});
                let config = json!({
                    "clusters": [{"name": "a", "cluster": cluster}],
                    "contexts": [{"name": "a", "context": {"cluster": "a"}}],
                    "current-context": "a",
                });
                let kubeconfig = NamedTempFile::new().unwrap();
                std::fs::write(&kubeconfig, config.to_string()).unwrap();
                doctor_says(
                    &format!("--kubeconfig={}", kubeconfig.path().display()),
                    code,
                    advice,
                )
                .await;
            }
        }
    }
}

mod long {
    use super::*;

    mod mongodb {
        use super::*;

        #[tokio::test]
        async fn for_mongodb() {
            let file = self_signed(as_from_plain_openssl);
            let pem = file.path().display();
            let [ca, certificate] =
                ["tlsCAFile", "tlsCertificateKeyFile"].map(|option| format!("--{option}={pem}"));
            let mongo = Mongo::start_with(&["--tlsMode=requireTLS", &ca, &certificate]).await;
            doctor_says(
                &format!("--store={}?tlsCAFile={pem}", mongo.url),
                1,
                PLAIN_OPENSSL,
            )
            .await;
        }
    }
}
