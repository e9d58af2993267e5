//! Reads the URL of Redis. The driver parses each address. Lists of addresses, Sentinel and the options are added here.
//!
//! No message repeats a part of the URL that may be a password.

use std::{fmt, fs};

use redis::{
    Client, ClientTlsConfig, ConnectionAddr, IntoConnectionInfo, ProtocolVersion, RedisConnectionInfo,
    TlsCertificates,
};

const FORMS: &str = "The URL must be like redis://HOST:PORT/DATABASE, redis+sentinel://HOST:PORT/NAME, \
                     redis+cluster://HOST:PORT or redis+unix:///PATH";
const ESCAPES: &str = "In a password, write @ / ? # & as %40 %2F %3F %23 %26";

pub(crate) enum Kind {
    Single,
    /// Holds the name of the master.
    Sentinel(String),
    Cluster,
}

#[derive(Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Address {
    Tcp(String, u16),
    Unix(std::path::PathBuf),
}

pub(crate) struct Url {
    pub(crate) kind: Kind,
    pub(crate) addresses: Vec<Address>,
    /// The user, the password and the database.
    pub(super) login: RedisConnectionInfo,
    pub(super) sentinel_login: RedisConnectionInfo,
    pub(super) tls: Option<TlsFiles>,
    /// Warnings about the parts of the URL that have no effect.
    pub(super) warnings: Vec<String>,
}

#[derive(Clone, Default)]
pub(super) struct TlsFiles {
    ca: Option<String>,
    certificate: Option<String>,
    key: Option<String>,
}

impl Url {
    pub(super) fn parse(text: &str) -> Result<Self, String> {
        let (scheme, rest) = text.trim().split_once(':').ok_or(FORMS)?;
        let (rest, fragment) = rest.split_once('#').unwrap_or((rest, ""));
        let (place, options) = rest.split_once('?').unwrap_or((rest, ""));
        let scheme = scheme.to_lowercase().replace("valkey", "redis");
        let mut url = match scheme.split_once('+').unwrap_or((&scheme, "")) {
            ("unix", "") | ("redis", "unix") => Self::new(Kind::Single, [format!("unix:{rest}")])?,
            (scheme @ ("redis" | "rediss"), kind) => {
                let place = place.strip_prefix("//").ok_or(FORMS)?;
                let (authority, path) = place.split_once('/').unwrap_or((place, ""));
                if [path, options, fragment].iter().any(|part| part.contains('@')) {
                    return Err(format!("The URL has an @ after its host. {ESCAPES}"));
                }
                Self::over_tcp(scheme, kind, authority, path)?
            }
            _ => return Err(FORMS.to_owned()),
        };
        url.read_options(options)?;
        if !fragment.is_empty() {
            url.warnings
                .push("the text after # in the URL of Redis has no effect".to_owned());
        }
        for login in [&url.login, &url.sentinel_login] {
            if login.username().is_some() && login.password().is_none() {
                url.warnings
                    .push("a user without a password in the URL of Redis has no effect".to_owned());
            }
        }
        Ok(url)
    }

    fn over_tcp(scheme: &str, kind: &str, authority: &str, path: &str) -> Result<Self, String> {
        let (user, hosts) = authority.rsplit_once('@').unwrap_or(("", authority));
        // Refuse the options that .NET drivers put into the host list. A password that was taken for a host would reach the log.
        if hosts.contains(['=', ';', '&']) {
            return Err(FORMS.to_owned());
        }
        let path = path.trim_matches('/');
        let (kind, database) = match kind {
            "" if hosts.contains(',') => {
                return Err("A list of addresses needs redis+sentinel:// or redis+cluster://".to_owned());
            }
            "" => (Kind::Single, path),
            "cluster" => (Kind::Cluster, path),
            "sentinel" if path.is_empty() => {
                return Err("Add the name of the master: redis+sentinel://HOST:PORT/NAME".to_owned());
            }
            "sentinel" => {
                let (name, database) = match path.split_once('/') {
                    Some((database, name)) if database.parse::<u32>().is_ok() => (name, database),
                    parts => parts.unwrap_or((path, "")),
                };
                (Kind::Sentinel(name.to_owned()), database)
            }
            _ => return Err(FORMS.to_owned()),
        };
        let url = |host: &str| format!("{scheme}://{user}@{}/{database}", host.trim());
        Self::new(kind, hosts.split(',').map(url))
    }

    /// `servers` are URLs for the driver, which differ only in the address.
    fn new(kind: Kind, servers: impl IntoIterator<Item = String>) -> Result<Self, String> {
        let mut url = Self {
            kind,
            addresses: Vec::new(),
            login: RedisConnectionInfo::default(),
            sentinel_login: RedisConnectionInfo::default(),
            tls: None,
            warnings: Vec::new(),
        };
        for server in servers {
            let info = server
                .into_connection_info()
                .map_err(|error| format!("{error}. {FORMS}"))?;
            url.login = info.redis_settings().clone();
            url.addresses.push(match info.addr().clone() {
                ConnectionAddr::Tcp(host, port) => Address::Tcp(host, port),
                ConnectionAddr::TcpTls { host, port, .. } => {
                    url.tls = Some(TlsFiles::default());
                    Address::Tcp(host, port)
                }
                ConnectionAddr::Unix(path) => Address::Unix(path),
                _ => return Err(FORMS.to_owned()),
            });
        }
        Ok(url)
    }

    /// Refuses an option that asks for another database, prefix or transport. Drivers differ in which of them they obey, so the same
    /// URL could name two places for the locks.
    fn read_options(&mut self, options: &str) -> Result<(), String> {
        let is_socket = matches!(self.addresses[..], [Address::Unix(_)]);
        let is_sentinel = matches!(self.kind, Kind::Sentinel(_));
        let mut follows_password = false;
        // Keep a + instead of decoding it as a space, because a + is common in passwords and a space is not.
        let options = options.replace('+', "%2B");
        for (name, value) in form_urlencoded::parse(options.as_bytes()) {
            let refuse = |advice: &str| Err(format!("The option {name} is not supported here. {advice}"));
            let is_off = matches!(&*value.to_lowercase(), "false" | "0" | "no" | "off");
            // Normalize the name, because drivers differ in case and separators.
            let option = name.to_lowercase().replace(['_', '-'], "");
            match (&*option, &mut self.tls) {
                // The driver has read these.
                _ if is_socket && matches!(&*name, "db" | "user" | "pass") => {}
                ("db" | "database", _) if value.parse() == Ok(self.login.db()) => {}
                ("db" | "database" | "username" | "password", _) if is_socket => {
                    return refuse("Write redis+unix:///PATH?db=DATABASE&user=USER&pass=PASSWORD");
                }
                ("db" | "database", _) => {
                    return refuse(&format!(
                        "End the path with the number, as in redis://HOST/{}",
                        value.parse().unwrap_or(1_u32)
                    ));
                }
                ("user" | "username" | "pass" | "password", _) => {
                    return refuse("Write redis://USER:PASSWORD@HOST");
                }
                ("prefix" | "keyprefix", _) => {
                    return refuse(
                        "Remove it. To change the prefix of the locks, use --name-prefix (`with_key_prefix` in Rust)",
                    );
                }
                ("ssl" | "tls", tls) if is_off == tls.is_none() => {}
                ("sslcacerts", Some(tls)) => tls.ca = Some(value.into_owned()),
                ("sslcertfile", Some(tls)) => tls.certificate = Some(value.into_owned()),
                ("sslkeyfile", Some(tls)) => tls.key = Some(value.into_owned()),
                ("sslcertreqs", Some(_)) if value.to_lowercase().ends_with("required") => {}
                ("ssl" | "tls" | "sslcacerts" | "sslcertfile" | "sslkeyfile", _) => {
                    return refuse("Write rediss:// for TLS, and redis:// for plain text");
                }
                ("sentinelusername", _) if is_sentinel => {
                    self.sentinel_login = self.sentinel_login.clone().set_username(value);
                }
                ("sentinelpassword", _) if is_sentinel => {
                    self.sentinel_login = self.sentinel_login.clone().set_password(value);
                }
                ("sentinelusername" | "sentinelpassword" | "sentinelmasterid" | "mastername", _) => {
                    return refuse("For Sentinel, write redis+sentinel://HOST:PORT/NAME");
                }
                _ if follows_password => self.warnings.push(format!(
                    "an option after the password in the URL of Redis has no effect. {ESCAPES}"
                )),
                _ => self
                    .warnings
                    .push(format!("the option {name:?} in the URL of Redis has no effect")),
            }
            follows_password |= option.contains("pass");
        }
        Ok(())
    }
}

impl Address {
    /// This blocks while it reads the files for TLS. They are read for each connection, because certificates get renewed.
    pub(super) fn client(
        &self,
        login: RedisConnectionInfo,
        tls: Option<&TlsFiles>,
    ) -> Result<Client, String> {
        let address = match self.clone() {
            Self::Tcp(host, port) if tls.is_some() => {
                preload_system_certificates();
                tls_address(host, port)
            }
            Self::Tcp(host, port) => ConnectionAddr::Tcp(host, port),
            Self::Unix(path) => ConnectionAddr::Unix(path),
        };
        let certificates = tls.map(TlsFiles::read).transpose()?;
        let client = address.into_connection_info().and_then(|info| {
            // With version 3 of the protocol, one connection can carry both replies and published messages.
            let info = info.set_redis_settings(login.set_protocol(ProtocolVersion::RESP3));
            match certificates {
                Some(certificates) => Client::build_with_tls(info, certificates),
                None => Client::open(info),
            }
        });
        client.map_err(|error| error.to_string())
    }
}

fn tls_address(host: String, port: u16) -> ConnectionAddr {
    ConnectionAddr::TcpTls {
        host,
        port,
        insecure: false,
        tls_params: None,
    }
}

/// Makes the driver load and cache the system's certificates now. Otherwise it reads hundreds of files for its first TLS connection, even
/// with a private CA. On a busy disk, that would block the thread that renews all locks, and use up the connection timeout.
fn preload_system_certificates() {
    // The driver has no function for this, so connect to an empty host name. The driver reads the certificates, and then rejects the name
    // without opening a socket. If it cannot read them, the real connection reports that.
    let _ = Client::open(tls_address(String::new(), 0)).and_then(|client| client.get_connection());
}

impl fmt::Display for Address {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Tcp(host, port) => write!(f, "{host}:{port}"),
            Self::Unix(path) => path.display().fmt(f),
        }
    }
}

impl TlsFiles {
    fn read(&self) -> Result<TlsCertificates, String> {
        let client_tls = match (&self.certificate, &self.key) {
            (Some(certificate), key) => Some(ClientTlsConfig {
                client_cert: read_pem("ssl_certfile", certificate, "CERTIFICATE")?,
                client_key: read_pem("ssl_keyfile", key.as_ref().unwrap_or(certificate), "PRIVATE KEY")?,
            }),
            (None, Some(_)) => return Err("ssl_keyfile needs ssl_certfile".to_owned()),
            (None, None) => None,
        };
        let ca = self
            .ca
            .as_ref()
            .map(|file| read_pem("ssl_ca_certs", file, "CERTIFICATE"));
        Ok(TlsCertificates {
            client_tls,
            root_cert: ca.transpose()?,
        })
    }
}

fn read_pem(option: &str, file: &str, label: &str) -> Result<Vec<u8>, String> {
    let bytes = fs::read(file).map_err(|error| format!("{option}: cannot read {file:?}: {error}"))?;
    let (text, ..) = encoding_rs::UTF_8.decode(&bytes);
    if !text.contains(&format!("{label}-----")) {
        return Err(format!("{option}: {file:?} has no {label} in PEM format"));
    }
    Ok(text.into_owned().into())
}
