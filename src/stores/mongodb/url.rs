//! Reads a URL that may be written for the driver of another language.
//!
//! The Rust driver refuses options that it does not know. Before 3.11, its errors can also quote passwords. So this module first removes
//! the options that cannot matter for locks, and its errors quote only text that is known to contain no secret.

use mongodb::{error::ErrorKind, options::ConnectionString};

/// Options that have no effect on locks, in lower case.
const IGNORED: &[&str] = &[
    // Locks always use the primary and a majority.
    "journal",
    "maxstalenessseconds",
    "readconcernlevel",
    "readpreference",
    "readpreferencetags",
    "safe",
    "w",
    // Each call has a fixed time limit.
    "serverselectiontimeoutms",
    "serverselectiontryonce",
    "sockettimeoutms",
    "timeoutms",
    "waitqueuetimeoutms",
    "wtimeout",
    "wtimeoutms",
    // These tune other drivers.
    "maxlifetimems",
    "minheartbeatfrequencyms",
    "socketcheckintervalms",
    "streamtype",
    "uuidrepresentation",
    "waitqueuemultiple",
    "waitqueuesize",
];

const BAD_PASSWORD: &str = "the URL is invalid. In the user and the password, write each of the characters :/?#[]@% as % and its code, for \
                            example %3F for ?";
const BAD_ADDRESS: &str = "the scheme, a host, a port or the database in the URL is invalid. Write \
                           mongodb://USER:PASSWORD@HOST:PORT,HOST:PORT/DATABASE, or mongodb+srv:// with one host and no port";

/// Returns the URL, and the names of its options that have no effect.
pub(super) fn parse(url: &str) -> Result<(ConnectionString, Vec<&str>), String> {
    let (address, query) = url.split_once('?').unwrap_or((url, ""));
    // The driver would panic at a % that is followed by half a character.
    let (credentials, _) = address.rsplit_once('@').unwrap_or_default();
    if credentials
        .split('%')
        .skip(1)
        .any(|code| !code.is_char_boundary(2))
    {
        return Err(BAD_PASSWORD.to_owned());
    }
    let (mut options, mut ignored) = (Vec::new(), Vec::new());
    for option in split(query) {
        let (name, value) = option.split_once('=').unwrap_or((option, ""));
        match (name.to_lowercase().as_str(), value.to_lowercase().as_str()) {
            // These ask for what locks do anyway.
            ("", "")
            | ("w" | "readconcernlevel", "majority")
            | ("readpreference", "primary")
            | ("tlsallowinvalidhostnames" | "sslinvalidhostnameallowed", "false") => {}
            // The option lists alternatives, so keep only zlib.
            ("compressors", list) if list.contains("zlib") => options.push(format!("{name}=zlib")),
            ("compressors", _) => ignored.push(name),
            (known, _) if IGNORED.contains(&known) => ignored.push(name),
            // Amazon DocumentDB's URLs use the option name of an old Python driver.
            ("ssl_ca_certs", _) => options.push(format!("tlsCAFile={value}")),
            (_, boolean @ ("true" | "false")) => options.push(format!("{name}={boolean}")),
            _ => options.push(option.to_owned()),
        }
    }
    let problem = match parse_with(address, &options) {
        Ok(url) => return Ok((url, ignored)),
        Err(problem) => problem,
    };
    // After a ? in the password, the rest of the password looks like options, with an @. Azure's `appName` has a legitimate @.
    if split(query).any(|option| option.contains('@') && !option.starts_with("appName=")) {
        return Err(format!("{BAD_PASSWORD}. In an option, write @ as %40"));
    }
    Err(explain(address, &options, &problem))
}

/// The drivers for Java and C# also separate options with a semicolon.
fn split(query: &str) -> impl Iterator<Item = &str> {
    let has_semicolons = query.split_terminator(';').all(|option| option.contains('='));
    query.split(move |character| character == '&' || (character == ';' && has_semicolons))
}

fn parse_with(address: &str, options: &[String]) -> Result<ConnectionString, String> {
    ConnectionString::parse(format!("{address}?{}", options.join("&"))).map_err(|error| match *error.kind {
        ErrorKind::InvalidArgument { message, .. } => message,
        other => other.to_string(),
    })
}

/// Finds the part of the URL that causes the driver's `problem`.
fn explain(address: &str, options: &[String], problem: &str) -> String {
    let causes_it =
        |count: &usize| parse_with(address, &options[..*count]).is_err_and(|found| found == problem);
    let count = (0..=options.len()).find(causes_it).unwrap_or_default();
    let Some(option) = options[..count].last() else {
        let is_password = problem.starts_with("username") || problem.starts_with("password");
        return if is_password { BAD_PASSWORD } else { BAD_ADDRESS }.to_owned();
    };
    let name = option.split(['=', ':']).next().unwrap_or_default();
    let problem = if !option.contains('=') {
        "write it as NAME=VALUE"
    } else if name.eq_ignore_ascii_case("authMechanismProperties") {
        // Do not quote the driver's message, because the value of this option can be a secret.
        "write it as NAME:VALUE,NAME:VALUE, with the properties of your authMechanism"
    } else if problem.contains("feature") {
        "Leasewarden does not support this setting"
    } else {
        problem
    };
    format!("the option {name} in the URL does not work: {problem}")
}
