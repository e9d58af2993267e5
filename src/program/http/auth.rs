//! Checks that a client may use a route: its token must have the permission `get` for the path. The API server decides that, so the
//! usual roles for Prometheus work.

use axum::{
    extract::{Request, State},
    http::{HeaderMap, StatusCode, header},
    middleware::Next,
    response::{IntoResponse, Response},
};
use k8s_openapi::api::{
    authentication::v1::{TokenReview, TokenReviewSpec, UserInfo},
    authorization::v1::{NonResourceAttributes, SubjectAccessReview, SubjectAccessReviewSpec},
};
use kube::{Api, Client, api::PostParams};

use crate::{lock::chain, program::targets};

pub(super) async fn check(State(client): State<Client>, request: Request, next: Next) -> Response {
    let path = request.uri().path();
    let Some(token) = bearer_token(request.headers()) else {
        return (StatusCode::UNAUTHORIZED, "send a bearer token\n").into_response();
    };
    let allowed = async {
        match user(client.clone(), token).await? {
            Some(user) => may_get(client, user, path).await.map(Some),
            None => Ok(None),
        }
    };
    match allowed.await {
        Ok(Some(true)) => next.run(request).await,
        Ok(Some(false)) => {
            let text = format!("missing permission: get on the nonResourceURL {path}\n");
            (StatusCode::FORBIDDEN, text).into_response()
        }
        Ok(None) => (
            StatusCode::UNAUTHORIZED,
            "the API server does not accept this token\n",
        )
            .into_response(),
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

async fn user(client: Client, token: &str) -> kube::Result<Option<UserInfo>> {
    let review = TokenReview {
        spec: TokenReviewSpec {
            token: Some(token.to_owned()),
            ..TokenReviewSpec::default()
        },
        ..TokenReview::default()
    };
    let review = Api::all(client).create(&PostParams::default(), &review).await?;
    let status = review.status.filter(|status| status.authenticated == Some(true));
    Ok(status.and_then(|status| status.user))
}

async fn may_get(client: Client, user: UserInfo, path: &str) -> kube::Result<bool> {
    let review = SubjectAccessReview {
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
    let review = Api::all(client).create(&PostParams::default(), &review).await?;
    Ok(review.status.is_some_and(|status| status.allowed))
}
