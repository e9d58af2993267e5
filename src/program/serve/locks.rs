//! The methods of [`LockService`] over HTTP.

use std::{sync::Arc, time::Duration};

use axum::{http::StatusCode, response::NoContent};
use jiff::Timestamp;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::{
    app::App,
    held::{Activity, ClientTerm, Grant},
    json::{Json, Post},
    problem::{Code, Problem},
    work::{Reports, WorkOutcome},
};
use crate::{
    FencingToken, InstanceId, LockService, StreamName, Ttl,
    election::RECOVERY,
    lock::{LockRequest, Operation, Outcome, WorkReport, granted, send},
};

/// The instance that asks for a lock, and its TTL.
#[derive(Debug, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub(super) struct Claim {
    /// The name of your instance. No other process may use it, so add a random part.
    instance: String,
    /// How long the lock stays held without a renewal, in milliseconds. Default: 15000.
    ttl_ms: Option<u64>,
}

/// The instance that releases its lock.
#[derive(Debug, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub(super) struct Release {
    /// The name of your instance.
    instance: String,
}

/// The instance whose job has ended.
#[derive(Debug, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub(super) struct End {
    /// The name of your instance.
    instance: String,
    outcome: WorkOutcome,
    /// Why the job has failed. Everybody who may read the lock can read this. It is cut after 256 bytes.
    message: Option<String>,
    /// For how many more milliseconds the lock stays held, so that nobody runs the job again too soon. Default: 0.
    hold_ms: Option<u64>,
}

/// The lock of a stream.
#[derive(Debug, Serialize, JsonSchema)]
pub(super) struct Lock {
    /// Whether an instance holds the lock now.
    held: bool,
    /// The instance that holds the lock. If the lock has expired, the one that held it last.
    holder: Option<String>,
    /// Its fencing token.
    #[schemars(with = "Option<i64>")]
    token: Option<FencingToken>,
    /// When it acquired the lock.
    #[schemars(with = "Option<String>")]
    acquired_at: Option<Timestamp>,
    /// When the lock expires unless it is renewed. This is for people. Do not use it to decide whether you hold the lock.
    #[schemars(with = "Option<String>")]
    expires_at: Option<Timestamp>,
}

pub(super) fn ttl(millis: Option<u64>) -> Result<Ttl, Problem> {
    let ttl = millis.map(|millis| Ttl::new(Duration::from_millis(millis)));
    Ok(ttl.transpose()?.unwrap_or_default())
}

impl App {
    /// Parses an instance id, and refuses one that a client of `/lead` uses. A release or a shorter TTL would free that client's lock early.
    fn instance(&self, stream: &StreamName, name: String) -> Result<InstanceId, Problem> {
        let instance = InstanceId::new(&name)?;
        if self.leads().contains_key(&(stream.clone(), name)) {
            let text = format!(
                "{instance} is a client of /lead, and may still work. To release the lock, stop that client"
            );
            return Err(Problem::new(StatusCode::CONFLICT, Code::Held, text));
        }
        Ok(instance)
    }

    /// Acquires or renews a lock. The `Leasewarden-Reports` header of the acquisition also applies to the renewals, so that they
    /// can report a recovery from earlier failures.
    async fn claim(
        &self,
        operation: Operation,
        post: Post<Claim>,
        announced: Reports,
    ) -> Result<Json<Grant>, Problem> {
        let (stream, claim) = (&post.stream, post.body);
        let instance = self.instance(stream, claim.instance)?;
        let previous = match self.held.activity(stream, instance.as_str()) {
            // Refuse, because the lock would stay marked as a minimum hold, and a pause would wrongly assume that no work runs.
            Some(Activity::Holds) => {
                let text = format!(
                    "{instance} has ended its work, and left a minimum hold. Choose a new instance for each run"
                );
                return Err(Problem::new(StatusCode::CONFLICT, Code::Held, text));
            }
            Some(Activity::Works(client_term)) => Some(client_term),
            None => None,
        };
        let reports = match previous {
            Some(previous) if announced == Reports::Nothing => previous.reports,
            _ => announced,
        };
        let request = LockRequest {
            report: reports
                .report(previous.is_some_and(|client_term| self.now().since(client_term.began) >= RECOVERY)),
            ..LockRequest::new(operation, stream, &instance, ttl(claim.ttl_ms)?)
        };
        let grant = granted(send(&*self.locks, request).await).inspect_err(|error| {
            if error.is_definite() {
                self.held.end_work(stream, instance.as_str());
            }
        })?;
        let token = grant.token;
        let now = self.now();
        let began = match previous {
            Some(previous) if previous.token == token => previous.began,
            _ => now,
        };
        let works = Activity::Works(ClientTerm {
            token,
            began,
            reports,
            // These routes have no header for the kind of work, so infer it: a service renews its lock, and announces no outcome.
            is_service: previous.is_some() && reports == Reports::Nothing,
        });
        self.held
            .insert(stream, instance.as_str(), works, grant.valid_until);
        Ok(Json(Grant::new(token, grant.valid_until.since(now))))
    }
}

pub(super) async fn acquire(app: Arc<App>, post: Post<Claim>) -> Result<Json<Grant>, Problem> {
    let reports = Reports::of(&post.headers)?;
    // Refuse new locks during a shutdown. The client may begin long work, such as a migration, and the server cannot ask it to stop
    // and waits for it only up to `DRAIN_TIMEOUT`.
    if app.shutdown.has_begun() {
        return Err(Problem::stopping());
    }
    app.claim(Operation::Acquire, post, reports).await
}

pub(super) async fn renew(app: Arc<App>, post: Post<Claim>) -> Result<Json<Grant>, Problem> {
    app.claim(Operation::Renew, post, Reports::Nothing).await
}

pub(super) async fn release(app: Arc<App>, post: Post<Release>) -> Result<NoContent, Problem> {
    let (stream, release) = (post.stream, post.body);
    let instance = app.instance(&stream, release.instance)?;
    app.held.end_work(&stream, instance.as_str());
    app.locks.release(&stream, &instance).await?;
    app.held.end_hold(&stream, instance.as_str());
    Ok(NoContent)
}

/// Reports a job's outcome with the release, or with a final renewal if there is a minimum hold. The outcome lets observers show
/// the expiry of the hold as a release instead of a crash.
pub(super) async fn end(app: Arc<App>, post: Post<End>) -> Result<NoContent, Problem> {
    let (stream, end) = (post.stream, post.body);
    let instance = app.instance(&stream, end.instance)?;
    let (outcome, problem) = end.outcome.with(end.message.as_deref())?.into_parts();
    let hold = end.hold_ms.filter(|hold| *hold > 0);
    let operation = if hold.is_some() {
        Operation::Renew
    } else {
        Operation::Release
    };
    let request = LockRequest {
        report: Some(WorkReport {
            outcome: outcome.or(Some(Outcome::Stopped)),
            problem,
            is_minimum_hold: hold.is_some(),
            ..WorkReport::default()
        }),
        ..LockRequest::new(operation, &stream, &instance, ttl(hold)?)
    };
    app.held.end_work(&stream, instance.as_str());
    // Record the hold first: the store may apply the request even if the client disconnects and this future is dropped.
    if hold.is_some() {
        app.held.insert(
            &stream,
            instance.as_str(),
            Activity::Holds,
            app.now() + request.ttl.as_duration(),
        );
    }
    let answer = send(&*app.locks, request).await;
    let is_lock_gone = match &answer {
        Ok(grant) => grant.is_none(),
        Err(error) => error.is_definite(),
    };
    if is_lock_gone {
        app.held.end_hold(&stream, instance.as_str());
    }
    answer?;
    Ok(NoContent)
}

pub(super) async fn read(app: Arc<App>, stream: StreamName) -> Result<Json<Lock>, Problem> {
    let record = app.locks.record(&stream).await?;
    let time = |at| Timestamp::try_from(at).ok();
    Ok(Json(Lock {
        held: record.as_ref().is_some_and(|record| !record.expired),
        token: record.as_ref().and_then(|record| record.token),
        acquired_at: record.as_ref().and_then(|record| time(record.acquired_at?)),
        expires_at: record.as_ref().and_then(|record| time(record.expires_at?)),
        holder: record.map(|record| record.holder),
    }))
}
