//! Builds a single schema of all kinds for editors that use yaml-language-server.

use serde_json::{Value, json};

use super::envelope::envelope_schema;
use super::kinds::Kinds;
use crate::manifest::pointer;

/// A JSON Schema (draft 2020-12) of every manifest: the envelope, and for each kind its
/// specification.
pub fn editor_schema(kinds: &Kinds) -> Value {
    let mut root = envelope_schema();
    let mut definitions = serde_json::Map::new();
    let mut branches = Vec::new();
    for (name, kind) in kinds.all() {
        let mut schema = kind.schema.json.clone();
        rebase(&mut schema, &pointer::join("#/$defs", name));
        allow_shorthands(&mut schema);
        if let Value::Object(map) = &mut schema {
            map.remove("$schema");
            map.remove("$id");
        }
        definitions.insert(name.to_owned(), schema);
        branches.push(json!({
            "if": {"required": ["kind"], "properties": {"kind": {"const": name}}},
            "then": {"properties": {"spec": {"$ref": pointer::join("#/$defs", name)}}},
        }));
    }
    if let Value::Object(map) = &mut root {
        let names: Vec<&str> = kinds.names().collect();
        map.insert(
            "$schema".to_owned(),
            json!("https://json-schema.org/draft/2020-12/schema"),
        );
        map.insert("title".to_owned(), json!("Kelson manifest"));
        map.insert("patternProperties".to_owned(), json!({"^x-": true}));
        map.insert("$defs".to_owned(), Value::Object(definitions));
        map.insert("allOf".to_owned(), Value::Array(branches));
        if let Some(Value::Object(kind)) = map
            .get_mut("properties")
            .and_then(|all| all.get_mut("kind"))
        {
            kind.insert("enum".to_owned(), json!(names));
        }
    }
    root
}

/// Widens each command's schema by the forms that [`super::shorthands`] rewrites.
fn allow_shorthands(schema: &mut Value) {
    if schema.pointer("/properties/command").is_some() {
        for place in [
            "/properties/args/items",
            "/properties/user",
            "/properties/http/properties/headers/additionalProperties",
            "/properties/env/additionalProperties",
        ] {
            if let Some(string) = schema.pointer_mut(place) {
                *string = json!({"anyOf": [string, {"type": ["integer", "boolean"]}]});
            }
        }
        if let Some(types) = schema.pointer_mut("/properties/env/type") {
            *types = json!(["object", "array"]);
        }
    }
    match schema {
        Value::Object(map) => map.values_mut().for_each(allow_shorthands),
        Value::Array(values) => values.iter_mut().for_each(allow_shorthands),
        Value::Null | Value::Bool(_) | Value::Number(_) | Value::String(_) => {}
    }
    if let Some(check) = schema.pointer_mut("/properties/readiness")
        && check.pointer("/properties/none").is_some()
    {
        *check =
            json!({"description": check.get("description"), "anyOf": [check, {"const": "none"}]});
    }
}

/// Rewrites a schema's local `$ref`s for its new location at `base`.
fn rebase(schema: &mut Value, base: &str) {
    match schema {
        Value::Object(map) => {
            for (key, value) in map.iter_mut() {
                match value {
                    Value::String(reference) if key == "$ref" && reference.starts_with('#') => {
                        let path = reference.trim_start_matches('#');
                        *reference = format!("{base}{path}");
                    }
                    value => rebase(value, base),
                }
            }
        }
        Value::Array(values) => values.iter_mut().for_each(|value| rebase(value, base)),
        Value::Null | Value::Bool(_) | Value::Number(_) | Value::String(_) => {}
    }
}
