//! [`Settings`]: the choices of an elector's user. The methods of `LeaderElector` explain them.

use std::{sync::Arc, time::Duration};

use super::events::Listener;
use crate::lock::{InstanceId, LockService, Ttl};

#[derive(Clone)]
pub(crate) struct Settings {
    pub(crate) locks: Arc<dyn LockService>,
    pub(crate) name: String,
    pub(super) ttl: Ttl,
    pub(super) min_hold: Duration,
    pub(super) grace_period: Duration,
    /// Unless this is false, a restarted container frees its lock. True also asks the store, in each `LockRequest`.
    pub(super) crash_takeover: Option<bool>,
    pub(super) watchdog: Option<Duration>,
    /// `None` stands for the TTL.
    pub(super) drain_timeout: Option<Duration>,
    pub(super) listener: Option<Listener>,
}

impl Settings {
    pub(super) fn new(locks: Arc<dyn LockService>) -> Self {
        Self {
            locks,
            name: default_name(),
            ttl: Ttl::DEFAULT,
            min_hold: Duration::ZERO,
            grace_period: Duration::ZERO,
            crash_takeover: None,
            watchdog: None,
            drain_timeout: None,
            listener: None,
        }
    }
}

fn default_name() -> String {
    let pod = std::env::var("POD_NAME").ok();
    #[cfg(unix)]
    let host = rustix::system::uname().nodename().to_string_lossy().into_owned();
    #[cfg(not(unix))]
    let host = std::env::var("COMPUTERNAME").unwrap_or_default();
    let usable = |name: &String| InstanceId::unique(name).is_ok();
    pod.into_iter()
        .chain([host])
        .find(usable)
        .unwrap_or_else(|| "instance".to_owned())
}
