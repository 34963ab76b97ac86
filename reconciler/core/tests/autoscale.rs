//! The field `autoscale` of a kind that opts in, and the plan's warnings about it.

use kelson_model::framework::{Description, KindDescription};
use kelson_reconciler_core::manifest::{Kinds, ParseCache};
use kelson_reconciler_core::plan::autoscale_warnings;
use serde_json::{Value, json};

use crate::support::plans::plan_in;
use crate::support::{accepted_all, load_with};

fn kinds(fields: &Value) -> Kinds {
    let description = Description {
        name: "pool".to_owned(),
        version: "1".to_owned(),
        kinds: vec![KindDescription {
            kind: "Pool".to_owned(),
            schema: json!({"type": "object", "x-kelson-autoscale": true, "additionalProperties": false, "properties": fields}),
            templates: Vec::new(),
            count: Some("/workers".to_owned()),
        }],
        config_schema: None,
    };
    Kinds::new([("pool", &description)]).0
}

#[test]
fn the_field_has_no_default_and_yields_to_one_of_the_kind() {
    let normal = |fields: Value, spec: Value| kinds(&fields).normalise("Pool", &spec).ok();
    assert_eq!(normal(json!({}), json!({})), Some(json!({})));
    assert_eq!(
        normal(json!({}), json!({"autoscale": {"max": 2}})),
        Some(json!({"autoscale": {"min": 1, "max": 2}}))
    );
    assert_eq!(normal(json!({}), json!({"autoscale": true})), None);
    assert!(
        normal(
            json!({"autoscale": {"type": "boolean"}}),
            json!({"autoscale": true})
        )
        .is_some()
    );
}

#[test]
fn a_plan_warns_if_the_count_field_changes_in_vain() {
    let kinds = kinds(&json!({"workers": {"type": "integer", "default": 1}}));
    let load = |spec: &str| {
        let text =
            format!("apiVersion: kelson/v1\nkind: Pool\nmetadata: {{name: a}}\nspec: {spec}\n");
        let loaded = load_with(
            &[("a.yaml", text.as_bytes())],
            &kinds,
            &mut ParseCache::default(),
        );
        assert!(loaded.faults.is_empty(), "{:?}", loaded.faults);
        loaded
    };
    let observed = accepted_all(&load("{autoscale: {max: 9, cpu: 70%}}"));
    let warnings = |spec: &str| {
        let loaded = load(spec);
        let plan = plan_in(&loaded, &observed, &[], false);
        String::from_iter(
            autoscale_warnings(&plan, &loaded, &observed, &kinds)
                .into_iter()
                .map(|it| it.message),
        )
    };
    assert!(
        warnings("{workers: 3, autoscale: {max: 9, cpu: 70%}}")
            .contains("spec.workers has no effect")
    );
    assert_eq!(warnings("{autoscale: {max: 5, cpu: 70%}}"), "");
}

#[test]
fn a_number_in_place_of_a_percentage_gets_a_valid_example() {
    let kinds = kinds(&json!({"tolerance": {"type": "string", "default": "1%"}}));
    for (spec, example) in [
        ("{tolerance: 0.05}", "1%"),
        ("{autoscale: {max: 2, cpu: 70}}", "70%"),
    ] {
        let text =
            format!("apiVersion: kelson/v1\nkind: Pool\nmetadata: {{name: a}}\nspec: {spec}\n");
        let loaded = load_with(
            &[("a.yaml", text.as_bytes())],
            &kinds,
            &mut ParseCache::default(),
        );
        let hints = String::from_iter(loaded.faults.iter().map(|it| &*it.hint));
        assert_eq!(hints, format!("write a percentage, such as {example}"));
    }
}
