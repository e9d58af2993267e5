//! A private CA, and a certificate for servers and clients on 127.0.0.1.

use rcgen::{BasicConstraints, CertificateParams, DnType, IsCa, Issuer, KeyPair};

/// A folder with `ca.pem`, `cert.pem`, `key.pem` and `cert-and-key.pem`. The subject of the certificate is `CN=shop`.
pub(crate) fn certificates() -> tempfile::TempDir {
    let folder = tempfile::tempdir().unwrap();
    let write = |name: &str, pem: &str| std::fs::write(folder.path().join(name), pem).unwrap();
    let (mut ca, ca_key) = (CertificateParams::default(), KeyPair::generate().unwrap());
    ca.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
    write("ca.pem", &ca.self_signed(&ca_key).unwrap().pem());
    let key = KeyPair::generate().unwrap();
    let mut leaf = CertificateParams::new(["127.0.0.1".to_owned()]).unwrap();
    leaf.distinguished_name.push(DnType::CommonName, "shop");
    let certificate = leaf.signed_by(&key, &Issuer::new(ca, ca_key)).unwrap().pem();
    write("cert.pem", &certificate);
    write("key.pem", &key.serialize_pem());
    write("cert-and-key.pem", &(certificate + &key.serialize_pem()));
    folder
}
