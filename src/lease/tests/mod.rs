//! The whole Lease service on paused time, also with an elector on top.

mod caller;
mod connections;
mod costs;
mod detector;
mod exact_names;
mod overload;
mod permissions;
mod process;
mod recovery;
mod replicas;
mod request_loop;
mod requests;
mod server;
mod story;
mod takeovers;
mod turns;
