//! The methods of [`LockService`] over HTTP.

use std::{sync::Arc, time::Duration};

use axum::{extract::State, http::StatusCode, response::NoContent};
use jiff::Timestamp;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::{
    app::App,
    held::{Activity, Grant},
    json::{Json, StreamPath},
    problem::{Code, Problem},
    work::{Reports, WorkOutcome},
};
use crate::{
    FencingToken, InstanceId, LockError, LockService, StreamName, Ttl,
    lock::{self, LockRequest, Operation, Outcome, WorkReport, granted},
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
    pub(super) fn takes_new_locks(&self) -> Result<(), Problem> {
        if self.stop.is_cancelled() {
            Err(Problem::stopping())
        } else {
            Ok(())
        }
    }

    /// Refuses the name of a client of `lead`. A release or a shorter TTL would free the lock while that client works.
    fn instance(&self, stream: &StreamName, name: String) -> Result<InstanceId, Problem> {
        let instance = InstanceId::new(&name)?;
        if self.led().contains_key(&(stream.clone(), name)) {
            let text = format!(
                "{instance} is a client of /lead, and may still work. To release the lock, stop that client"
            );
            return Err(Problem::new(StatusCode::CONFLICT, Code::Held, text));
        }
        Ok(instance)
    }

    /// Refuses an instance during its own minimum hold. The lock would go on saying that no work runs, and a pause would trust that.
    fn working_instance(&self, stream: &StreamName, name: String) -> Result<InstanceId, Problem> {
        let instance = self.instance(stream, name)?;
        if self.held.activity(stream, instance.as_str()) == Some(Activity::Holds) {
            let text = format!(
                "{instance} has ended its work, and left a minimum hold. Choose a new instance for each run"
            );
            return Err(Problem::new(StatusCode::CONFLICT, Code::Held, text));
        }
        Ok(instance)
    }

    /// Remembers what the lock service has answered.
    fn answer(
        &self,
        stream: &StreamName,
        instance: &InstanceId,
        answer: Result<lock::Grant, LockError>,
    ) -> Result<Json<Grant>, Problem> {
        match answer {
            Ok(grant) => {
                self.held.insert(
                    stream,
                    instance.as_str(),
                    Activity::Works(grant.token),
                    grant.valid_until,
                );
                Ok(Json(Grant::new(grant.token, grant.valid_until.since(self.now()))))
            }
            Err(error) => {
                if error.is_definite() {
                    self.held.end_work(stream, instance.as_str());
                }
                Err(error.into())
            }
        }
    }
}

pub(super) async fn acquire(
    State(app): State<Arc<App>>,
    StreamPath(stream): StreamPath,
    reports: Reports,
    Json(claim): Json<Claim>,
) -> Result<Json<Grant>, Problem> {
    app.takes_new_locks()?;
    let (instance, ttl) = (app.working_instance(&stream, claim.instance)?, ttl(claim.ttl_ms)?);
    let request = LockRequest {
        report: reports.first(),
        ..LockRequest::new(Operation::Acquire, &stream, &instance, ttl)
    };
    let answer = granted(app.locks.lock_request(request).await);
    app.answer(&stream, &instance, answer)
}

pub(super) async fn renew(
    State(app): State<Arc<App>>,
    StreamPath(stream): StreamPath,
    Json(claim): Json<Claim>,
) -> Result<Json<Grant>, Problem> {
    let (instance, ttl) = (app.working_instance(&stream, claim.instance)?, ttl(claim.ttl_ms)?);
    let answer = app.locks.renew(&stream, &instance, ttl).await;
    app.answer(&stream, &instance, answer)
}

pub(super) async fn release(
    State(app): State<Arc<App>>,
    StreamPath(stream): StreamPath,
    Json(release): Json<Release>,
) -> Result<NoContent, Problem> {
    let instance = app.instance(&stream, release.instance)?;
    app.held.end_work(&stream, instance.as_str());
    app.locks.release(&stream, &instance).await?;
    app.held.end_hold(&stream, instance.as_str());
    Ok(NoContent)
}

/// A minimum hold is a last renewal that carries the outcome. So readers show a release, and no crash, when the lock expires.
pub(super) async fn end(
    State(app): State<Arc<App>>,
    StreamPath(stream): StreamPath,
    Json(end): Json<End>,
) -> Result<NoContent, Problem> {
    let instance = app.instance(&stream, end.instance)?;
    let (outcome, problem) = end.outcome.with(end.message.as_deref())?.into_parts();
    let hold = end.hold_ms.filter(|hold| *hold > 0);
    let operation = hold.map_or(Operation::Release, |_| Operation::Renew);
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
    // Before the request, because it may be applied even if the client goes away and this call is dropped.
    if hold.is_some() {
        app.held.insert(
            &stream,
            instance.as_str(),
            Activity::Holds,
            app.now() + request.ttl.as_duration(),
        );
    }
    let answer = app.locks.lock_request(request).await;
    if answer
        .as_ref()
        .map_or_else(LockError::is_definite, Option::is_none)
    {
        app.held.end_hold(&stream, instance.as_str());
    }
    answer?;
    Ok(NoContent)
}

pub(super) async fn read(
    State(app): State<Arc<App>>,
    StreamPath(stream): StreamPath,
) -> Result<Json<Lock>, Problem> {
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
