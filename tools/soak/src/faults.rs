//! The faults: to processes, to their requests and replies, to the API server, and to Leases.

use std::{
    sync::{Mutex, PoisonError},
    time::Duration,
};

use leasewarden_controlplane::ControlPlane;
use leasewarden_faultproxy::{Canned, Fault, Match, Seen, StatusCode};
use leasewarden_harness::{happens_within, is_stopped, now};
use rustix::process::{Signal, kill_process};
use serde::Serialize;
use serde_json::{Value, json};

use crate::{
    Error,
    process::{Node, Output},
    streams::{Group, Turns},
};

/// A kind of fault.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Kind {
    Pause,
    LongPause,
    Kill,
    CutOff,
    CutConnections,
    HoldRequests,
    HoldPastTakeover,
    DelayRequests,
    DropReplies,
    DelayReplies,
    Refuse429,
    Refuse500,
    Refuse503,
    KillServer,
    RemoveLabels,
    ShortenTtl,
    WipeHolder,
    DeleteLease,
}

impl Kind {
    pub(crate) const ALL: [Self; 18] = [
        Self::Pause,
        Self::LongPause,
        Self::Kill,
        Self::CutOff,
        Self::CutConnections,
        Self::HoldRequests,
        Self::HoldPastTakeover,
        Self::DelayRequests,
        Self::DropReplies,
        Self::DelayReplies,
        Self::Refuse429,
        Self::Refuse500,
        Self::Refuse503,
        Self::KillServer,
        Self::RemoveLabels,
        Self::ShortenTtl,
        Self::WipeHolder,
        Self::DeleteLease,
    ];

    pub(crate) fn name(self) -> &'static str {
        match self {
            Self::Pause => "process paused (SIGSTOP) for less than a TTL",
            Self::LongPause => "process paused (SIGSTOP) for longer than a TTL",
            Self::Kill => "process killed",
            Self::CutOff => "process cut off from the API server",
            Self::CutConnections => "connections cut",
            Self::HoldRequests => "writes held, and delivered later",
            Self::HoldPastTakeover => "writes held, and delivered after a takeover",
            Self::DelayRequests => "writes delayed",
            Self::DropReplies => "replies dropped after the write was applied",
            Self::DelayReplies => "replies delayed",
            Self::Refuse429 => "writes refused with 429 and Retry-After",
            Self::Refuse500 => "writes refused with 500",
            Self::Refuse503 => "writes refused with 503",
            Self::KillServer => "kube-apiserver killed and started again",
            Self::RemoveLabels => "labels of a Lease removed",
            Self::ShortenTtl => "TTL of a Lease shortened",
            Self::WipeHolder => "holder removed from a Lease",
            Self::DeleteLease => "Lease deleted",
        }
    }
}

/// A fault that took effect, with times of the boot clock.
#[derive(Debug, Clone, Serialize)]
pub(crate) struct Injected {
    pub(crate) kind: &'static str,
    pub(crate) on: String,
    pub(crate) from: u64,
    pub(crate) to: u64,
}

/// A process was paused, with times of the boot clock.
#[derive(Debug, Clone)]
pub(crate) struct Paused {
    pub(crate) name: String,
    pub(crate) from: u64,
    pub(crate) to: u64,
}

/// Everything that the faults need.
pub(crate) struct Target<'a> {
    pub(crate) plane: &'a ControlPlane,
    pub(crate) client: &'a kube::Client,
    pub(crate) namespace: &'a str,
    pub(crate) turns: &'a Turns,
    pub(crate) ttl: Duration,
    pub(crate) output: &'a Output,
    /// One fault at a time kills the API server.
    pub(crate) server: tokio::sync::Mutex<()>,
    /// A Lease is deleted while there are no other faults.
    pub(crate) others: tokio::sync::RwLock<()>,
    /// The pauses of more than a TTL.
    pub(crate) long_pauses: Mutex<Vec<Paused>>,
}

/// How long a fault may take to have an effect. Processes renew within a TTL, and the API server starts within seconds.
const EFFECT_WITHIN: Duration = Duration::from_secs(20);

/// After a fault, a process may wait up to 5 s until it opens its watch again.
const WATCHES_AGAIN_WITHIN: Duration = Duration::from_secs(8);

fn is_watch(seen: &Seen) -> bool {
    seen.path.contains("watch=true")
}

impl Target<'_> {
    /// Injects a fault into `node`, until it is over. Returns whether its effect was seen.
    pub(crate) async fn inject(
        &self,
        kind: Kind,
        node: &mut Node,
        random: &mut fastrand::Rng,
    ) -> Result<bool, Error> {
        let part_of_ttl = |random: &mut fastrand::Rng, from: f64, to: f64| {
            self.ttl.mul_f64(from + random.f64() * (to - from))
        };
        let _others = match kind {
            Kind::DeleteLease => return self.delete(random).await,
            _ => self.others.read().await,
        };
        match kind {
            Kind::Pause => self.pause(node, part_of_ttl(random, 0.1, 0.9)).await,
            Kind::LongPause => self.pause(node, part_of_ttl(random, 1.1, 2.0)).await,
            Kind::Kill => {
                let died = node.kill().await?;
                tokio::time::sleep(part_of_ttl(random, 0.0, 0.5)).await;
                // Under the same name, it starts in reserve, and claims no streams for a long time.
                if random.bool() {
                    node.rename();
                }
                node.start()?;
                Ok(died)
            }
            Kind::CutOff => {
                node.proxy.cut_all();
                let before = node.proxy.count(|_| true);
                tokio::time::sleep(part_of_ttl(random, 0.3, 1.5)).await;
                let silent = node.proxy.count(|_| true) == before;
                node.proxy.restore();
                // It must also come back.
                Ok(silent
                    && happens_within(EFFECT_WITHIN, async || node.proxy.count(|_| true) > before).await)
            }
            Kind::CutConnections => {
                let before = node.proxy.count(is_watch);
                node.proxy.cut_connections();
                // A watch lasts for minutes unless it is cut.
                Ok(happens_within(EFFECT_WITHIN, async || node.proxy.count(is_watch) > before).await)
            }
            Kind::HoldRequests => self.rule(node, Fault::Hold, random).await,
            Kind::HoldPastTakeover => self.hold_past_takeover(node, random).await,
            Kind::DelayRequests => {
                let delay = part_of_ttl(random, 0.05, 0.5);
                self.rule(node, Fault::Delay(delay), random).await
            }
            Kind::DropReplies => self.rule(node, Fault::DropReply, random).await,
            Kind::DelayReplies => {
                let delay = part_of_ttl(random, 0.05, 0.5);
                self.rule(node, Fault::DelayReply(delay), random).await
            }
            Kind::Refuse429 => {
                self.refuse(node, StatusCode::TOO_MANY_REQUESTS, "TooManyRequests", random)
                    .await
            }
            Kind::Refuse500 => {
                self.refuse(node, StatusCode::INTERNAL_SERVER_ERROR, "InternalError", random)
                    .await
            }
            Kind::Refuse503 => {
                self.refuse(
                    node,
                    StatusCode::SERVICE_UNAVAILABLE,
                    "ServiceUnavailable",
                    random,
                )
                .await
            }
            Kind::KillServer => {
                let _turn = self.server.lock().await;
                self.plane.kill_apiserver().await?;
                let asked = tokio::time::timeout(Duration::from_secs(2), self.client.apiserver_version());
                let gone = !matches!(asked.await, Ok(Ok(_)));
                self.plane.start_apiserver().await?;
                Ok(gone)
            }
            Kind::RemoveLabels => {
                let patch = json!({"metadata": {"labels": null}});
                self.edit("/metadata/labels", Value::Null, &patch, random).await
            }
            Kind::ShortenTtl => {
                let patch = json!({"spec": {"leaseDurationSeconds": 1}});
                self.edit("/spec/leaseDurationSeconds", json!(1), &patch, random)
                    .await
            }
            Kind::WipeHolder => {
                let patch = json!({"spec": {"holderIdentity": ""}});
                self.edit("/spec/holderIdentity", json!(""), &patch, random).await
            }
            Kind::DeleteLease => Ok(false),
        }
    }

    async fn pause(&self, node: &Node, lasts: Duration) -> Result<bool, Error> {
        let pid = node.pid()?;
        kill_process(pid, Signal::STOP)?;
        let paused = happens_within(Duration::from_secs(1), async || is_stopped(pid.as_raw_nonzero())).await;
        let from = now();
        tokio::time::sleep(lasts).await;
        let to = now();
        kill_process(pid, Signal::CONT)?;
        if paused && lasts > self.ttl {
            let mut long = self.long_pauses.lock().unwrap_or_else(PoisonError::into_inner);
            long.push(Paused {
                name: node.name().to_owned(),
                from,
                to,
            });
        }
        Ok(paused)
    }

    /// Holds all writes of the process to one Lease that it leads, and delivers them after another process took over.
    async fn hold_past_takeover(&self, node: &Node, random: &mut fastrand::Rng) -> Result<bool, Error> {
        let me = node.id();
        let mut led = self.output.checker(|checker| checker.led_by(me));
        if led.is_empty() {
            return Ok(false);
        }
        let stream = led.swap_remove(random.usize(..led.len()));
        let is_conflict =
            |seen: &Seen| seen.path.contains(&stream) && seen.status() == Some(StatusCode::CONFLICT);
        let before = node.proxy.count(is_conflict);
        let rule = node
            .proxy
            .rule(Match::put(format!("/leases/{stream}")), Fault::Hold);
        let another_leads = || {
            let latest = self.output.checker(|checker| checker.latest(&stream).cloned());
            rule.fired() > 0 && latest.is_some_and(|latest| latest.node != me)
        };
        let taken = happens_within(EFFECT_WITHIN + 3 * self.ttl, async || another_leads()).await;
        rule.release();
        Ok(taken && happens_within(EFFECT_WITHIN, async || node.proxy.count(is_conflict) > before).await)
    }

    /// Applies a fault to a few writes of the process.
    async fn rule(&self, node: &Node, fault: Fault, random: &mut fastrand::Rng) -> Result<bool, Error> {
        let rule = node
            .proxy
            .rule(Match::put("/leases/").times(random.u64(1..8)), fault);
        let happened = rule.wait_fired(1, EFFECT_WITHIN).await.is_ok();
        tokio::time::sleep(self.ttl.mul_f64(random.f64())).await;
        rule.release();
        Ok(happened)
    }

    async fn refuse(
        &self,
        node: &Node,
        status: StatusCode,
        reason: &str,
        random: &mut fastrand::Rng,
    ) -> Result<bool, Error> {
        let canned = Canned::status(status, reason).header("Retry-After", &self.ttl.as_secs().to_string());
        self.rule(node, Fault::Respond(canned), random).await
    }

    fn lease(&self, stream: &str) -> String {
        let namespace = self.namespace;
        format!("/apis/coordination.k8s.io/v1/namespaces/{namespace}/leases/{stream}")
    }

    /// Edits a Lease, whatever its version. Returns whether that changed the field.
    async fn edit(
        &self,
        field: &str,
        becomes: Value,
        patch: &Value,
        random: &mut fastrand::Rng,
    ) -> Result<bool, Error> {
        let Some(stream) = self.turns.take(&Group::ALL, random) else {
            return Ok(false);
        };
        let lease = self.lease(&stream);
        let read = http::Request::get(&lease).body(Vec::new())?;
        let request = http::Request::patch(lease).header("content-type", "application/merge-patch+json");
        let request = request.body(serde_json::to_vec(patch)?)?;
        let is = |lease: &Value| lease.pointer(field).cloned().unwrap_or_default();
        let (Ok(before), Ok(after)) = (
            self.client.request::<Value>(read).await,
            self.client.request::<Value>(request).await,
        ) else {
            return Ok(false);
        };
        Ok(is(&before) != becomes && is(&after) == becomes)
    }

    /// Deletes a Lease, and waits until it was created again.
    ///
    /// Other processes then wait for the TTL of the holder that they saw. A process that did not see the holder cannot do that, so
    /// all of them must be able to see the Lease when it is deleted.
    async fn delete(&self, random: &mut fastrand::Rng) -> Result<bool, Error> {
        let _no_others = self.others.write().await;
        let Some(stream) = self.turns.take(&Group::ALL, random) else {
            return Ok(false);
        };
        tokio::time::sleep(WATCHES_AGAIN_WITHIN).await;
        let lease = self.lease(&stream);
        let delete = http::Request::delete(&lease).body(Vec::new())?;
        if self.client.request::<Value>(delete).await.is_err() {
            return Ok(false);
        }
        let is_back = async || match http::Request::get(&lease).body(Vec::new()) {
            Ok(read) => self.client.request::<Value>(read).await.is_ok(),
            Err(_) => false,
        };
        Ok(happens_within(EFFECT_WITHIN + 3 * self.ttl, is_back).await)
    }
}
