//! Constraints that a kind has for all its tasks.
#![expect(clippy::unwrap_used, clippy::indexing_slicing, reason = "tests")]

use kelson_model::framework::Description;
use kelson_reconciler_core::diff::diff_manual_changes;
use kelson_reconciler_core::manifest::{Kinds, LoadedCommit, ParseCache};
use kelson_reconciler_core::plan::{PlanContext, StepKind};
use serde_json::{Value, json};

use crate::support::plans::plan;
use crate::support::{accepted, accepted_all, first_of, load_with, set_manually};

fn is(attribute: &str, value: &str) -> Value {
    json!({"attribute": attribute, "is": value})
}

fn many(count: usize) -> Value {
    (0..count).map(|it| is(&format!("a{it}"), "b")).collect()
}

fn template(constraints: &Value) -> Value {
    json!({"$ref": "urn:kelson:template", "x-kelson-constraints": constraints})
}

fn compile(schema: &Value) -> Result<Kinds, String> {
    let kind = json!({"kind": "Trainer", "schema": schema, "templates": [""]});
    let description = json!({"name": "gym", "version": "1", "kinds": [kind]});
    let description: Description = serde_json::from_value(description).unwrap();
    let (kinds, errors) = Kinds::new([("gym", &description)]);
    errors.first().map_or(Ok(kinds), |it| Err(it.to_string()))
}

fn needing(gpu: &str) -> Kinds {
    compile(&template(&json!([is("gpu", gpu)]))).unwrap()
}

/// `more` begins in line 6.
fn load(kinds: &Kinds, more: &str) -> LoadedCommit {
    let text = format!(
        "apiVersion: kelson/v1\nkind: Trainer\nmetadata: {{name: a}}\nspec:\n  \
         run: {{command: train}}\n  {more}\n"
    );
    load_with(
        &[("a.yaml", text.as_bytes())],
        kinds,
        &mut ParseCache::default(),
    )
}

fn placed(constraints: &Value) -> String {
    format!("placement:\n    constraints: {constraints}")
}

#[test]
fn those_of_the_kind_come_once_behind_those_of_the_manifest() {
    let (kinds, gpu, disk) = (needing("a100"), is("gpu", "a100"), is("disk", "ssd"));
    for (more, meant) in [
        (String::new(), json!([gpu])),
        (placed(&json!([])), json!([gpu])),
        (placed(&json!([disk])), json!([disk, gpu])),
        (placed(&json!([gpu, disk])), json!([gpu, disk])),
    ] {
        let spec = first_of(&load(&kinds, &more)).desired.spec.value();
        assert_eq!(spec["placement"]["constraints"], meant);
        assert_eq!(kinds.normalise("Trainer", &spec).unwrap(), spec);
    }
}

#[test]
fn each_listed_template_gets_those_that_stand_beside_its_name() {
    let (outer, inner) = (json!([is("gpu", "a100")]), json!([is("disk", "ssd")]));
    let mut schema = template(&outer);
    schema["properties"] = json!({"parts": {"items": template(&inner)}});
    let run = json!({"command": "train"});
    let spec = json!({"run": run, "parts": [{"run": run}, {"run": run}]});
    let spec = compile(&schema)
        .unwrap()
        .normalise("Trainer", &spec)
        .unwrap();
    let all = [&spec, &spec["parts"][0], &spec["parts"][1]];
    assert_eq!(
        all.map(|it| &it["placement"]["constraints"]),
        [&outer, &inner, &inner]
    );
}

#[test]
fn a_kind_with_a_bad_one_is_refused() {
    for (schema, words) in [
        (
            template(&json!([{"attribute": "rack", "maxPer": 0}])),
            "maxPer is",
        ),
        (template(&json!([{"attribute": "rack"}])), "unique"),
        (template(&is("gpu", "a100")), "list"),
        (template(&many(33)), "32"),
        (json!({"x-kelson-constraints": []}), "must be next to"),
    ] {
        let message = compile(&schema).unwrap_err();
        assert!(
            message.contains("kind Trainer: x-kelson-constraints") && message.contains(words),
            "{message}"
        );
    }
}

#[test]
fn an_error_of_the_manifest_is_reported_at_its_position_and_both_count_towards_the_limit() {
    let kinds = needing("a100");
    assert!(load(&kinds, &placed(&many(31))).faults.is_empty());
    for (more, place, words) in [
        (placed(&many(32)), (7, 18), "has 32 and its kind adds 1"),
        (placed(&json!([is("", "b")])), (7, 32), "attribute"),
        (placed(&json!(3)), (7, 18), "list"),
        ("placement: 3".to_owned(), (6, 14), "placement"),
    ] {
        let loaded = load(&kinds, &more);
        assert_eq!(loaded.faults.len(), 1, "{:?}", loaded.faults);
        let fault = &loaded.faults[0];
        assert_eq!((fault.line, fault.column), place);
        assert!(fault.message.contains(words), "{fault:?}");
    }
}

#[test]
fn a_manually_set_list_gets_them_back_and_they_are_no_drift() {
    let kinds = needing("a100");
    let mut live = accepted(&first_of(&load(&kinds, "")).desired);
    let before = live.spec.value();
    set_manually(&mut live, "/placement/constraints", json!([]), "alice");
    let changed = kinds.validate_change("Trainer", &before, &live.spec.value());
    assert_eq!(changed.outcome, Ok(before));
    assert!(diff_manual_changes(&live, Some(&kinds)).is_empty());
}

#[test]
fn an_upgrade_that_changes_them_updates_the_workload() {
    let observed = accepted_all(&load(&needing("a100"), ""));
    for (gpu, meant) in [("a100", vec![]), ("h100", vec![(StepKind::Update, false)])] {
        let kinds = needing(gpu);
        let context = PlanContext {
            source: "dev",
            kinds: Some(&kinds),
            ..PlanContext::default()
        };
        let steps = plan(&load(&kinds, ""), &observed, context).steps;
        let steps: Vec<_> = steps.iter().map(|it| (it.kind, it.is_drift)).collect();
        assert_eq!(steps, meant);
    }
}
