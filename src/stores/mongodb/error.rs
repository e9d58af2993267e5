//! Says why a call has failed, and whether waiting can help.

use mongodb::{
    ServerInfo, ServerType,
    error::{Error, ErrorKind, WriteFailure},
    event::sdam::TopologyDescription,
};

use super::record::RIGHTS;
use crate::{LockError, support::certificate};

pub(crate) const DUPLICATE_KEY: i32 = 11000;
pub(crate) const UNAUTHORIZED: i32 = 13;
pub(crate) const MAX_TIME_EXPIRED: i32 = 50;

/// The code with which the server has refused a command.
pub(crate) fn code(error: &Error) -> Option<i32> {
    match &*error.kind {
        ErrorKind::Command(error) => Some(error.code),
        _ => None,
    }
}

pub(super) fn is_unauthorized(error: &Error) -> bool {
    // Shared clusters of Atlas use another code.
    matches!(&*error.kind, ErrorKind::Command(refusal)
        if refusal.code == UNAUTHORIZED || refusal.message.contains("not allowed to do action"))
}

/// Converts a driver error. The default is `Unknown`, because after a timeout or during a failover a write may have been applied.
pub(super) fn explain(error: &Error) -> LockError {
    // Print only the kind, because the text of the whole error includes the server's reply as a list of bytes.
    match &*error.kind {
        ErrorKind::Authentication { message, .. } => refused_login(message),
        // The login of another request was refused. The driver keeps only the text of that error.
        ErrorKind::ConnectionPoolCleared { message, .. } if message.contains("Authentication failed") => {
            refused_login("Authentication failed")
        }
        ErrorKind::Command(refusal) if is_unauthorized(error) => {
            LockError::ActionRequired(missing_right(&refusal.message))
        }
        ErrorKind::Write(WriteFailure::WriteConcernError(failure)) => LockError::Unknown(format!(
            "no majority of the MongoDB replica set has confirmed the write: {}",
            failure.message
        )),
        kind @ (ErrorKind::IncompatibleServer { .. }
        | ErrorKind::InvalidArgument { .. }
        | ErrorKind::InvalidTlsConfig { .. }) => {
            LockError::ActionRequired(format!("cannot use MongoDB: {kind}"))
        }
        kind => LockError::Unknown(format!("no usable answer from MongoDB: {kind}")),
    }
}

fn refused_login(message: &str) -> LockError {
    LockError::ActionRequired(format!(
        "MongoDB refuses the login ({message}). Check the user, and the password or the certificate. If the user belongs to another \
         database, name that in the URL, for example with authSource=admin"
    ))
}

/// Lists the rights that locks need. The server does not name the missing one, but quotes the command, which begins with the collection.
fn missing_right(message: &str) -> String {
    let (refusal, command) = message.split_once(" to execute command").unwrap_or((message, ""));
    match RIGHTS
        .iter()
        .find(|(collection, _)| command.split('"').nth(1) == Some(collection))
    {
        Some((collection, actions)) => format!(
            "the MongoDB user is {refusal}. Locks need the rights {} on the collection {collection}",
            actions.join(", ")
        ),
        None => format!("MongoDB refuses access: {refusal}. Name a user with the role readWrite in the URL"),
    }
}

/// Why the driver has no server to write to. `None` if it has one.
pub(super) fn without_primary(topology: &TopologyDescription) -> Option<LockError> {
    if topology.has_writable_server() {
        return None;
    }
    let servers: Vec<_> = topology.servers().into_values().collect();
    // After a refused login, the driver does not use the server until it has checked it again. That must not look like an outage, or a
    // standby would never give up.
    for error in servers.iter().filter_map(ServerInfo::error) {
        if let ErrorKind::Authentication { message, .. } = &*error.kind {
            return Some(refused_login(message));
        }
    }
    let has = |role| servers.iter().any(|server| server.server_type() == role);
    let mut states: Vec<_> = servers.iter().map(describe).collect();
    states.sort();
    let list = states.join("; ");
    Some(if servers.is_empty() {
        LockError::Unknown("no MongoDB server in the URL belongs to the replica set. Check the hosts, and the option replicaSet".to_owned())
    } else if has(ServerType::RsSecondary) || has(ServerType::RsArbiter) {
        LockError::Unknown(format!(
            "found no primary in the MongoDB replica set. It needs a majority of its members to elect one ({list})"
        ))
    } else {
        let advice = certificate::advice(&list, "the option tlsCAFile").or_else(|| tls_advice(&list));
        let advice = advice.map_or_default(|advice| format!(". {advice}"));
        LockError::Unknown(format!("cannot connect to MongoDB: {list}{advice}"))
    })
}

pub(crate) fn describe(server: &ServerInfo<'_>) -> String {
    let address = server.address();
    match (server.error(), server.server_type()) {
        (Some(error), _) => format!("{address}: {}", error.kind),
        (None, ServerType::Unknown) => format!("{address} does not answer"),
        (None, ServerType::RsSecondary) => format!("{address} is a secondary"),
        (None, ServerType::RsArbiter) => format!("{address} is an arbiter"),
        (None, _) => format!("{address} is not ready as a member of a replica set"),
    }
}

/// A server that disagrees about TLS often just closes the connection.
fn tls_advice(problems: &str) -> Option<String> {
    let closed = [
        "end of file",
        "eof",
        "close_notify",
        "reset by peer",
        "Broken pipe",
        "fatal alert",
    ];
    closed.iter().any(|text| problems.contains(text)).then(|| {
        "Check whether the server needs TLS (the option tls) and a client certificate (tlsCertificateKeyFile)".to_owned()
    })
}
