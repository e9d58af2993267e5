//! All routes of the server.

use std::sync::Arc;

use axum::{Router, middleware::from_fn_with_state};
use prometheus_client::registry::Registry;

use super::{
    app::App,
    guard::{self, Guard},
    lead, leader, locks,
    openapi::{Api, Header},
    problem::Problem,
    work,
};
use crate::program::{
    http::{StandbysMetric, metrics, probes},
    readiness::Readiness,
};

pub(super) const LEAD: &str = "/v1/streams/{stream}/lead";
pub(super) const PROGRESS: &str = "/v1/streams/{stream}/progress";
pub(super) const OUTCOME: &str = "/v1/streams/{stream}/outcome";
pub(super) const IS_LEADER: &str = "/is-leader/{stream}";

pub(super) struct Routes {
    /// For `--listen`.
    pub(super) all: Router,
    /// For `--metrics-bind-address`. These routes need no token, so none of them may give access to a lock.
    pub(super) metrics_and_probes: Router,
}

pub(super) fn routes(app: &Arc<App>, guard: Guard, readiness: Readiness) -> Routes {
    let mut registry = Registry::with_prefix("leasewarden");
    let help = "Requests by path and status code";
    registry.register("http_requests", help, guard.replies.clone());
    registry.register_collector(Box::new(app.held.clone()));
    registry.register_collector(Box::new(StandbysMetric(app.elector.shared.replica.clone())));
    let metrics = metrics(registry);
    let shared = Arc::clone(app);
    let probes = probes(move || async move {
        if shared.shutdown.has_begun() {
            return Err("stopping".to_owned());
        }
        // Check the permissions even while a client holds a lock: a Role without `update` still lets each new stream create its Lease.
        readiness.check(false).await.map(|()| "serving")
    });
    Routes {
        all: api()
            .router(Arc::clone(app))
            .merge(metrics.clone())
            .layer(from_fn_with_state(Arc::new(guard), guard::check))
            .merge(probes.clone())
            .fallback(|| async { Problem::not_found() })
            .method_not_allowed_fallback(|| async { Problem::wrong_method() }),
        metrics_and_probes: metrics.merge(probes),
    }
}

fn api() -> Api {
    Api::new()
        .get("/v1/streams/{stream}", "Read the lock of a stream", locks::read)
        .post(
            LEAD,
            "Wait until you lead the stream, and lead it until you close the connection",
            &[Header::Reports, Header::Kind, Header::Session],
            lead::lead,
        )
        .post(
            PROGRESS,
            "Say that your work under /lead has begun, or has shown progress",
            &[Header::Skipped],
            work::progress,
        )
        .post(
            OUTCOME,
            "Say how your work under /lead has ended. Then close that connection",
            &[Header::Skipped],
            work::outcome,
        )
        .post(
            "/v1/streams/{stream}/acquire",
            "Take the lock, if it is free, expired or already yours",
            &[Header::Reports],
            locks::acquire,
        )
        .post("/v1/streams/{stream}/renew", "Extend your lock", &[], locks::renew)
        .post(
            "/v1/streams/{stream}/release",
            "Release the lock, if it is yours",
            &[],
            locks::release,
        )
        .post(
            "/v1/streams/{stream}/end",
            "Say how your job has ended, and release the lock that you have acquired, now or after a minimum hold",
            &[],
            locks::end,
        )
        .get(
            "/leader/{stream}",
            "Who leads the stream. The answer may be up to 15 seconds old if the API server does not respond",
            leader::leader,
        )
        .get(
            IS_LEADER,
            "Whether a client of this server leads the stream",
            leader::is_leader,
        )
}
