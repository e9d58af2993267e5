//! Tests the proxy's faults, in front of a small test server and of a real API server.

#![allow(clippy::unwrap_used)]

mod a_real_api_server;
mod faults_happen_and_are_counted;
mod faults_of_a_connection;
mod upstream;
