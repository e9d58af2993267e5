//! Explains an error of Redis, and decides whether it is transient.

use redis::{ErrorKind, RedisError};

use super::{pool::TIMEOUT, url::Address};
use crate::{
    lock::{LockError, chain},
    support::certificate,
};

/// Substrings of the errors that only a person can fix, each with its advice. Most of these errors have only the generic code `ERR`.
const LASTING: [(&str, &str); 8] = [
    ("no permissions to access", GRANT),
    ("no permissions to run", GRANT),
    ("user executing the script can't", GRANT),
    (
        "refused to switch database",
        "Check the number of the database in the URL",
    ),
    (
        "cluster support disabled",
        "This server is in no cluster. Write redis://",
    ),
    (
        "unknown command 'SENTINEL'",
        "This server is no Sentinel. Check the port, which is usually 26379",
    ),
    (
        "unknown command 'EVAL'",
        "If this server is a Sentinel, write redis+sentinel://HOST:PORT/NAME",
    ),
    ("unknown command", "Locks need this command, and Redis 6 or later"),
];
const GRANT: &str = "Grant this right with ACL SETUSER";

/// A part of the error for a key that the user's ACL does not cover.
pub(super) const FORBIDDEN_KEY: &str = "permissions to access";
/// A part of the error with which a replica refuses a write.
pub(super) const READ_ONLY: &str = "read only replica";

/// Substrings of the errors with which a server refuses all writes, each with its advice. These may end by themselves.
const REFUSED_WRITES: [(&str, &str); 4] = [
    (
        "MISCONF",
        "It cannot save its data, so check the space and the permissions of its folder",
    ),
    ("NOREPLICAS", "Start its replicas, or lower min-replicas-to-write"),
    ("'maxmemory'", "Raise maxmemory"),
    (
        READ_ONLY,
        "Unless a failover is under way, name the master in the URL, or use redis+sentinel://",
    ),
];

/// Possibly transient errors become [`LockError::Unknown`], because a standby gives up after a TTL of [`LockError::ActionRequired`].
pub(super) fn explain(address: &Address, error: &RedisError) -> LockError {
    let text = chain(error).replace('`', "'");
    // Cut off the arguments that Redis quotes for an unknown command, because those of HELLO include the password.
    let text = before(&text, ", with args");
    if let Some((_, advice)) = REFUSED_WRITES.iter().find(|(part, _)| text.contains(part)) {
        // Cut off the place in the script, which is of no use to the reader.
        let text = before(text, " script: ");
        return LockError::Unknown(format!("Redis at {address} refuses writes: {text}. {advice}"));
    }
    let advice = match (error.kind(), error.code()) {
        (_, Some("NOAUTH" | "WRONGPASS")) => Some(
            "Check USER:PASSWORD@ in the URL, or for a Sentinel the options sentinel_username and sentinel_password",
        ),
        (_, Some("NOPERM")) => Some(GRANT),
        (_, Some("MOVED")) => Some("This server is in a cluster. Write redis+cluster://"),
        (_, Some("CROSSSLOT")) => Some("In a cluster, the name of a stream must not contain }"),
        (_, Some("WRONGTYPE")) => Some("Another program uses this key. Choose another prefix"),
        (ErrorKind::RESP3NotSupported, _) | (_, Some("NOPROTO")) => {
            Some("Locks need Redis 6 or later, with RESP3")
        }
        (ErrorKind::InvalidClientConfig, _) => Some("Check the URL, and the files that it names"),
        // This error is transient: while a long script runs, the server refuses SELECT too.
        _ if text.contains("is busy") => None,
        _ => LASTING
            .iter()
            .find_map(|(part, advice)| text.contains(part).then_some(*advice)),
    };
    match advice {
        Some(advice) => LockError::ActionRequired(format!("cannot use Redis at {address}: {text}. {advice}")),
        None if error.is_timeout() => {
            LockError::Unknown(format!("Redis at {address} did not answer within {TIMEOUT:?}"))
        }
        None => LockError::Unknown(format!("no usable answer from Redis at {address}: {text}")),
    }
}

/// Like [`explain`], with TLS advice for a new connection. If the TLS settings differ, a server often just disconnects or stays silent.
pub(super) fn explain_handshake(address: &Address, error: &RedisError, uses_tls: bool) -> LockError {
    let explained = explain(address, error);
    if !error.is_io_error() || error.is_connection_refusal() {
        return explained;
    }
    let text = explained.to_string();
    if let Some(advice) = certificate::advice(&text, "the option ssl_ca_certs") {
        return LockError::Unknown(format!("{text}. {advice}"));
    }
    let is_closed = error.is_connection_dropped() || text.contains("fatal alert");
    let advice = match uses_tls {
        true if is_closed => {
            "If it wants a client certificate, check the options ssl_certfile and ssl_keyfile"
        }
        true if error.is_timeout() => "If it does not use TLS, write redis://",
        false if is_closed => "If it uses TLS, write rediss://",
        _ => return explained,
    };
    LockError::Unknown(format!("{text}. {advice}"))
}

/// Returns `text` up to `marker`, without a final period.
fn before<'a>(text: &'a str, marker: &str) -> &'a str {
    let start = text.split_once(marker).map_or(text, |(start, _)| start);
    start.trim_end_matches('.')
}
