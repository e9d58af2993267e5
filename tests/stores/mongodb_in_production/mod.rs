//! MongoDB with several servers, TLS, users, and the URLs of other programs. These tests run beside all others, so any call may time out.

mod access;
mod failover;
mod support;
mod urls;
