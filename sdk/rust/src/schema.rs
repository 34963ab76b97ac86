//! The schema of a kind. Unknown fields are rejected everywhere, and the fields of a task template
//! are referenced instead of copied.

use schemars::JsonSchema;
use schemars::generate::SchemaSettings;
use serde_json::{Map, Value, json};

pub(crate) const TEMPLATE: &str = "urn:kelson:template";

/// The schema of a specification that is a task template (`wit/schemas/template.json`), with the
/// `properties` that the kind adds. These override the template's fields of the same name.
pub fn template(properties: Value) -> Value {
    json!({
        "$schema": "https://json-schema.org/draft/2020-12/schema",
        "$ref": TEMPLATE,
        "unevaluatedProperties": false,
        "properties": properties
    })
}

/// The schema of a type, with its doc comments as descriptions.
pub(crate) fn of<T: JsonSchema>() -> Value {
    let settings = SchemaSettings::draft2020_12().with(|it| it.inline_subschemas = true);
    let mut schema = settings.into_generator().into_root_schema_for::<T>();
    if let Some(schema) = schema.as_object_mut() {
        plain(schema);
    }
    schema.to_value()
}

/// The schema of a kind whose specification is a task template and a `T`.
pub(crate) fn of_kind<T: JsonSchema>() -> Value {
    beside_template(of::<T>())
}

fn beside_template(own: Value) -> Value {
    let mut schema = template(json!({}));
    if let (Some(schema), Value::Object(mut own)) = (schema.as_object_mut(), own) {
        own.remove("additionalProperties");
        schema.extend(own);
    }
    schema
}

/// Makes task templates of the items of a field.
pub(crate) fn list_templates(schema: &mut Value, field: &str) {
    let item = schema.pointer_mut(&format!("/properties/{field}/items"));
    if let Some(item) = item.and_then(Value::as_object_mut) {
        item.remove("additionalProperties");
        item.insert("$ref".to_owned(), TEMPLATE.into());
        item.insert("unevaluatedProperties".to_owned(), false.into());
    }
}

/// Simplifies the derived schema to what manifests contain: no nulls, names as an enumeration, and
/// no additional properties.
fn plain(schema: &mut Map<String, Value>) {
    let is_null =
        |it: &Value| it.is_null() || it == "null" || it.get("type") == Some(&json!("null"));
    let mut is_optional = false;
    for keyword in ["type", "enum", "anyOf"] {
        if let Some(Value::Array(choices)) = schema.get_mut(keyword) {
            is_optional |= choices.iter().any(is_null);
            choices.retain(|it| !is_null(it));
        }
    }
    match schema.remove("anyOf") {
        Some(Value::Array(mut choices)) if choices.len() == 1 => {
            let only = choices.first_mut().and_then(Value::as_object_mut);
            for (keyword, value) in only.map(std::mem::take).unwrap_or_default() {
                schema.entry(keyword).or_insert(value);
            }
        }
        choices => schema.extend(choices.map(|it| ("anyOf".to_owned(), it))),
    }
    if let Some([only]) = schema
        .get("type")
        .and_then(Value::as_array)
        .map(Vec::as_slice)
    {
        schema.insert("type".to_owned(), only.clone());
    }
    if let Some(names) = schema.get("oneOf").and_then(names) {
        schema.remove("oneOf");
        schema.extend([("type".into(), json!("string")), ("enum".into(), names)]);
    }
    if schema.get("format").is_some_and(|it| it == "uint32") {
        schema.entry("maximum").or_insert(json!(u32::MAX));
    }
    let is_number = |it: &Value| it == "integer" || it == "number";
    if schema.get("type").is_some_and(is_number) {
        schema.remove("format");
    }
    if is_optional && schema.get("default").is_some_and(Value::is_null) {
        schema.remove("default");
    }
    if let Some(Value::String(text)) = schema.get_mut("description") {
        *text = text.replace('\n', " ");
    }
    if let Some(Value::Object(fields)) = schema.get_mut("properties") {
        let fields = fields.values_mut().filter_map(Value::as_object_mut);
        fields.for_each(plain);
        schema.entry("additionalProperties").or_insert(json!(false));
    }
    for keyword in ["items", "additionalProperties"] {
        if let Some(Value::Object(inner)) = schema.get_mut(keyword) {
            plain(inner);
        }
    }
}

/// The alternatives, if all of them are names.
fn names(choices: &Value) -> Option<Value> {
    let mut names = Vec::new();
    for choice in choices.as_array()? {
        match choice.get("const") {
            Some(name) => names.push(Value::from(name.as_str()?)),
            None => names.extend(choice.get("enum")?.as_array()?.iter().cloned()),
        }
    }
    Some(names.into())
}

#[cfg(test)]
mod tests {
    #![expect(dead_code, reason = "only their schemas are looked at")]
    use serde::Deserialize;

    use super::*;
    use crate::Span;

    /// A lamp, of
    /// any kind.
    #[derive(Deserialize, JsonSchema)]
    struct Lamp {
        watts: u32,
        /// Absent: for ever.
        burns: Option<Span>,
        shade: Option<Shade>,
    }

    #[derive(Deserialize, JsonSchema)]
    struct Shade {
        colour: Option<Colour>,
    }

    #[derive(Deserialize, JsonSchema)]
    #[serde(rename_all = "camelCase")]
    enum Colour {
        /// Warm.
        Red,
        /// Cold.
        Blue,
    }

    #[test]
    fn a_struct_becomes_a_schema_that_names_the_template_and_takes_no_null() {
        let mut expected = template(json!({
            "watts": {"type": "integer", "minimum": 0, "maximum": u32::MAX},
            "burns": {"description": "Absent: for ever.", "type": "string", "format": "duration"},
            "shade": {"type": "object", "additionalProperties": false, "properties": {
                "colour": {"type": "string", "enum": ["red", "blue"]}
            }}
        }));
        let head = json!({"title": "Lamp", "description": "A lamp, of any kind.", "type": "object",
            "required": ["watts"]});
        if let (Some(all), Value::Object(head)) = (expected.as_object_mut(), head) {
            all.extend(head);
        }
        assert_eq!(of_kind::<Lamp>(), expected);
    }
}
