//! Generates the registry of `template_fields.rs` from the annotations in the task template schema.

use std::collections::BTreeMap;
use std::error::Error;
use std::path::Path;

use serde::Deserialize;
use serde_json::Value;

const SCHEMA: &str = "../../wit/schemas/template.json";

/// The value of `x-kelson-field`. CONTRIBUTING.md describes its keys.
#[derive(Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
struct Annotation {
    since: u32,
    needs: Option<String>,
    #[serde(default)]
    scope: Scope,
    #[serde(default)]
    known_as: Vec<String>,
    example: Option<String>,
}

#[derive(Debug, Default, Deserialize)]
#[serde(rename_all = "camelCase")]
enum Scope {
    #[default]
    Any,
    Container,
    Task,
}

fn main() -> Result<(), Box<dyn Error>> {
    println!("cargo::rerun-if-changed={SCHEMA}");
    let schema = serde_json::from_slice(&std::fs::read(SCHEMA)?)?;
    let mut annotations = BTreeMap::new();
    collect(&schema, &[], &mut annotations);
    let mut code = String::new();
    for (path, annotation) in annotations {
        let Annotation {
            since,
            needs,
            scope,
            known_as,
            example,
        } = Annotation::deserialize(annotation)
            .map_err(|error| format!("{SCHEMA}: {path}: {error}"))?;
        let needs = needs.unwrap_or_else(|| format!("TEMPLATE_V{since}"));
        let label = path.replace(".*", "[]");
        code += &format!(
            "Field {{ path: {path:?}, label: {label:?}, since: {since}, needs: Capability::{needs}, \
             scope: Scope::{scope:?}, known_as: &{known_as:?}, example: {example:?} }},\n"
        );
    }
    let file = Path::new(&std::env::var("OUT_DIR")?).join("template_fields.rs");
    Ok(std::fs::write(file, format!("&[{code}]"))?)
}

/// Finds the annotations at and below a schema, by dotted path.
fn collect<'a>(schema: &'a Value, path: &[&str], found: &mut BTreeMap<String, &'a Value>) {
    for (keyword, value) in schema.as_object().into_iter().flatten() {
        match keyword.as_str() {
            "x-kelson-field" => found.extend([(path.join("."), value)]),
            "properties" => {
                for (name, field) in value.as_object().into_iter().flatten() {
                    collect(field, &[path, &[name]].concat(), found);
                }
            }
            "items" | "additionalProperties" => collect(value, &[path, &["*"]].concat(), found),
            "then" | "else" => collect(value, path, found),
            "allOf" | "anyOf" | "oneOf" => {
                for branch in value.as_array().into_iter().flatten() {
                    collect(branch, path, found);
                }
            }
            _ => {}
        }
    }
}
