//! The constraints that a kind imposes on its tasks. They become part of the normal form, so that
//! nothing after it has to tell them from those of a manifest.

use kelson_model::spec::plain_numbers;
use serde_json::{Map, Value, json};

use super::validate::Schema;

/// Lists them in a schema, beside the name of the template.
pub(crate) const WORD: &str = "x-kelson-constraints";

/// Holds them to what the schema of the template asks of a manifest's, and spells them alike.
///
/// # Errors
/// Says the first thing that is wrong, for the author of the framework.
pub(crate) fn check(imposed: &mut Value, template: &Map<String, Value>) -> Result<(), String> {
    plain_numbers(imposed);
    let fields = template.get("properties");
    let list = fields.and_then(|it| it.pointer("/placement/properties/constraints"));
    let list = Schema::compile(list.cloned().unwrap_or_default())?;
    match list.problems(imposed, &format!("/{WORD}")).first() {
        Some((_, unfit)) => Err(unfit.to_string()),
        None => Ok(()),
    }
}

/// Adds those that a template lacks, behind its own: these keep their places, by which faults are
/// told. What has the wrong type is left for the schema to tell.
pub(crate) fn append(facets: &[&Value], template: &mut Map<String, Value>) {
    let lists = facets.iter().filter_map(|it| it.get(WORD)?.as_array());
    for constraint in lists.flatten() {
        if let Value::Object(placement) = template.entry("placement").or_insert(json!({}))
            && let Value::Array(all) = placement.entry("constraints").or_insert(json!([]))
            && !all.contains(constraint)
        {
            all.push(constraint.clone());
        }
    }
}
