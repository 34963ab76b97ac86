//! Adds the placement constraints that a kind imposes on its tasks. They become part of the
//! normalized specification, so later stages treat them like those of a manifest.

use kelson_model::spec::normalize_numbers;
use serde_json::{Map, Value, json};

use super::validate::Schema;

/// The schema keyword that lists them, next to the template's `$ref`.
pub(crate) const CONSTRAINTS_KEYWORD: &str = "x-kelson-constraints";

/// Validates and normalizes the constraints like those of a manifest.
///
/// # Errors
/// The first error, addressed to the framework's author.
pub(crate) fn check(imposed: &mut Value, template: &Map<String, Value>) -> Result<(), String> {
    normalize_numbers(imposed);
    let fields = template.get("properties");
    let list = fields.and_then(|it| it.pointer("/placement/properties/constraints"));
    let list = Schema::compile(list.cloned().unwrap_or_default())?;
    match list
        .problems(imposed, &format!("/{CONSTRAINTS_KEYWORD}"))
        .first()
    {
        Some((_, error)) => Err(error.to_string()),
        None => Ok(()),
    }
}

/// Appends the missing constraints, so that the template's own keep the indices used in
/// diagnostics. Values of the wrong type are left to schema validation.
pub(crate) fn append(facets: &[&Value], template: &mut Map<String, Value>) {
    let lists = facets
        .iter()
        .filter_map(|it| it.get(CONSTRAINTS_KEYWORD)?.as_array());
    for constraint in lists.flatten() {
        if let Value::Object(placement) = template.entry("placement").or_insert(json!({}))
            && let Value::Array(all) = placement.entry("constraints").or_insert(json!([]))
            && !all.contains(constraint)
        {
            all.push(constraint.clone());
        }
    }
}
