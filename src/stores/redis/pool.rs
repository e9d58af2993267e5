//! One connection to each server. It opens at the first request, and again after an error. A silent server delays no other one.
//!
//! We avoid the driver's `ConnectionManager`, which does not check a new server's eviction policy, and keeps a connection after a timeout.
//! If the network has silently dropped that connection, no request gets through any more (see the test
//! `a_late_release_does_not_free_a_lock_that_was_acquired_again`).

use std::{
    collections::BTreeMap,
    sync::{Arc, Mutex},
    time::Duration,
};

use redis::{
    AsyncConnectionConfig, Cmd, FromRedisValue, Msg, PushInfo, RedisConnectionInfo, RedisError, RedisResult,
};
use tokio::task::spawn_blocking;

use super::{
    cached::Cached,
    connection::{Connection, Request},
    error::{explain, explain_handshake},
    url::{Address, TlsFiles},
};
use crate::{LockError, support::mutex::lock};

/// How long to wait for a connection, and for a reply.
pub(super) const TIMEOUT: Duration = Duration::from_secs(2);

#[derive(Clone)]
pub(super) struct Settings {
    pub(super) login: RedisConnectionInfo,
    pub(super) tls: Option<TlsFiles>,
    pub(super) checks_eviction: bool,
    /// Whether to refuse a server that is a replica. A Sentinel that lags may name a former master.
    pub(super) refuses_replicas: bool,
    /// The channels to subscribe to.
    pub(super) patterns: Vec<String>,
    pub(super) on_message: Arc<dyn Fn(Msg) + Send + Sync>,
}

pub(super) struct Pool {
    settings: Settings,
    connections: Mutex<BTreeMap<Address, Cached<Arc<Connection>>>>,
}

impl Pool {
    pub(super) fn new(settings: Settings) -> Self {
        Self {
            settings,
            connections: Mutex::default(),
        }
    }

    pub(super) async fn query<T: FromRedisValue>(
        &self,
        address: &Address,
        command: &Cmd,
    ) -> Result<T, LockError> {
        let reply = self.send(address, Request::Command(command), false).await?;
        reply.map_err(|error| explain(address, &error))
    }

    /// The outer error means that connecting failed. The inner result is that of the request.
    pub(super) async fn send<T: FromRedisValue>(
        &self,
        address: &Address,
        request: Request<'_>,
        asking: bool,
    ) -> Result<RedisResult<T>, LockError> {
        let connect = || self.settings.clone().connect(address.clone());
        let attempt = lock(&self.connections)
            .entry(address.clone())
            .or_default()
            .get(connect);
        let used = attempt.await?;
        let reply = used.send(request, asking).await;
        // Reconnect even after an error that the server sent, because hosting services fail over by changing the DNS record.
        if reply.as_ref().is_err_and(|error| !error.is_cluster_error())
            && let Some(cached) = lock(&self.connections).get(address)
        {
            cached.forget_if(|cached| Arc::ptr_eq(cached, &used));
        }
        Ok(reply)
    }

    /// Whether a connection is open, and has had no error.
    pub(super) fn is_connected(&self) -> bool {
        lock(&self.connections).values().any(Cached::has_succeeded)
    }

    /// Closes the connections to the servers for which `is_needed` returns false.
    pub(super) fn retain(&self, is_needed: impl Fn(&Address) -> bool) {
        lock(&self.connections).retain(|address, _| is_needed(address));
    }
}

impl Settings {
    async fn connect(self, address: Address) -> Result<Arc<Connection>, LockError> {
        let (uses_tls, server) = (self.tls.is_some(), address.clone());
        let user = self.login.username().unwrap_or("default").to_owned();
        let refuse =
            |problem: &str| LockError::ActionRequired(format!("cannot use Redis at {address}: {problem}"));
        let client = spawn_blocking(move || server.client(self.login, self.tls.as_ref()))
            .await
            .map_err(|error| LockError::Unknown(error.to_string()))?
            .map_err(|problem| refuse(&problem))?;
        let config = AsyncConnectionConfig::new()
            .set_connection_timeout(Some(TIMEOUT))
            .set_response_timeout(Some(TIMEOUT))
            .set_push_sender(move |push: PushInfo| {
                if let Some(message) = Msg::from_push_info(push) {
                    (self.on_message)(message);
                }
                Ok::<_, RedisError>(())
            });
        let mut connection = client
            .get_multiplexed_async_connection_with_config(&config)
            .await
            .map_err(|error| explain_handshake(&address, &error, uses_tls))?;
        if self.checks_eviction {
            match redis::cmd("INFO").query_async::<String>(&mut connection).await {
                Ok(info) if info.contains("maxmemory_policy:allkeys") => {
                    return Err(refuse(
                        "This server may delete locks when it runs out of memory. Set its maxmemory-policy to noeviction, or to \
                         volatile-lru if no FlowWarden instance uses it",
                    ));
                }
                Ok(info) if self.refuses_replicas && info.contains("role:slave") => {
                    return Err(LockError::Unknown(format!(
                        "Sentinel names {address} as the master, but it is a replica"
                    )));
                }
                Ok(_) => {}
                Err(error) if error.code() == Some("NOPERM") => {
                    return Err(refuse(&format!(
                        "the user may not run 'info', which shows whether this server may delete locks. Grant this right with \
                         `ACL SETUSER {user} +info`"
                    )));
                }
                // Some hosted servers and proxies lack the command, and their users cannot change that. `doctor` reports it.
                Err(error) if error.code() == Some("ERR") => {}
                Err(error) => return Err(explain(&address, &error)),
            }
        }
        // The user's ACL may forbid subscriptions. Without them, changes are noticed a little later.
        let is_optional = |error: RedisError| match error.code() {
            Some(_) => Ok(()),
            None => Err(explain(&address, &error)),
        };
        for pattern in &self.patterns {
            connection.psubscribe(pattern).await.or_else(is_optional)?;
        }
        Ok(Arc::new(Connection::new(connection)))
    }
}
