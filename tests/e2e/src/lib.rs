//! A cluster of one node: a real control plane with scheduler, kubelet, containerd and runc, in namespaces that
//! `hack/e2e.sh` has made.
//!
//! Nothing here has to be stopped. The processes run in a PID namespace of their own, and end with it, whatever happens to the tests. The
//! same is true for the mounts, the network and the files, which are in memory.

#![cfg_attr(test, allow(clippy::unwrap_used))]

mod handovers;
mod kube_proxy;
mod node;
mod policies;
mod wait;

pub use handovers::handovers;
pub use kube_proxy::KubeProxy;
pub use node::{Error, Node};
pub use policies::Policies;
pub use wait::eventually;
