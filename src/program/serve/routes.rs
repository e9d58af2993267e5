//! All routes of the server.

use std::sync::Arc;

use axum::{Router, middleware::from_fn_with_state};
use prometheus_client::registry::Registry;

use super::{
    app::App,
    guard::{self, Guard},
    lead, leader, locks,
    openapi::Api,
    problem::Problem,
    work,
};
use crate::program::http::{StandbysMetric, metrics, probes};

pub(super) const PROGRESS: &str = "/v1/streams/{stream}/progress";
pub(super) const OUTCOME: &str = "/v1/streams/{stream}/outcome";
pub(super) const IS_LEADER: &str = "/is-leader/{stream}";

pub(super) fn routes(app: &Arc<App>, guard: Guard) -> Router {
    let mut registry = Registry::with_prefix("leasewarden");
    guard.register(&mut registry);
    registry.register_collector(Box::new(app.held.clone()));
    registry.register_collector(Box::new(StandbysMetric(app.elector.replica.clone())));
    let probed = Arc::clone(app);
    let state = move || {
        if probed.shutdown.has_begun() {
            Err("stopping".to_owned())
        } else {
            Ok("serving")
        }
    };
    Api::new()
        .get("/v1/streams/{stream}", "Read the lock of a stream", locks::read)
        .post_with_headers(
            "/v1/streams/{stream}/lead",
            "Wait until you lead the stream, and lead it until you close the connection",
            lead::lead,
        )
        .post_with_headers(
            PROGRESS,
            "Say that your work under /lead has begun, or has shown progress",
            work::progress,
        )
        .post_with_headers(
            OUTCOME,
            "Say how your work under /lead has ended. Then close that connection",
            work::outcome,
        )
        .post_with_headers(
            "/v1/streams/{stream}/acquire",
            "Take the lock, if it is free, expired or already yours",
            locks::acquire,
        )
        .post("/v1/streams/{stream}/renew", "Extend your lock", locks::renew)
        .post(
            "/v1/streams/{stream}/release",
            "Release the lock, if it is yours",
            locks::release,
        )
        .post(
            "/v1/streams/{stream}/end",
            "Say how your job has ended, and release the lock that you have acquired, now or after a minimum hold",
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
        .router(Arc::clone(app))
        .merge(metrics(registry))
        .layer(from_fn_with_state(Arc::new(guard), guard::check))
        .merge(probes(state))
        .fallback(|| async { Problem::not_found() })
        .method_not_allowed_fallback(|| async { Problem::wrong_method() })
}
