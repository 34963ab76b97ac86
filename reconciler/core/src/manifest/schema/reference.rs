//! Generates the manifest reference from the schemas.

use serde::Serialize;
use serde_json::{Value, json};

use super::envelope::envelope_schema;
use super::kinds::Kinds;
use super::normalize::resolve;
use super::template::{TEMPLATE, inline_template};
use crate::manifest::diagnostics::schema_descriptions;

/// Maximum nesting depth of documented fields.
const MAX_DEPTH: usize = 12;

/// The path of a field, and its other cells.
type Row = (String, String);

/// The documentation of one field.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct Field {
    /// The dotted path, with `[]` after a list; empty for the whole document.
    pub path: String,
    /// A description of the accepted values.
    #[serde(rename = "type")]
    pub values: String,
    /// The default value, unless that is an empty list or mapping.
    pub default: Option<String>,
    /// Whether a manifest must set it.
    pub required: bool,
    /// The field's description from the schema.
    pub description: String,
}

/// The document of a kind with this `spec` schema, followed by all of its fields.
pub fn fields_of(spec: &Value) -> Vec<Field> {
    let envelope = envelope_schema();
    let mut found = vec![Field {
        path: String::new(),
        values: schema_descriptions::schema(&envelope),
        default: None,
        required: false,
        description: schema_descriptions::description(spec).unwrap_or_default(),
    }];
    rows(&mut found, &envelope, &envelope, "", MAX_DEPTH);
    rows(&mut found, spec, spec, "spec", MAX_DEPTH);
    found
}

/// Markdown: one table of fields for the envelope, one for the task template and one for each kind.
pub fn reference(kinds: &Kinds) -> String {
    let mut page = String::from(
        "# Manifests\n\nGenerated from the schemas; do not edit.\n\n\
         Every document in a `.yaml` or `.yml` file has these common fields. Unknown fields are rejected.\n\n",
    );
    table(&mut page, &all_rows(&envelope_schema(), ""));
    let mut template = json!({"$ref": TEMPLATE});
    if inline_template(&mut template).is_ok() {
        page.push_str(
            "\n## Task template\n\nThe fields that describe a task, in every kind that runs tasks. \
             A kind's table repeats only those that it changes.\n\n",
        );
        let mut fields = all_rows(&template, "spec");
        fields.retain(|(path, _)| !path.starts_with("spec.init[].run."));
        table(&mut page, &fields);
    }
    for (name, kind) in kinds.all() {
        page.push_str(&format!("\n## {name}\n\n"));
        if let Some(about) = schema_descriptions::description(&kind.schema.json) {
            page.push_str(&format!("{about}\n\n"));
        }
        if let Some(framework) = &kind.framework {
            page.push_str(&format!("Handled by the framework `{framework}`.\n\n"));
        }
        let mut fields = all_rows(&kind.schema.json, "spec");
        for pointer in &kind.templates {
            let prefix = format!("spec{}", pointer.replace("/*", "[]").replace('/', "."));
            let shared = all_rows(&template, &prefix);
            page.push_str(&template_note(&prefix, &shared, &fields));
            fields.retain(|row| !shared.contains(row));
        }
        table(&mut page, &fields);
    }
    page
}

/// Links to the task template, and names the fields of it that a kind lacks.
fn template_note(prefix: &str, shared: &[Row], own: &[Row]) -> String {
    let lacking = shared
        .iter()
        .filter(|(path, _)| own.iter().all(|it| it.0 != *path));
    let names = lacking.filter_map(|(path, _)| path.strip_prefix(prefix)?.strip_prefix('.'));
    let names: Vec<&str> = names.filter(|name| !name.contains('.')).collect();
    let except = match names.is_empty() {
        true => String::new(),
        false => format!(", except `{}`", names.join("`, `")),
    };
    format!("`{prefix}` has the fields of the [task template](#task-template){except}.\n\n")
}

fn table(page: &mut String, rows: &[Row]) {
    page.push_str("| Field | Type | Default | Description |\n|---|---|---|---|\n");
    page.extend(
        rows.iter()
            .map(|(path, cells)| format!("| `{path}` | {cells} |\n")),
    );
}

fn all_rows(schema: &Value, prefix: &str) -> Vec<Row> {
    let mut found = Vec::new();
    rows(&mut found, schema, schema, prefix, MAX_DEPTH);
    found.into_iter().map(markdown_row).collect()
}

fn markdown_row(field: Field) -> Row {
    let default = match field.default {
        Some(default) => format!("`{default}`"),
        None if field.required => "required".to_owned(),
        None => String::new(),
    };
    let cell = |text: &str| text.replace('|', "\\|").replace('\n', " ");
    (
        field.path,
        format!(
            "{} | {default} | {}",
            cell(&field.values),
            cell(&field.description)
        ),
    )
}

fn rows(found: &mut Vec<Field>, root: &Value, schema: &Value, prefix: &str, depth: usize) {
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
    // Additional properties are listed as `*`.
    let others = schema.get("additionalProperties");
    let others = others.filter(|below| properties.is_some() && below.is_object());
    for (name, written) in own.chain(others.map(|below| ("*", below))) {
        let below = resolve(root, written);
        let path = if prefix.is_empty() {
            name.to_owned()
        } else {
            format!("{prefix}.{name}")
        };
        let default = written.get("default").or_else(|| below.get("default"));
        found.push(Field {
            path: path.clone(),
            values: schema_descriptions::schema(below),
            default: default.and_then(|default| match default {
                Value::Object(map) if map.is_empty() => None,
                Value::Array(list) if list.is_empty() => None,
                Value::String(text) => Some(text.clone()),
                value => Some(value.to_string()),
            }),
            required: default.is_none() && required.contains(&name),
            description: schema_descriptions::description(written)
                .or_else(|| schema_descriptions::description(below))
                .unwrap_or_default(),
        });
        rows(found, root, below, &path, depth - 1);
        if let Some(items) = below.get("items") {
            rows(found, root, items, &format!("{path}[]"), depth - 1);
        }
        for choice in ["allOf", "anyOf", "oneOf"] {
            for branch in below
                .get(choice)
                .and_then(Value::as_array)
                .into_iter()
                .flatten()
            {
                rows(found, root, branch, &path, depth - 1);
            }
        }
    }
}
