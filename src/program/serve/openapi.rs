//! The routes, with their description in `OpenAPI`. Both come from the same calls, so they always agree.

use std::sync::Arc;

use axum::{
    Router,
    extract::State,
    response::{IntoResponse, NoContent},
    routing,
};
use schemars::{JsonSchema, SchemaGenerator, generate::SchemaSettings};
use serde::{Serialize, de::DeserializeOwned};
use serde_json::{Map, Value, json};

use super::{
    app::App,
    json::{Json, Post, StreamPath},
    lead::{Line, Lines},
    problem::Problem,
    session,
    work::{Reports, SKIPPED},
};
use crate::{StreamName, election::WorkKind};

/// A type that a route can return.
pub(super) trait Answer: IntoResponse {
    fn describe(types: &mut SchemaGenerator) -> Value;
}

impl<T: Serialize + JsonSchema> Answer for Json<T> {
    fn describe(types: &mut SchemaGenerator) -> Value {
        json!({"200": content::<T>(types, "The answer.", "application/json")})
    }
}

impl Answer for Lines {
    fn describe(types: &mut SchemaGenerator) -> Value {
        let text = "One JSON object per line, until you close the connection.";
        json!({"200": content::<Line>(types, text, "application/jsonl")})
    }
}

impl Answer for NoContent {
    fn describe(_: &mut SchemaGenerator) -> Value {
        json!({"204": {"description": "Done."}})
    }
}

/// A header that a route reads.
pub(super) enum Header {
    Reports,
    Kind,
    Session,
    Skipped,
}

impl Header {
    fn describe(&self) -> Value {
        let (name, text, schema) = match self {
            Self::Reports => (
                Reports::HEADER,
                "Announces that you will say how your work ends. Then an end without an outcome is a failure. \
                 For /acquire, `never-renews` adds that the TTL covers the whole job.",
                json!({"type": "string", "enum": Reports::VALUES.map(|(value, _)| value)}),
            ),
            Self::Kind => (
                WorkKind::HEADER,
                "The kind of your work. A job or a plain lock is not spread. \
                 `nested` is one of these inside other work, which a stopping server still grants. \
                 Default: `job` if you set wait_ms, and otherwise `service`.",
                json!({"type": "string", "enum": WorkKind::VALUES.map(|(value, _)| value)}),
            ),
            Self::Session => (
                session::HEADER,
                "For a plain lock: a new random name, such as a UUID. Then you send no first progress, and can keep the connection.",
                json!({"type": "string"}),
            ),
            Self::Skipped => (
                SKIPPED,
                "How many events your work has skipped since this leadership began.",
                json!({"type": "integer", "minimum": 0}),
            ),
        };
        json!({"name": name, "in": "header", "description": text, "schema": schema})
    }
}

fn content<T: JsonSchema>(types: &mut SchemaGenerator, text: &str, kind: &str) -> Value {
    json!({"description": text, "content": {kind: {"schema": types.subschema_for::<T>()}}})
}

pub(super) struct Api {
    router: Router<Arc<App>>,
    paths: Map<String, Value>,
    types: SchemaGenerator,
}

impl Api {
    pub(super) fn new() -> Self {
        let settings = SchemaSettings::draft2020_12().with(|settings| {
            settings.definitions_path = "/components/schemas".into();
        });
        Self {
            router: Router::new(),
            paths: Map::new(),
            types: settings.into_generator(),
        }
    }

    pub(super) fn get<A, F, R>(mut self, path: &str, summary: &str, handler: F) -> Self
    where
        A: Answer,
        F: Fn(Arc<App>, StreamName) -> R + Clone + Send + Sync + 'static,
        R: Future<Output = Result<A, Problem>> + Send + 'static,
    {
        let operation = self.describe::<A>(summary, &[]);
        self.paths.insert(path.to_owned(), json!({"get": operation}));
        let handler = move |State(app), StreamPath(stream)| handler(app, stream);
        self.router = self.router.route(path, routing::get(handler));
        self
    }

    pub(super) fn post<B, A, F, R>(
        mut self,
        path: &str,
        summary: &str,
        headers: &[Header],
        handler: F,
    ) -> Self
    where
        B: DeserializeOwned + JsonSchema + Send + 'static,
        A: Answer,
        F: Fn(Arc<App>, Post<B>) -> R + Clone + Send + Sync + 'static,
        R: Future<Output = Result<A, Problem>> + Send + 'static,
    {
        let mut operation = self.describe::<A>(summary, headers);
        operation["requestBody"] = content::<B>(&mut self.types, "", "application/json");
        self.paths.insert(path.to_owned(), json!({"post": operation}));
        let handler = move |State(app), post| handler(app, post);
        self.router = self.router.route(path, routing::post(handler));
        self
    }

    fn describe<A: Answer>(&mut self, summary: &str, headers: &[Header]) -> Value {
        let mut responses = A::describe(&mut self.types);
        responses["default"] = content::<Problem>(&mut self.types, "An error.", "application/problem+json");
        let mut parameters = vec![json!({
            "name": "stream",
            "in": "path",
            "required": true,
            "description": "The name of the stream, URL-encoded. For example, a/b becomes a%2Fb.",
            "schema": {"type": "string"},
        })];
        parameters.extend(headers.iter().map(Header::describe));
        json!({"summary": summary, "parameters": parameters, "responses": responses})
    }

    /// The routes, and `/openapi.json`.
    pub(super) fn router(mut self, app: Arc<App>) -> Router {
        let description = json!({
            "openapi": "3.1.0",
            "info": {
                "title": "leasewarden serve",
                "description": "Leader election and locks on Kubernetes, for programs in any language.",
                "version": env!("CARGO_PKG_VERSION"),
            },
            "paths": self.paths,
            "components": {"schemas": self.types.take_definitions(true)},
        });
        let describe = move || async move { Json(description) };
        self.router
            .route("/openapi.json", routing::get(describe))
            .with_state(app)
    }
}
