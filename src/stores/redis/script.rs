//! A Lua script, and the two commands that run it.
//!
//! We avoid the driver's `Script`, because it needs `SCRIPT LOAD`, which would be one more permission in users' ACLs.

use std::sync::OnceLock;

use data_encoding::HEXLOWER;
use redis::{Cmd, ToRedisArgs};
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

    /// `arguments` begin with the number of keys.
    pub(super) fn by_hash(&self, arguments: impl ToRedisArgs) -> Cmd {
        let hash = self
            .hash
            .get_or_init(|| HEXLOWER.encode(&Sha1::digest(self.source)));
        redis::cmd("EVALSHA").arg(hash).arg(arguments).take()
    }

    /// After this command, the server knows the hash too.
    pub(super) fn in_full(&self, arguments: impl ToRedisArgs) -> Cmd {
        redis::cmd("EVAL").arg(self.source).arg(arguments).take()
    }
}
