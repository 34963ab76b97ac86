//! Inlines the task template schema into the schemas of kinds. Kinds reference it instead of
//! copying it, so they gain new template fields without a new component.

use std::sync::LazyLock;

use kelson_model::template_fields;
use serde_json::{Map, Value};

use super::kind_constraints::{self, CONSTRAINTS_KEYWORD};

/// The `$ref` value that refers to the template.
pub(super) const TEMPLATE: &str = "urn:kelson:template";
const SCHEMA: &str = include_str!("../../../../../wit/schemas/template.json");
/// Maximum number of references per schema, which equals the maximum number of templates per kind.
const MAX_REFERENCES: usize = 64;
/// The template fields of scheduler API 0.1.1, which a kind can refine. This list never grows: a
/// kind that declares any other name may have been built before the template had it.
const REFINABLE: [&str; 10] = [
    "health",
    "placement",
    "ports",
    "priority",
    "readiness",
    "resources",
    "run",
    "stop",
    "unreachable",
    "volumes",
];

/// Replaces each reference with the template's schema. Keywords next to the reference are merged
/// over it recursively, and a field set to `false` is removed. A field of the kind replaces a
/// template field that is not [`REFINABLE`].
///
/// # Errors
/// There are too many references, or the kind's constraints are invalid or misplaced.
pub(crate) fn inline_template(schema: &mut Value) -> Result<(), String> {
    inline_within(schema, SCHEMA, &mut 0)
}

/// The schema of a Namespace's `network`, whose lists are written like those of a template.
pub(crate) fn policy_lists() -> Value {
    let template: Value = serde_json::from_str(SCHEMA).unwrap_or_default();
    let list = |name: &str| template.pointer(&format!("/properties/network/properties/{name}"));
    serde_json::json!({
        "description": "Allow lists for all tasks in the namespace and its descendants. Their own lists can only narrow these.",
        "type": "object",
        "additionalProperties": false,
        "properties": {"allowFrom": list("allowFrom"), "allowTo": list("allowTo")},
    })
}

/// The schemas of the fields of a volume's `backup`, which Volumes and Clusters share.
pub(crate) fn backup_fields() -> Map<String, Value> {
    static FIELDS: LazyLock<Option<Map<String, Value>>> = LazyLock::new(|| {
        let template: Value = serde_json::from_str(SCHEMA).ok()?;
        template
            .pointer("/properties/volumes/items/properties/backup/properties")?
            .as_object()
            .cloned()
    });
    FIELDS.clone().unwrap_or_default()
}

fn inline_within(schema: &mut Value, template: &str, count: &mut usize) -> Result<(), String> {
    let own = match schema {
        Value::Object(own) => own,
        Value::Array(all) => {
            return all
                .iter_mut()
                .try_for_each(|it| inline_within(it, template, count));
        }
        Value::Null | Value::Bool(_) | Value::Number(_) | Value::String(_) => return Ok(()),
    };
    own.values_mut()
        .try_for_each(|it| inline_within(it, template, count))?;
    if own.get("$ref").and_then(Value::as_str) != Some(TEMPLATE) {
        if own.contains_key(CONSTRAINTS_KEYWORD) {
            return Err(format!(
                "{CONSTRAINTS_KEYWORD} must be next to \"$ref\": \"{TEMPLATE}\""
            ));
        }
        return Ok(());
    }
    *count += 1;
    if *count > MAX_REFERENCES {
        return Err(format!(
            "it names {TEMPLATE} more than {MAX_REFERENCES} times"
        ));
    }
    let mut whole: Map<String, Value> =
        serde_json::from_str(template).map_err(|error| error.to_string())?;
    whole.retain(|key, _| matches!(key.as_str(), "type" | "required" | "properties"));
    whole.values_mut().for_each(remove_annotations);
    whole.get_mut("properties").and_then(inline_init_run);
    if let Some(constraints) = own.get_mut(CONSTRAINTS_KEYWORD) {
        kind_constraints::check(constraints, &whole)?;
    }
    own.remove("$ref");
    if let Some(Value::Object(fields)) = whole.get_mut("properties")
        && let Some(Value::Object(declared)) = own.get("properties")
    {
        fields.retain(|name, _| REFINABLE.contains(&name.as_str()) || !declared.contains_key(name));
    }
    // All fields are now in one `properties` map, for which `additionalProperties` gives better
    // errors.
    if let Some(others) = own.remove("unevaluatedProperties") {
        own.insert("additionalProperties".to_owned(), others);
    }
    deep_merge(&mut whole, std::mem::take(own));
    // Drop `false` fields only if `additionalProperties` still rejects them.
    if whole.get("additionalProperties") == Some(&Value::Bool(false))
        && let Some(Value::Object(fields)) = whole.get_mut("properties")
    {
        fields.retain(|_, field| *field != Value::Bool(false));
    }
    *own = whole;
    Ok(())
}

/// Removes the field registry's annotations, which mean nothing to validators and editors.
fn remove_annotations(schema: &mut Value) {
    if let Value::Object(keywords) = schema {
        keywords.remove(template_fields::KEYWORD);
        keywords.values_mut().for_each(remove_annotations);
    } else if let Value::Array(branches) = schema {
        branches.iter_mut().for_each(remove_annotations);
    }
}

/// Resolves the reference from an init step to `run`, which would dangle in a kind's schema.
fn inline_init_run(fields: &mut Value) -> Option<()> {
    let mut run = fields.get("run")?.as_object()?.clone();
    let step = fields
        .pointer_mut("/init/items/properties/run")?
        .as_object_mut()?;
    step.remove("$ref");
    run.append(step);
    *step = run;
    Some(())
}

fn deep_merge(base: &mut Map<String, Value>, overrides: Map<String, Value>) {
    for (key, value) in overrides {
        match (base.get_mut(&key), value) {
            (Some(Value::Object(base)), Value::Object(overrides)) => deep_merge(base, overrides),
            (Some(Value::Array(base)), Value::Array(mut overrides)) if key == "required" => {
                overrides.retain(|name| !base.contains(name));
                base.extend(overrides);
            }
            (_, value) => drop(base.insert(key, value)),
        }
    }
}

#[cfg(test)]
mod tests {
    #![expect(clippy::unwrap_used, clippy::indexing_slicing, reason = "tests")]
    use serde_json::json;

    use super::*;

    #[test]
    fn refining_one_template_field_leaves_the_others_unchanged() {
        let stop = json!({"properties": {"grace": {"default": "1h"}}});
        let hen = json!({"$ref": TEMPLATE, "unevaluatedProperties": false, "required": ["eggs"],
            "properties": {"eggs": {"type": "integer"}, "stop": stop, "volumes": false}});
        let mut schema = json!({"properties": {"hen": hen}});
        inline_template(&mut schema).unwrap();
        let hen = &schema["properties"]["hen"];
        assert_eq!(hen["required"], json!(["run", "eggs"]));
        assert_eq!(hen["additionalProperties"], false);
        assert_eq!(hen["properties"].get("volumes"), None);
        let stop = &hen["properties"]["stop"]["properties"];
        assert_eq!(stop["grace"]["default"], "1h");
        assert_eq!(stop["grace"]["format"], "duration");
        assert_eq!(stop["signal"]["default"], "SIGTERM");
    }

    #[test]
    fn a_field_of_the_kind_replaces_a_newer_template_field_of_the_same_name() {
        let mut grown: Value = serde_json::from_str(SCHEMA).unwrap();
        let added = json!({"type": "object", "default": {}, "required": ["name"]});
        grown["properties"]["eggs"] = added.clone();
        grown["properties"]["nest"] = added.clone();
        let mut schema = json!({"$ref": TEMPLATE, "properties": {"eggs": {"type": "integer"}}});
        inline_within(&mut schema, &grown.to_string(), &mut 0).unwrap();
        assert_eq!(schema["properties"]["eggs"], json!({"type": "integer"}));
        assert_eq!(schema["properties"]["nest"], added);
    }

    #[test]
    fn a_small_schema_cannot_be_made_to_grow_without_bound() {
        let named = |times: usize| json!({"anyOf": vec![json!({"$ref": TEMPLATE}); times]});
        assert_eq!(inline_template(&mut named(MAX_REFERENCES)), Ok(()));
        assert!(inline_template(&mut named(2 * MAX_REFERENCES)).is_err());
    }
}
