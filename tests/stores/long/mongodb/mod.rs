//! MongoDB with several servers, TLS and users. These tests run beside all others, so any call may time out.

mod access;
mod failover;
mod many;
mod support;
