//! Sends a request on an open connection. A script is sent as its hash, or in full if the server does not accept the hash.
//!
//! We avoid the driver's `Script`, because it needs `SCRIPT LOAD`, which would be one more permission in users' ACLs.

use std::sync::{
    OnceLock,
    atomic::{AtomicBool, Ordering::Relaxed},
};

use data_encoding::HEXLOWER;
use redis::{Cmd, FromRedisValue, RedisResult, Value, aio::MultiplexedConnection};
use sha1::{Digest, Sha1};

pub(crate) struct Script {
    source: &'static str,
    hash: OnceLock<String>,
}

impl Script {
    pub(crate) const fn new(source: &'static str) -> Self {
        Self {
            source,
            hash: OnceLock::new(),
        }
    }
}

#[derive(Clone, Copy)]
pub(crate) enum Request<'a> {
    Command(&'a Cmd),
    /// A script and its parameters: the number of keys, the keys and the arguments.
    Script(&'a Script, &'a [Vec<u8>]),
}

pub(super) struct Connection {
    driver: MultiplexedConnection,
    /// Set once the server has refused `EVALSHA`. We then stop trying, because each refusal costs a round trip and shows in `ACL LOG`.
    refuses_hashes: AtomicBool,
}

impl Connection {
    pub(super) fn new(driver: MultiplexedConnection) -> Self {
        Self {
            driver,
            refuses_hashes: AtomicBool::new(false),
        }
    }

    /// If `asking` is set, sends `ASKING` first, so that a cluster node serves a slot that it is still importing.
    pub(super) async fn send<T: FromRedisValue>(&self, request: Request<'_>, asking: bool) -> RedisResult<T> {
        let (Script { source, hash }, arguments) = match request {
            Request::Command(command) => return self.query(command, asking).await,
            Request::Script(script, arguments) => (script, arguments),
        };
        if !self.refuses_hashes.load(Relaxed) {
            let hash = hash.get_or_init(|| HEXLOWER.encode(&Sha1::digest(source)));
            let by_hash = redis::cmd("EVALSHA").arg(hash).arg(arguments).take();
            match self.query(&by_hash, asking).await {
                // A server forgets its scripts when it restarts, and does not pass them to its replicas.
                Err(error) if error.code() == Some("NOSCRIPT") => {}
                // The user lacks the right, or the command was renamed.
                Err(error) if error.to_string().to_lowercase().contains("evalsha") => {
                    self.refuses_hashes.store(true, Relaxed);
                }
                reply => return reply,
            }
        }
        // After this command, the server knows the hash too.
        let in_full = redis::cmd("EVAL").arg(*source).arg(arguments).take();
        self.query(&in_full, asking).await
    }

    async fn query<T: FromRedisValue>(&self, command: &Cmd, asking: bool) -> RedisResult<T> {
        let mut driver = self.driver.clone();
        if !asking {
            return command.query_async(&mut driver).await;
        }
        let mut both = redis::pipe();
        both.cmd("ASKING").add_command(command.clone()).ignore_errors();
        let (asked, reply): (Value, Value) = both.query_async(&mut driver).await?;
        asked.extract_error()?;
        Ok(redis::from_redis_value(reply.extract_error()?)?)
    }
}
