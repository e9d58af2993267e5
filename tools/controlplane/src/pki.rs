//! Creates the keys and certificates of one control plane. One certificate authority signs those of the server and of all
//! clients. The certificate says who the client is: the common name is the user, and the organization is the group.

use std::path::{Path, PathBuf};

use rcgen::{
    BasicConstraints, CertificateParams, DistinguishedName, DnType, ExtendedKeyUsagePurpose, IsCa, Issuer,
    KeyPair, KeyUsagePurpose,
};

/// Why a key or a certificate could not be created or read.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// It could not be created.
    #[error("cannot create a certificate")]
    Certificate(#[from] rcgen::Error),
    /// A file could not be read or written.
    #[error("cannot access {}", file.display())]
    File {
        /// The file.
        file: PathBuf,
        /// The error of the file system.
        #[source]
        source: std::io::Error,
    },
}

/// A certificate and its key, both in PEM.
pub(crate) struct Identity {
    pub(crate) certificate: String,
    pub(crate) key: String,
}

/// The certificate authority.
pub(crate) struct Authority {
    issuer: Issuer<'static, KeyPair>,
}

/// The authority's files in the control plane's folder.
pub(crate) const AUTHORITY_CERTIFICATE: &str = "pki/ca.crt";
const AUTHORITY_KEY: &str = "pki/ca.key";

impl Authority {
    /// Creates an authority, and writes its key and certificate to `folder`.
    pub(crate) fn create(folder: &Path) -> Result<Self, Error> {
        let key = new_key()?;
        let parameters = authority_parameters();
        write(
            &folder.join(AUTHORITY_CERTIFICATE),
            &parameters.self_signed(&key)?.pem(),
        )?;
        write(&folder.join(AUTHORITY_KEY), &key.serialize_pem())?;
        Ok(Self {
            issuer: Issuer::new(parameters, key),
        })
    }

    /// Reads the authority in `folder`. `None` if there is none, as for an existing cluster.
    pub(crate) fn open(folder: &Path) -> Result<Option<Self>, Error> {
        let file = folder.join(AUTHORITY_KEY);
        match std::fs::read_to_string(&file) {
            // All our authorities differ only in the key, so there is no need to parse the certificate.
            Ok(key) => Ok(Some(Self {
                issuer: Issuer::new(authority_parameters(), KeyPair::from_pem(&key)?),
            })),
            Err(source) if source.kind() == std::io::ErrorKind::NotFound => Ok(None),
            Err(source) => Err(Error::File { file, source }),
        }
    }

    /// Creates a client's certificate.
    pub(crate) fn client(&self, user: &str, group: Option<&str>) -> Result<Identity, Error> {
        let mut name = DistinguishedName::new();
        name.push(DnType::CommonName, user);
        if let Some(group) = group {
            name.push(DnType::OrganizationName, group);
        }
        let mut parameters = CertificateParams::default();
        parameters.distinguished_name = name;
        parameters.extended_key_usages = vec![ExtendedKeyUsagePurpose::ClientAuth];
        self.sign(parameters)
    }

    /// Creates the API server's certificate, for all names that clients on this machine and in Pods use.
    pub(crate) fn server(&self) -> Result<Identity, Error> {
        let names = [
            "127.0.0.1",
            "localhost",
            "10.0.0.1",
            "kubernetes",
            "kubernetes.default",
            "kubernetes.default.svc",
            "kubernetes.default.svc.cluster.local",
        ];
        let mut parameters = CertificateParams::new(names.map(str::to_owned))?;
        parameters.distinguished_name = DistinguishedName::new();
        parameters
            .distinguished_name
            .push(DnType::CommonName, "kube-apiserver");
        parameters.extended_key_usages = vec![ExtendedKeyUsagePurpose::ServerAuth];
        self.sign(parameters)
    }

    fn sign(&self, mut parameters: CertificateParams) -> Result<Identity, Error> {
        parameters.key_usages = vec![KeyUsagePurpose::DigitalSignature];
        parameters.use_authority_key_identifier_extension = true;
        let key = new_key()?;
        let certificate = parameters.signed_by(&key, &self.issuer)?.pem();
        Ok(Identity {
            certificate,
            key: key.serialize_pem(),
        })
    }
}

/// Each connection checks signatures, and Go takes several times as long with P-384, the default of rcgen.
fn new_key() -> Result<KeyPair, rcgen::Error> {
    KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256)
}

fn authority_parameters() -> CertificateParams {
    let mut parameters = CertificateParams::default();
    parameters.distinguished_name = DistinguishedName::new();
    parameters
        .distinguished_name
        .push(DnType::CommonName, "leasewarden-controlplane");
    parameters.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
    parameters.key_usages = vec![KeyUsagePurpose::DigitalSignature, KeyUsagePurpose::KeyCertSign];
    parameters
}

/// Writes a certificate and its key to `pki/NAME.crt` and `pki/NAME.key`.
pub(crate) fn write_identity(folder: &Path, name: &str, identity: &Identity) -> Result<(), Error> {
    write(&folder.join(format!("pki/{name}.crt")), &identity.certificate)?;
    write(&folder.join(format!("pki/{name}.key")), &identity.key)
}

/// Writes the keys that sign the tokens of service accounts, to `pki/sa.key` and `pki/sa.pub`.
pub(crate) fn write_service_account_key(folder: &Path) -> Result<(), Error> {
    let key = new_key()?;
    write(&folder.join("pki/sa.key"), &key.serialize_pem())?;
    write(&folder.join("pki/sa.pub"), &key.public_key_pem())
}

fn write(file: &Path, content: &str) -> Result<(), Error> {
    let error = |source| Error::File {
        file: file.to_owned(),
        source,
    };
    if let Some(folder) = file.parent() {
        std::fs::create_dir_all(folder).map_err(error)?;
    }
    std::fs::write(file, content).map_err(error)
}
