//! Checks that a client may use a route: its token must have the permission `get` for the path. The API server decides that, so the
//! usual roles for Prometheus work.

use axum::{
    extract::{Request, State},
    http::{HeaderMap, StatusCode, header},
    middleware::Next,
    response::{IntoResponse, Response},
};
use k8s_openapi::api::{
    authentication::v1::TokenReview,
    authorization::v1::{NonResourceAttributes, SubjectAccessReview, SubjectAccessReviewSpec},
};
use kube::{Api, Client, api::PostParams};

use crate::{lock::chain, program::targets};

pub(super) async fn check(State(client): State<Client>, request: Request, next: Next) -> Response {
    let path = request.uri().path();
    let Some(token) = bearer_token(request.headers()) else {
        return (StatusCode::UNAUTHORIZED, "send a bearer token\n").into_response();
    };
    match review(client, token, path).await {
        Ok(Some(true)) => next.run(request).await,
        Ok(Some(false)) => {
            let text = format!("missing permission: get on the nonResourceURL {path}\n");
            (StatusCode::FORBIDDEN, text).into_response()
        }
        Ok(None) => {
            let text = "the API server does not accept this token\n";
            (StatusCode::UNAUTHORIZED, text).into_response()
        }
        Err(error) => {
            // Log the error, but keep it out of the reply, because the client may be anybody.
            let error = chain(&error);
            tracing::warn!(target: targets::HTTP_AUTH, error, "cannot ask the API server who may read the metrics");
            (StatusCode::INTERNAL_SERVER_ERROR, "cannot check the token\n").into_response()
        }
    }
}

pub(crate) fn bearer_token(headers: &HeaderMap) -> Option<&str> {
    headers
        .get(header::AUTHORIZATION)?
        .to_str()
        .ok()?
        .strip_prefix("Bearer ")
}

/// Whether the token's user may get `path`. `None` if the API server does not accept the token.
async fn review(client: Client, token: &str, path: &str) -> kube::Result<Option<bool>> {
    let params = PostParams::default();
    let mut who = TokenReview::default();
    who.spec.token = Some(token.to_owned());
    let status = Api::all(client.clone()).create(&params, &who).await?.status;
    let status = status.filter(|status| status.authenticated == Some(true));
    let Some(user) = status.and_then(|status| status.user) else {
        return Ok(None);
    };
    let access = SubjectAccessReview {
        spec: SubjectAccessReviewSpec {
            user: user.username,
            uid: user.uid,
            groups: user.groups,
            extra: user.extra,
            non_resource_attributes: Some(NonResourceAttributes {
                path: Some(path.to_owned()),
                verb: Some("get".to_owned()),
            }),
            ..SubjectAccessReviewSpec::default()
        },
        ..SubjectAccessReview::default()
    };
    let status = Api::all(client).create(&params, &access).await?.status;
    Ok(Some(status.is_some_and(|status| status.allowed)))
}
