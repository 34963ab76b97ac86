//! The schema of a task template, which kinds name and none copies: what a later version of Kelson
//! adds to it reaches every kind without a change of its component.

use serde_json::{Map, Value};

use super::imposed::{self, WORD};

/// What a schema says as its `$ref` where a template stands.
const TEMPLATE: &str = "urn:kelson:template";
const SCHEMA: &str = include_str!("../../../../wit/schemas/template.json");
/// Most places of one schema that may name it: as many as a kind has templates.
const MOST: usize = 64;

/// Writes the template's schema out wherever it is named. What stands beside the name goes over it,
/// field by field at any depth; a field of which it says `false` is left out.
///
/// # Errors
/// It is named too often, or the constraints of the kind are wrong or stand elsewhere.
pub(super) fn write_out(schema: &mut Value) -> Result<(), String> {
    write_out_within(schema, &mut 0)
}

fn write_out_within(schema: &mut Value, count: &mut usize) -> Result<(), String> {
    let own = match schema {
        Value::Object(own) => own,
        Value::Array(all) => {
            return all
                .iter_mut()
                .try_for_each(|it| write_out_within(it, count));
        }
        Value::Null | Value::Bool(_) | Value::Number(_) | Value::String(_) => return Ok(()),
    };
    own.values_mut()
        .try_for_each(|it| write_out_within(it, count))?;
    if own.get("$ref").and_then(Value::as_str) != Some(TEMPLATE) {
        if own.contains_key(WORD) {
            return Err(format!("{WORD} must stand beside \"$ref\": \"{TEMPLATE}\""));
        }
        return Ok(());
    }
    *count += 1;
    if *count > MOST {
        return Err(format!("it names {TEMPLATE} more than {MOST} times"));
    }
    let mut whole: Map<String, Value> =
        serde_json::from_str(SCHEMA).map_err(|error| error.to_string())?;
    whole.retain(|key, _| matches!(key.as_str(), "type" | "required" | "properties"));
    if let Some(constraints) = own.get_mut(WORD) {
        imposed::check(constraints, &whole)?;
    }
    own.remove("$ref");
    // All fields stand in one list now, and of that faults are told best.
    if let Some(others) = own.remove("unevaluatedProperties") {
        own.insert("additionalProperties".to_owned(), others);
    }
    lay_over(&mut whole, std::mem::take(own));
    // Only where that refuses it all the same.
    if whole.get("additionalProperties") == Some(&Value::Bool(false))
        && let Some(Value::Object(fields)) = whole.get_mut("properties")
    {
        fields.retain(|_, field| *field != Value::Bool(false));
    }
    *own = whole;
    Ok(())
}

fn lay_over(below: &mut Map<String, Value>, above: Map<String, Value>) {
    for (key, value) in above {
        match (below.get_mut(&key), value) {
            (Some(Value::Object(below)), Value::Object(above)) => lay_over(below, above),
            (Some(Value::Array(below)), Value::Array(mut above)) if key == "required" => {
                above.retain(|name| !below.contains(name));
                below.extend(above);
            }
            (_, value) => drop(below.insert(key, value)),
        }
    }
}

#[cfg(test)]
mod tests {
    #![expect(clippy::unwrap_used, clippy::indexing_slicing, reason = "tests")]
    use serde_json::json;

    use super::*;

    #[test]
    fn what_a_kind_says_of_one_field_leaves_the_others_as_the_template_has_them() {
        let stop = json!({"properties": {"grace": {"default": "1h"}}});
        let hen = json!({"$ref": TEMPLATE, "unevaluatedProperties": false, "required": ["eggs"],
            "properties": {"eggs": {"type": "integer"}, "stop": stop, "volumes": false}});
        let mut schema = json!({"properties": {"hen": hen}});
        write_out(&mut schema).unwrap();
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
    fn a_small_schema_cannot_be_made_to_grow_without_bound() {
        let named = |times: usize| json!({"anyOf": vec![json!({"$ref": TEMPLATE}); times]});
        assert_eq!(write_out(&mut named(MOST)), Ok(()));
        assert!(write_out(&mut named(2 * MOST)).is_err());
    }
}
