//! Starts Redis and MongoDB on loopback, and Chromium, for tests and benchmarks. The programs come from `PATH`.
//!
//! A server ends when it is dropped, or when the thread that started it ends. Each function panics if it fails.

#![allow(clippy::unwrap_used, clippy::missing_panics_doc)]

mod chromium;
mod machine;
mod mongod;
mod mongodb;
mod redis;

pub use self::chromium::Chromium;

pub use self::machine::{LIMIT, free_port, require};

pub use self::{mongod::Mongod, mongodb::Mongo};

pub use self::redis::Redis;
