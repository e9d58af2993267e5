//! Lets a schema accept values as people write them: empty ones, and numbers in place of text.
//!
//! The chart's `_values.tpl` converts them. It takes the first `type` as the real one, and `x-empty` as the meaning of an empty value.

use serde_json::{Value, json};

pub(crate) fn allow_ordinary_values(schema: &mut Value) {
    if schema["type"] == "string" && schema.get("enum").or(schema.get("format")).is_none() {
        // A pattern does not apply to numbers. So allow them only where it describes a name, and not, say, a duration.
        if schema["pattern"]
            .as_str()
            .is_none_or(|pattern| pattern.contains("[a-z0-9]"))
        {
            allow(schema, "integer");
        }
    }
    let required = schema["required"].as_array().cloned().unwrap_or_default();
    let properties = schema.get_mut("properties").and_then(Value::as_object_mut);
    for (key, property) in properties.into_iter().flatten() {
        if let Some(empty) = empty(property) {
            property["x-empty"] = empty;
        }
        allow_ordinary_values(property);
        if !required.contains(&json!(key)) {
            allow(property, "null");
            if let Some(choices) = property.get_mut("enum").and_then(Value::as_array_mut) {
                choices.push(Value::Null);
            }
        }
    }
    if let Some(items) = schema.get_mut("items") {
        allow_ordinary_values(items);
    }
    // Labels and annotations, such as `prometheus.io/scrape: true`.
    if let Some(entry) = schema
        .get_mut("additionalProperties")
        .filter(|entry| entry["type"] == "string")
    {
        entry["type"] = json!(["string", "integer", "boolean", "null"]);
    }
}

/// The meaning of an empty value. Helm removes its default, so it means "none" wherever the chart can do without it.
fn empty(schema: &Value) -> Option<Value> {
    let (default, type_) = (schema.get("default")?, schema["type"].as_str()?);
    let is_needed = ["enum", "minLength", "minItems"]
        .iter()
        .any(|key| schema.get(key).is_some());
    let empty = match type_ {
        "object" => json!({}),
        "boolean" => json!(false),
        "array" if !is_needed => json!([]),
        "string" if !is_needed => json!(""),
        _ => default.clone(),
    };
    Some(schema.get("x-empty").cloned().unwrap_or(empty))
}

fn allow(schema: &mut Value, another: &str) {
    let mut types = match schema["type"].take() {
        Value::Array(types) => types,
        one => vec![one],
    };
    if !types.contains(&json!(another)) {
        types.push(json!(another));
    }
    schema["type"] = types.into();
}
