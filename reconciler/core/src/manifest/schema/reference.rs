//! The manifest reference, written from the schemas.

use serde_json::Value;

use super::envelope::envelope_schema;
use super::kinds::Kinds;
use super::normalize::resolve;
use crate::manifest::diagnostics::schema_descriptions;

/// Deepest nesting that is written out.
const MAX_DEPTH: usize = 12;

/// Markdown: one table of fields for the envelope and one for each kind.
pub fn reference(kinds: &Kinds) -> String {
    let mut page = String::from(
        "# Manifests\n\nGenerated from the schemas; do not edit.\n\n\
         Every document in a `.yaml` or `.yml` file has these common fields. Unknown fields are rejected.\n\n",
    );
    let envelope = envelope_schema();
    table(&mut page, &envelope, "");
    for (name, kind) in kinds.all() {
        page.push_str(&format!("\n## {name}\n\n"));
        if let Some(about) = schema_descriptions::description(&kind.schema.json) {
            page.push_str(&format!("{about}\n\n"));
        }
        if let Some(framework) = &kind.framework {
            page.push_str(&format!("Handled by the framework `{framework}`.\n\n"));
        }
        table(&mut page, &kind.schema.json, "spec");
    }
    page
}

fn table(page: &mut String, schema: &Value, prefix: &str) {
    page.push_str("| Field | Type | Default | Description |\n|---|---|---|---|\n");
    rows(page, schema, schema, prefix, MAX_DEPTH);
}

fn rows(page: &mut String, root: &Value, schema: &Value, prefix: &str, depth: usize) {
    if depth == 0 {
        return;
    }
    let schema = resolve(root, schema);
    let required: Vec<&str> = schema
        .get("required")
        .and_then(Value::as_array)
        .map(|names| names.iter().filter_map(Value::as_str).collect())
        .unwrap_or_default();
    let properties = schema.get("properties").and_then(Value::as_object);
    let own = properties.into_iter().flatten();
    let own = own.map(|(name, below)| (name.as_str(), below));
    // Those of any other name.
    let others = schema.get("additionalProperties");
    let others = others.filter(|below| properties.is_some() && below.is_object());
    for (name, written) in own.chain(others.map(|below| ("*", below))) {
        let below = resolve(root, written);
        let path = if prefix.is_empty() {
            name.to_owned()
        } else {
            format!("{prefix}.{name}")
        };
        let default = match written.get("default").or_else(|| below.get("default")) {
            Some(Value::Object(map)) if map.is_empty() => String::new(),
            Some(Value::Array(list)) if list.is_empty() => String::new(),
            Some(Value::String(text)) => format!("`{text}`"),
            Some(value) => format!("`{value}`"),
            None if required.contains(&name) => "required".to_owned(),
            None => String::new(),
        };
        let about = schema_descriptions::description(written)
            .or_else(|| schema_descriptions::description(below))
            .unwrap_or_default();
        let cell = |text: &str| text.replace('|', "\\|").replace('\n', " ");
        page.push_str(&format!(
            "| `{path}` | {} | {default} | {} |\n",
            cell(&schema_descriptions::schema(below)),
            cell(&about)
        ));
        rows(page, root, below, &path, depth - 1);
        if let Some(items) = below.get("items") {
            rows(page, root, items, &format!("{path}[]"), depth - 1);
        }
        for choice in ["allOf", "anyOf", "oneOf"] {
            for branch in below
                .get(choice)
                .and_then(Value::as_array)
                .into_iter()
                .flatten()
            {
                rows(page, root, branch, &path, depth - 1);
            }
        }
    }
}
