//! Checks the fields that a scheduler names against its schemas, in native builds only.
//!
//! The compiler cannot do that: manifests spell fields differently from structs, and no struct has
//! those of the task template.

use std::cell::RefCell;
use std::collections::BTreeSet;
use std::sync::LazyLock;

use serde_json::Value;

use crate::describe::Description;
use crate::problem::Problem;
use crate::template::list;

/// Stands for any index or key in brackets.
const ANY: &str = "*";

static TEMPLATE: LazyLock<Value> = LazyLock::new(|| {
    serde_json::from_str(include_str!("../wit/schemas/template.json")).unwrap_or_default()
});

/// The field that the kernel adds to a kind that opts in to autoscaling.
static AUTOSCALE: LazyLock<Value> =
    LazyLock::new(|| serde_json::json!({"properties": {"autoscale": {"type": "object"}}}));

thread_local! {
    /// What [`field!`](crate::field) has named in this call, as `/ports/*/name`.
    static NAMED: RefCell<BTreeSet<&'static str>> = RefCell::default();
}

pub(crate) fn note(path: &'static str) {
    NAMED.with_borrow_mut(|named| named.insert(path));
}

/// Makes a call, which fails if it names a field that no schema has.
pub(crate) fn checked<T>(
    describe: fn() -> Description,
    call: impl FnOnce() -> Result<T, String>,
) -> Result<T, String> {
    NAMED.take();
    let answer = call();
    let named = NAMED.take();
    if named.is_empty() {
        return answer;
    }
    let described = describe();
    let kinds = described.kinds.iter().map(|kind| &kind.schema);
    let schemas = Vec::from_iter(kinds.chain(&described.config_schema));
    for path in named {
        let steps = steps(path);
        if !schemas
            .iter()
            .any(|it| has(it, &steps) || has_within(it, &steps))
        {
            let field = steps.join(".").replace(".*", "[…]");
            return Err(format!(
                "field!({field}) is not a field: use its name in manifests"
            ));
        }
    }
    answer
}

/// Fails if a problem refers to a field that its kind does not have.
pub(crate) fn check_problems(
    described: &Description,
    kind: &str,
    problems: &[Problem],
) -> Result<(), String> {
    let known = described.kinds.iter().find(|it| it.kind == kind);
    for Problem { pointer, message } in problems {
        if known.is_some_and(|it| !has(&it.schema, &steps(pointer))) {
            return Err(format!(
                "'{message}' refers to {pointer}, which is not a field of {kind}"
            ));
        }
    }
    Ok(())
}

fn steps(path: &str) -> Vec<String> {
    let plain = |step: &str| step.replace("~1", "/").replace("~0", "~");
    path.split('/').skip(1).map(plain).collect()
}

/// A schema, and the others that apply to the same value.
fn sides(schema: &Value) -> Vec<&Value> {
    let choices = ["oneOf", "anyOf", "allOf"].map(|keyword| list(&schema[keyword]));
    let template = match schema["$ref"].as_str() {
        Some(crate::schema::TEMPLATE) => Some(&*TEMPLATE),
        // Init steps refer to the template's own `run`.
        Some("#/properties/run") => TEMPLATE.pointer("/properties/run"),
        _ => None,
    };
    let autoscale = (schema["x-kelson-autoscale"] == true).then(|| &*AUTOSCALE);
    let others = choices
        .into_iter()
        .flatten()
        .chain(template)
        .chain(autoscale);
    others.flat_map(sides).chain([schema]).collect()
}

/// The schemas of a value's field or item.
fn below<'a>(schema: &'a Value, step: &str) -> Vec<&'a Value> {
    let mut found = Vec::new();
    for side in sides(schema) {
        let fields = side["properties"].as_object().into_iter().flatten();
        let meant = fields.filter(|(name, _)| step == ANY || *name == step);
        found.extend(meant.map(|(_, field)| field));
        found.extend(side.get("additionalProperties").filter(|it| **it != false));
        let patterns = side["patternProperties"].as_object();
        found.extend(patterns.into_iter().flat_map(|it| it.values()));
        if step == ANY || step.parse::<usize>().is_ok() {
            found.extend(side.get("items"));
            found.extend(list(&side["prefixItems"]));
        }
    }
    found
}

/// Whether the path exists. Any path exists below a schema that does not restrict its content.
fn has(schema: &Value, steps: &[String]) -> bool {
    let Some((step, rest)) = steps.split_first() else {
        return true;
    };
    let may_hold = |side: &Value| {
        side.get("type")
            .is_none_or(|it| it == "object" || it == "array")
    };
    below(schema, step).into_iter().any(|it| has(it, rest))
        || below(schema, ANY).is_empty() && sides(schema).into_iter().all(may_hold)
}

/// The same, starting from any part that has the first step, since a field may belong to an item.
fn has_within(schema: &Value, steps: &[String]) -> bool {
    let names = |side: &Value| {
        steps
            .first()
            .is_some_and(|it| side["properties"].get(it).is_some())
    };
    sides(schema).into_iter().any(names) && has(schema, steps)
        || below(schema, ANY)
            .into_iter()
            .any(|it| has_within(it, steps))
}

#[cfg(test)]
#[path = "spelling_tests.rs"]
mod tests;
