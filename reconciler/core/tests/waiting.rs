//! A framework and its objects in one commit: an object that cannot be validated yet waits, and is
//! no error.
#![expect(clippy::unwrap_used, reason = "tests")]

use kelson_model::framework::{Description, KindDescription};
use kelson_model::id::Digest;
use kelson_reconciler_core::manifest::{
    FrameworkScope, Kinds, LoadedCommit, ParseCache, check_frameworks,
};
use kelson_reconciler_core::plan::{PlanContext, SkipReason};
use serde_json::{Value, json};

use crate::support::plans::{Observed, plan};
use crate::support::{load_with, places, resolved};

const FRAMEWORK: &str = "apiVersion: kelson/v1\nkind: Framework\nmetadata: {name: birds}\nspec: {component: {path: site/index.html}}\n";
const COMPONENT: &[u8] = b"<h1>hello</h1>\n";
const GEESE: &str = "apiVersion: kelson/v1\nkind: Flock\nmetadata: {name: geese}\nspec:\n  birds: 3\n  song: honk\n";

/// The framework as it describes itself when this component is in force: its flocks take these
/// fields.
fn birds(component: &[u8], fields: Value) -> Kinds {
    let description = Description {
        name: "birds".to_owned(),
        version: "1".to_owned(),
        kinds: vec![KindDescription {
            kind: "Flock".to_owned(),
            schema: json!({"type": "object", "additionalProperties": false, "properties": fields}),
            templates: Vec::new(),
            count: None,
        }],
        config_schema: None,
    };
    let (kinds, errors) = Kinds::new([("birds", &description)]);
    assert_eq!(errors, []);
    let standing = FrameworkScope {
        component: Some(Digest::of(component)),
        namespace: "default".parse().unwrap(),
        namespaces: Vec::new(),
        is_built_in: false,
    };
    kinds.with_scopes([("birds".to_owned(), standing)].into())
}

fn silent() -> Value {
    json!({"birds": {"type": "integer"}})
}

fn without_frameworks() -> Kinds {
    Kinds::new([]).0
}

fn checked(files: &[(&str, &str)], kinds: &Kinds) -> LoadedCommit {
    let files: Vec<(&str, &[u8])> = files
        .iter()
        .map(|(path, text)| (*path, text.as_bytes()))
        .collect();
    let loaded = load_with(&files, kinds, &mut ParseCache::default());
    check_frameworks(resolved(loaded), kinds)
}

fn waiting(loaded: &LoadedCommit) -> Vec<&str> {
    let waiting = loaded.waiting.iter();
    waiting.map(|it| it.key.name.as_str()).collect()
}

#[test]
fn a_framework_and_an_object_of_its_kind_can_share_a_file() {
    let both = format!("{FRAMEWORK}---\n{GEESE}");
    let loaded = checked(&[("birds.yaml", &both)], &without_frameworks());
    assert_eq!(places(&loaded.faults), Vec::<String>::new());
    assert_eq!(waiting(&loaded), ["geese"]);
    assert_eq!(loaded.objects.first().unwrap().desired.key.name, "birds");
    // The invalid file reports its own error, and causes none for another framework's kind.
    let typo = both.replace("{name: geese}", "{nmae: geese}");
    let duck = GEESE.replace("geese", "ducks");
    let loaded = checked(
        &[("birds.yaml", &typo), ("ducks.yaml", &duck)],
        &without_frameworks(),
    );
    let files = loaded.faults.iter().map(|it| &*it.file);
    assert!(files.clone().count() > 0 && files.clone().all(|it| it == "birds.yaml"));
    assert_eq!(waiting(&loaded), ["ducks"]);
}

#[test]
fn a_field_that_an_upgrade_of_the_same_commit_may_bring_waits_for_it() {
    let files = [("birds.yaml", FRAMEWORK), ("geese.yaml", GEESE)];
    let before = birds(b"another", silent());
    let loaded = checked(&files, &before);
    assert_eq!(places(&loaded.faults), Vec::<String>::new());
    assert_eq!(waiting(&loaded), ["geese"]);
    let plan = plan(&loaded, &Observed::new(), PlanContext::default());
    let waits = plan.report.iter().find(|it| it.object.name == "geese");
    let waits = waits.unwrap();
    assert_eq!(waits.why, SkipReason::WaitsForFramework);
    for word in ["framework birds", "`song`"] {
        assert!(waits.message.contains(word), "{}", waits.message);
    }
    // The schema of the new version counts as soon as it is known.
    let silent_still = checked(&files, &birds(COMPONENT, silent()));
    assert_eq!(places(&silent_still.faults), ["K0102 geese.yaml:6:3"]);
    assert!(silent_still.waiting.is_empty());
    let sings = json!({"birds": {"type": "integer"}, "song": {"type": "string"}});
    let loaded = checked(&files, &birds(COMPONENT, sings));
    assert_eq!((loaded.faults.len(), loaded.waiting.len()), (0, 0));
    assert_eq!(loaded.objects.len(), 2);
}

#[test]
fn an_object_to_be_renamed_stays_while_its_new_manifest_waits() {
    let before = birds(b"another", silent());
    let old = GEESE.replace("  song: honk\n", "");
    let old = checked(&[("geese.yaml", &old)], &before);
    let mut observed = Observed::new();
    for it in old.objects.iter() {
        observed.insert(
            it.desired.key.clone(),
            crate::support::accepted(&it.desired),
        );
    }
    let renamed = "{name: swans, lifecycle: {movedFrom: {name: geese}}}";
    let new = GEESE.replace("{name: geese}", renamed);
    let loaded = checked(&[("birds.yaml", FRAMEWORK), ("geese.yaml", &new)], &before);
    assert_eq!((waiting(&loaded), observed.len()), (vec!["swans"], 1));
    let context = PlanContext {
        source: "dev",
        ..PlanContext::default()
    };
    assert_eq!(plan(&loaded, &observed, context).to_prune().count(), 0);
}

#[test]
fn nothing_waits_for_a_component_that_will_not_be_activated() {
    let files = [("birds.yaml", FRAMEWORK), ("geese.yaml", GEESE)];
    let refused = [("birds".to_owned(), Digest::of(COMPONENT))];
    let kinds = birds(b"another", silent()).with_rejected(refused.clone().into());
    let loaded = checked(&files, &kinds);
    assert_eq!(places(&loaded.faults), ["K0102 geese.yaml:6:3"]);
    let loaded = checked(&files, &without_frameworks().with_rejected(refused.into()));
    assert_eq!(places(&loaded.faults), ["K0115 geese.yaml:2:7"]);
}

#[test]
fn an_object_that_waits_for_a_blocked_component_reports_that() {
    let files = [("birds.yaml", FRAMEWORK), ("geese.yaml", GEESE)];
    let why = "it would handle kind Swan no more".to_owned();
    let held = [(("birds".to_owned(), Digest::of(COMPONENT)), why)];
    for before in [birds(b"another", silent()), without_frameworks()] {
        let loaded = checked(&files, &before.with_held(held.clone().into()));
        assert_eq!(waiting(&loaded), ["geese"]);
        let plan = plan(&loaded, &Observed::new(), PlanContext::default());
        let geese = plan.report.iter().find(|it| it.object.name == "geese");
        let geese = geese.unwrap();
        assert_eq!(geese.why, SkipReason::FrameworkHeld);
        for word in ["framework birds", "held", "kind Swan no more"] {
            assert!(geese.message.contains(word), "{}", geese.message);
        }
    }
    // Another component of it is not the blocked one.
    let other = [(("birds".to_owned(), Digest::of(b"third")), String::new())];
    let loaded = checked(&files, &birds(b"another", silent()).with_held(other.into()));
    let plan = plan(&loaded, &Observed::new(), PlanContext::default());
    let mut reported = plan.report.iter();
    assert!(reported.any(|it| it.why == SkipReason::WaitsForFramework));
}

#[test]
fn an_object_that_is_invalid_for_both_versions_is_an_error_during_an_upgrade() {
    let before = birds(b"another", silent());
    let typo = GEESE.replace("metadata", "metdata");
    let loaded = checked(&[("birds.yaml", FRAMEWORK), ("geese.yaml", &typo)], &before);
    assert!(loaded.invalid_files.contains("geese.yaml"));
    assert!(loaded.waiting.is_empty());
    // Without an upgrade, all errors of a file are reported together.
    let two = format!("{GEESE}---\n{}", GEESE.replace("birds: 3", "brids: 3"));
    let loaded = checked(&[("geese.yaml", &two)], &before);
    assert!(loaded.faults.len() >= 3, "{:?}", places(&loaded.faults));
}

#[test]
fn the_same_file_is_parsed_once_whatever_it_waits_for() {
    let kinds = birds(b"another", silent());
    let mut cache = ParseCache::default();
    let files: [(&str, &[u8]); 2] = [
        ("birds.yaml", FRAMEWORK.as_bytes()),
        ("geese.yaml", GEESE.as_bytes()),
    ];
    load_with(&files, &kinds, &mut cache);
    let loaded = load_with(&files[1..], &kinds, &mut cache);
    assert_eq!(cache.parsed(), 2);
    assert_eq!(places(&loaded.faults), ["K0102 geese.yaml:6:3"]);
}
