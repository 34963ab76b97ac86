//! Generates the reference of HTTP routes from the OpenAPI document and the kernel's access table.
#![expect(clippy::indexing_slicing, reason = "tests")]

use serde_json::Value;

use crate::{is_made_of_its_source, read};

const ACCESS_TABLE: &str = "kernel/src/api/auth/access_control.rs";

const INTRODUCTION: &str = "# HTTP routes and schemas

Generated from [openapi.json](openapi.json) and the kernel's access table. \
[HTTP API and JSON output](http.md) explains the conventions, and what parameters and fields mean.

## Routes

Each route names the least [role](../operate/access.md#roles-and-permissions) that can call it. \
A role \"in the namespace\" must be cluster-wide if the request covers all namespaces. Where no \
scope is given, the content of the request can require more: a write to `/v1/requests` needs the \
role of its command.

Parameters go in the query, and are optional strings unless marked. Any route can also respond \
with an [ErrorReport](#errorreport).
";

const SCHEMAS: &str = "
## Schemas

A required field must be in a request, and is always in a response. A name that ends in `Input` \
is the form that a request takes.
";

/// The role and scope of a route. The OpenAPI document has neither, so they are read from the
/// source of the table, where the role for writes follows the one for reads if they differ.
fn role(table: &str, method: &str, path: &str) -> String {
    let (_, row) = table.split_once(&format!("\"{path}\",")).unwrap();
    let (roles, rest) = row.split_once("Scope::").unwrap();
    let words = roles.split([' ', ',', '\n']);
    let mut roles = words.filter(|word| word.starts_with(char::is_uppercase));
    let first = roles.next().unwrap();
    let role = match roles.next() {
        Some(write_role) if method != "get" => write_role,
        _ => first,
    };
    if role == "PUBLIC" {
        return "none".to_owned();
    }
    let scope = rest.split([')', ',']).next().unwrap();
    let scopes = [
        ("Unscoped", ""),
        ("Cluster", ", cluster-wide"),
        ("Namespace", " in the namespace"),
        ("MaybeObject", " in the namespace"),
        ("Object", " in the object's namespace"),
        ("Task", " in the task's namespace"),
    ];
    let (_, scope) = scopes.into_iter().find(|it| it.0 == scope).unwrap();
    format!("`{}`{scope}", role.to_lowercase())
}

fn join(values: &[Value], separator: &str, show: impl Fn(&Value) -> String) -> String {
    values.iter().map(show).collect::<Vec<_>>().join(separator)
}

fn is_required(schema: &Value, field: &str) -> bool {
    let names = schema["required"].as_array();
    names.is_some_and(|names| names.iter().any(|it| it.as_str() == Some(field)))
}

/// A schema on one line, with links to the schemas that it refers to.
fn type_of(schema: &Value) -> String {
    if let Some(reference) = schema["$ref"].as_str() {
        let name = reference.trim_start_matches("#/components/schemas/");
        format!("[{name}](#{})", name.to_lowercase())
    } else if let Some(constant) = schema.get("const") {
        format!("`{constant}`")
    } else if let Some(constants) = schema["enum"].as_array() {
        join(constants, ", ", |it| format!("`{it}`"))
    } else if let Some(choices) = schema["anyOf"].as_array().or(schema["oneOf"].as_array()) {
        join(choices, " or ", type_of)
    } else if let Some(items) = schema["prefixItems"].as_array() {
        format!("tuple of {}", join(items, " and ", type_of))
    } else if let Some(names) = schema["type"].as_array() {
        join(names, " or ", |it| named_type(schema, it.as_str().unwrap()))
    } else {
        named_type(schema, schema["type"].as_str().unwrap_or("any"))
    }
}

fn named_type(schema: &Value, name: &str) -> String {
    let values = &schema["additionalProperties"];
    match (name, schema["properties"].as_object()) {
        ("array", _) => format!("array of {}", type_of(&schema["items"])),
        ("object", Some(fields)) => {
            let fields = fields.iter().map(|(field, value)| {
                let is_optional = !is_required(schema, field);
                let note = if is_optional { " (optional)" } else { "" };
                format!("`{field}`{note}: {}", type_of(value))
            });
            format!("{{{}}}", fields.collect::<Vec<_>>().join("; "))
        }
        ("object", None) if values.is_object() => format!("map of {}", type_of(values)),
        _ => name.to_owned(),
    }
}

/// The schema of a body, or else its media type, or else its description.
fn content(body: &Value) -> String {
    match body["content"].as_object().unwrap().iter().next() {
        Some((_, media)) if media.get("schema").is_some() => type_of(&media["schema"]),
        Some((media_type, _)) => format!("`{media_type}`"),
        None => body["description"].as_str().unwrap().to_owned(),
    }
}

fn parameter(declared: &Value) -> String {
    let name = declared["name"].as_str().unwrap();
    let is_optional = declared["required"].as_bool() != Some(true);
    match (declared["schema"]["type"].as_str().unwrap(), is_optional) {
        ("string", true) => format!("`{name}`"),
        ("string", false) => format!("`{name}` (required)"),
        (other, true) => format!("`{name}` ({other})"),
        (other, false) => format!("`{name}` ({other}, required)"),
    }
}

fn route(table: &str, method: &str, path: &str, operation: &Value) -> String {
    let summary = operation["summary"].as_str().unwrap();
    let mut text = format!("\n### {} {path}\n\n{summary}.\n\n", method.to_uppercase());
    text.push_str(&format!("- Role: {}\n", role(table, method, path)));
    let parameters = operation["parameters"].as_array().unwrap();
    if !parameters.is_empty() {
        let parameters = join(parameters, ", ", parameter);
        text.push_str(&format!("- Parameters: {parameters}\n"));
    }
    if let Some(body) = operation.get("requestBody") {
        text.push_str(&format!("- Body: {}\n", content(body)));
    }
    for (status, response) in operation["responses"].as_object().unwrap() {
        if status != "default" {
            text.push_str(&format!("- Response {status}: {}\n", content(response)));
        }
    }
    text
}

fn definition(name: &str, schema: &Value) -> String {
    let mut text = format!("\n### {name}\n\n");
    if let Some(fields) = schema["properties"].as_object() {
        text.push_str("| Field | Type | Required |\n|---|---|---|\n");
        for (field, value) in fields {
            let is_optional = !is_required(schema, field);
            let required = if is_optional { "no" } else { "yes" };
            let value = type_of(value);
            text.push_str(&format!("| `{field}` | {value} | {required} |\n"));
        }
    } else if let Some(choices) = schema["oneOf"].as_array() {
        let choices = join(choices, "\n- ", type_of);
        text.push_str(&format!("One of:\n\n- {choices}\n"));
    } else {
        text.push_str(&format!("Type: {}\n", type_of(schema)));
    }
    text
}

#[test]
fn the_route_reference_matches_the_openapi_document() {
    let document: Value = serde_json::from_str(&read("docs/reference/openapi.json")).unwrap();
    let source = read(ACCESS_TABLE);
    let (_, table) = source.split_once("const ROUTES").unwrap();
    let mut page = INTRODUCTION.to_owned();
    for (path, methods) in document["paths"].as_object().unwrap() {
        for (method, operation) in methods.as_object().unwrap() {
            page.push_str(&route(table, method, path, operation));
        }
    }
    page.push_str(SCHEMAS);
    for (name, schema) in document["components"]["schemas"].as_object().unwrap() {
        page.push_str(&definition(name, schema));
    }
    is_made_of_its_source("docs/reference/routes.md", &page);
}
