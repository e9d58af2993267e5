//! Generates a strict JSON schema from commented values. It is draft 7, which Helm supports.
//!
//! The type of a value is that of its default. Its description is the comment that helm-docs reads (`# -- …`). A line `# @schema {…}` above
//! a value adds keys to its schema. An object allows only its own keys, unless such a line sets `additionalProperties`. If the default does
//! not tell the type (null, an empty list or an empty object), such a line is required, because the schema would otherwise allow anything.

use std::collections::BTreeMap;

use serde_json::{Map, Value, json};

use crate::lenient::allow_ordinary_values;

/// The reason why no schema could be generated.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// The values are not valid YAML.
    #[error("the values are not valid YAML: {0}")]
    Values(String),
    /// The text after `# @schema` is not an object in YAML's flow style.
    #[error("{path}: the text after @schema is not an object: {reason}")]
    Annotation {
        /// The path of the value below it.
        path: String,
        /// The parser's error.
        reason: String,
    },
    /// A value without a comment.
    #[error("{0}: has no description; add a line `# -- …` above it")]
    Description(String),
    /// A value that could be anything.
    #[error("{0}: {1}; add a line `# @schema {{…}}` above it that says which values are allowed")]
    Open(String, &'static str),
}

/// The comment above a value.
#[derive(Debug, Default)]
struct Comment {
    annotation: Option<String>,
    description: String,
}

/// The JSON schema of a `values.yaml`, as text.
pub fn schema(values: &str) -> Result<String, Error> {
    let mut schema = strict(values)?;
    allow_ordinary_values(&mut schema);
    // Sort the keys, because another crate of the same build may enable a feature of serde_json that keeps their order.
    let text = serde_json::to_string_pretty(&sorted(schema));
    Ok(text.map_err(|error| Error::Values(error.to_string()))? + "\n")
}

/// The schema in which each value has only its own type.
fn strict(values: &str) -> Result<Value, Error> {
    let comments = comments(values);
    let values: Value = serde_saphyr::from_str(values).map_err(|error| Error::Values(error.to_string()))?;
    let mut schema = object(&comments, "", values.as_object().unwrap_or(&Map::new()))?;
    schema.insert("$schema".into(), "http://json-schema.org/draft-07/schema#".into());
    Ok(Value::Object(schema))
}

/// The comments, by the path of the value below them, such as `metrics.port`.
fn comments(values: &str) -> BTreeMap<String, Comment> {
    let mut found = BTreeMap::new();
    let mut comment = Comment::default();
    let mut path: Vec<(usize, String)> = Vec::new();
    for line in values.lines() {
        let text = line.trim_start();
        let indent = line.len() - text.len();
        if let Some(text) = text.strip_prefix('#') {
            let text = text.strip_prefix(' ').unwrap_or(text);
            if let Some(annotation) = text.strip_prefix("@schema ") {
                comment.annotation = Some(annotation.to_owned());
            } else if let Some(begin) = text.strip_prefix("-- ") {
                // If the default does not tell the type, helm-docs takes it from here.
                let begin = begin
                    .strip_prefix('(')
                    .map_or(begin, |t| t.split_once(") ").map_or(begin, |t| t.1));
                begin.trim_end().clone_into(&mut comment.description);
            } else if !comment.description.is_empty() {
                comment.description.push(' ');
                comment.description.push_str(text.trim());
            }
        } else if let Some((key, _)) = text.split_once(':').filter(|(key, _)| is_key(key)) {
            path.retain(|(at, _)| *at < indent);
            path.push((indent, key.to_owned()));
            let names: Vec<_> = path.iter().map(|(_, name)| name.as_str()).collect();
            found.insert(names.join("."), std::mem::take(&mut comment));
        } else {
            comment = Comment::default();
        }
    }
    found
}

fn is_key(text: &str) -> bool {
    !text.is_empty() && text.chars().all(|c| c.is_ascii_alphanumeric() || c == '_')
}

fn object(
    comments: &BTreeMap<String, Comment>,
    path: &str,
    values: &Map<String, Value>,
) -> Result<Map<String, Value>, Error> {
    let mut properties = Map::new();
    for (key, value) in values {
        let path = if path.is_empty() {
            key.clone()
        } else {
            format!("{path}.{key}")
        };
        properties.insert(key.clone(), Value::Object(property(comments, &path, value)?));
    }
    let schema = json!({"type": "object", "properties": properties, "additionalProperties": false});
    Ok(schema.as_object().cloned().unwrap_or_default())
}

fn property(
    comments: &BTreeMap<String, Comment>,
    path: &str,
    value: &Value,
) -> Result<Map<String, Value>, Error> {
    let none = Comment::default();
    let comment = comments.get(path).unwrap_or(&none);
    let annotation: Map<String, Value> = match &comment.annotation {
        Some(text) => serde_saphyr::from_str(text).map_err(|error| Error::Annotation {
            path: path.to_owned(),
            reason: error.to_string(),
        })?,
        None => Map::new(),
    };
    let open = |why| Err(Error::Open(path.to_owned(), why));
    let free = annotation.contains_key("additionalProperties");
    let mut schema = match value {
        // A group of values, each with its own comment.
        Value::Object(values) if !values.is_empty() && !free => object(comments, path, values)?,
        Value::Object(_) if !free => return open("an empty object, without additionalProperties"),
        Value::Array(_) if !annotation.contains_key("items") => return open("a list, without items"),
        Value::Null if !annotation.contains_key("type") => return open("null, without a type"),
        value => {
            if comment.description.is_empty() {
                return Err(Error::Description(path.to_owned()));
            }
            let mut schema = Map::new();
            schema.insert("type".into(), type_of(value).into());
            if !value.is_null() {
                schema.insert("default".into(), value.clone());
            }
            schema
        }
    };
    if !comment.description.is_empty() {
        schema.insert("description".into(), comment.description.clone().into());
    }
    schema.extend(annotation);
    Ok(schema)
}

fn type_of(value: &Value) -> &'static str {
    match value {
        Value::Null => "null",
        Value::Bool(_) => "boolean",
        Value::Number(number) if number.is_f64() => "number",
        Value::Number(_) => "integer",
        Value::String(_) => "string",
        Value::Array(_) => "array",
        Value::Object(_) => "object",
    }
}

fn sorted(value: Value) -> Value {
    match value {
        Value::Object(map) => {
            let sorted: BTreeMap<_, _> = map.into_iter().map(|(key, value)| (key, sorted(value))).collect();
            Value::Object(sorted.into_iter().collect())
        }
        Value::Array(list) => Value::Array(list.into_iter().map(sorted).collect()),
        value => value,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn made(values: &str) -> Value {
        strict(values).unwrap()
    }

    #[test]
    fn a_value_has_the_type_of_its_default_and_the_text_of_its_comment() {
        let made = made("# Not this.\n\n# -- How many\n# there are.\ncount: 2\n");
        let count = json!({"type": "integer", "default": 2, "description": "How many there are."});
        assert_eq!(made["properties"]["count"], count);
    }

    #[test]
    fn objects_allow_only_their_own_keys_at_every_depth() {
        let made = made("outer:\n  inner:\n    # -- A word.\n    word: \"1\"\n");
        let outer = &made["properties"]["outer"];
        assert_eq!(made["additionalProperties"], false);
        assert_eq!(outer["additionalProperties"], false);
        assert_eq!(outer["properties"]["inner"]["additionalProperties"], false);
        assert_eq!(
            outer["properties"]["inner"]["properties"]["word"]["type"],
            "string"
        );
    }

    #[test]
    fn annotations_are_added_and_take_precedence() {
        let made = made(
            "# @schema {type: [integer, \"null\"], minimum: 1}\n# -- Perhaps.\nmaybe:\n# -- Sure.\nsure: x\n",
        );
        assert_eq!(
            made["properties"]["maybe"],
            json!({"type": ["integer", "null"], "minimum": 1, "description": "Perhaps."})
        );
        assert_eq!(made["properties"]["sure"]["type"], "string");
    }

    #[test]
    fn an_object_that_allows_any_key_keeps_its_whole_default() {
        let made = made("# @schema {additionalProperties: true}\n# -- Free.\nfree:\n  a:\n    b: 1\n");
        let free = json!({
            "type": "object", "additionalProperties": true, "default": {"a": {"b": 1}}, "description": "Free."
        });
        assert_eq!(made["properties"]["free"], free);
    }

    #[test]
    fn values_that_would_allow_anything_are_refused_with_their_path() {
        for (values, says) in [
            ("a:\n  # -- Text.\n  b: {}\n", "a.b: an empty object"),
            ("a:\n  # -- Text.\n  b: []\n", "a.b: a list"),
            ("a:\n  # -- Text.\n  b:\n", "a.b: null"),
            ("a:\n  b: 1\n", "a.b: has no description"),
            (
                "# @schema nonsense\n# -- Text.\na: 1\n",
                "a: the text after @schema",
            ),
        ] {
            let error = schema(values).unwrap_err().to_string();
            assert!(error.starts_with(says), "{error}");
        }
    }

    #[test]
    fn the_text_does_not_depend_on_the_order_of_the_values() {
        let one = schema("# -- A.\na: 1\n# -- B.\nb: 2\n").unwrap();
        assert_eq!(one, schema("# -- B.\nb: 2\n# -- A.\na: 1\n").unwrap());
    }
}
