//! Acquire, renew, release, read, and the description of all that.

use super::*;

#[tokio::test]
async fn a_lock_is_taken_extended_and_freed() {
    let ns = Namespace::new("http-locks").await;
    let server = Server::start(&ns, &[]).await;
    // The names: orders, a/b, "100 % ü" and "..".
    for stream in ["orders", "a%2Fb", "100%20%25%20%C3%BC", "%2E%2E"] {
        let path = |action: &str| format!("/v1/streams/{stream}/{action}");
        let a = json!({"instance": "a", "ttl_ms": 3_600_000});
        let b = json!({"instance": "b", "ttl_ms": 3_600_000});
        let (code, first) = server.call("POST", &path("acquire"), a.clone()).await;
        assert_eq!(code, 200, "{first}");
        let valid = first["valid_ms"].as_u64().unwrap();
        assert!(
            valid <= 3_600_000 * 19 / 21 && first["token"].as_i64() >= Some(1),
            "{first}"
        );

        let (code, refused) = server.call("POST", &path("acquire"), b.clone()).await;
        assert_eq!((code, &refused["code"]), (409, &json!("held")), "{refused}");
        assert!(
            refused["detail"]
                .as_str()
                .unwrap()
                .starts_with("held by a since "),
            "{refused}"
        );
        let (code, renewed) = server.call("POST", &path("renew"), a.clone()).await;
        assert_eq!((code, &renewed["token"]), (200, &first["token"]), "{renewed}");
        assert_eq!(server.call("POST", &path("renew"), b.clone()).await.0, 409);

        let (_, lock) = server.get(&format!("/v1/streams/{stream}")).await;
        assert_eq!(
            (&lock["held"], &lock["holder"]),
            (&json!(true), &json!("a")),
            "{lock}"
        );
        assert_eq!(lock["token"], first["token"]);
        assert!(
            lock["expires_at"].as_str() > lock["acquired_at"].as_str(),
            "{lock}"
        );
        assert_eq!(server.leader(stream, None).await["leader"], "a");
        let (code, grant) = server.get(&format!("/is-leader/{stream}")).await;
        assert_eq!((code, &grant["token"]), (200, &first["token"]), "{grant}");

        assert_eq!(
            server
                .call("POST", &path("release"), json!({"instance": "a"}))
                .await
                .0,
            204
        );
        let (code, problem) = server.get(&format!("/is-leader/{stream}")).await;
        assert_eq!((code, &problem["code"]), (503, &json!("not-leader")));
        let (code, problem) = server.call("POST", &path("renew"), a).await;
        assert_eq!((code, &problem["code"]), (409, &json!("not-held")), "{problem}");
        let (_, second) = server.call("POST", &path("acquire"), b).await;
        assert!(second["token"].as_i64() > first["token"].as_i64(), "{second}");
    }
    let page = server.get_as(None, "/metrics").await.body;
    for series in [
        "leasewarden_stream_leader{stream=\"a/b\"} 1",
        "leasewarden_http_requests_total{path=\"/v1/streams/{stream}/acquire\",code=\"409\"} 4",
    ] {
        assert!(page.contains(series), "{series} is missing:\n{page}");
    }
}

/// Checks that a value has the fields that the description gives its type.
fn fits(description: &Value, schema: &Value, value: &Value) {
    let schema = match schema["$ref"].as_str() {
        Some(path) => description.pointer(path.strip_prefix('#').unwrap()).unwrap(),
        None => schema,
    };
    let known = schema["properties"].as_object().unwrap();
    let fields = value.as_object().unwrap();
    for field in schema["required"].as_array().into_iter().flatten() {
        assert!(
            fields.contains_key(field.as_str().unwrap()),
            "{field} is missing: {value}"
        );
    }
    for field in fields.keys() {
        assert!(known.contains_key(field), "{field} is not described: {value}");
    }
}

#[tokio::test]
async fn the_openapi_description_matches_the_replies() {
    let ns = Namespace::new("http-openapi").await;
    let server = Server::start(&ns, &[]).await;
    let (code, description) = server.get("/openapi.json").await;
    assert_eq!((code, &description["openapi"]), (200, &json!("3.1.0")));
    let paths = description["paths"].as_object().unwrap();
    // In this order, each request succeeds.
    for action in ["/acquire", "/renew", "", "/release"] {
        let path = format!("/v1/streams/{{stream}}{action}");
        let (method, operation) = paths[&path].as_object().unwrap().iter().next().unwrap();
        let body = operation.pointer("/requestBody/content/application~1json/schema");
        let request = json!({"instance": "a"});
        if let Some(schema) = body {
            fits(&description, schema, &request);
        }
        let path = path.replace("{stream}", "orders");
        let (code, answer) = server.call(&method.to_uppercase(), &path, request).await;
        let described = &operation["responses"][code.to_string()];
        assert!(
            described.is_object(),
            "{path} answers {code}, which is not described"
        );
        if let Some(schema) = described.pointer("/content/application~1json/schema") {
            fits(&description, schema, &answer);
        }
    }
    for action in ["lead", "acquire"] {
        let parameters = &paths[&format!("/v1/streams/{{stream}}/{action}")]["post"]["parameters"];
        assert_eq!(parameters[1]["name"], "Leasewarden-Reports");
    }
    for action in ["outcome", "end"] {
        let body = &paths[&format!("/v1/streams/{{stream}}/{action}")]["post"]["requestBody"];
        let request = json!({"instance": "a", "outcome": "failed", "message": "why"});
        fits(
            &description,
            &body["content"]["application/json"]["schema"],
            &request,
        );
    }
    let (_, problem) = server.get("/is-leader/orders").await;
    let schema = &paths["/is-leader/{stream}"]["get"]["responses"]["default"]["content"];
    fits(
        &description,
        &schema["application/problem+json"]["schema"],
        &problem,
    );
}
