//! `leasewarden serve`: locks over HTTP, for programs in any language.
//!
//! | file | what it does |
//! |---|---|
//! | `args` | the arguments, and the help |
//! | `start`, `routes` | start and stop the server, and list its routes |
//! | `shutdown` | drains the clients, and decides which locks are still granted meanwhile |
//! | `app` | the state that all requests share |
//! | `lead` | **keeps a lock renewed while a client's connection is open** |
//! | `options`, `compete` | read the options and the kind of work of a client of `lead`, and wait for its lock |
//! | `session` | lets a plain lock keep its connection |
//! | `work` | takes the progress and the outcome of a client's work |
//! | `locks` | acquires, renews, releases and reads a lock |
//! | `leader` | tells probes and other Pods who leads |
//! | `held`, `expiring` | remember the locks that clients hold, until they expire |
//! | `json`, `problem`, `openapi` | bodies, errors, and the description of the interface |
//! | `guard` | the limits and the bearer token |

mod app;
mod args;
mod compete;
mod expiring;
mod guard;
mod held;
mod json;
mod lead;
mod leader;
mod locks;
mod openapi;
mod options;
mod problem;
mod routes;
mod session;
mod shutdown;
mod start;
#[cfg(test)]
mod tests;
mod work;

pub(super) use args::Args;
pub(super) use start::run;
