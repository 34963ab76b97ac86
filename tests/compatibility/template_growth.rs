//! The task template may gain fields without affecting schedulers that are already built.

use std::path::Path;
use std::process::Command;

use kelson_model::template::TaskTemplate;
use kelson_model::template_fields::FIELDS;
use kelson_testkit::{Dev, TestRepo};
use serde_json::{Value, json};

use crate::difference::losses;
use crate::releases::{read_json, releases, root};

/// Precedes the blank space for field names in the component; see `sample/witness.rs`.
const MARKER: &[u8] = b"own-fields:";

/// The paths of the task template's fields in a release. Only the last release has a `wit.json`.
fn template_fields(release: &Path) -> Vec<String> {
    if let Ok(text) = std::fs::read_to_string(release.join("template-fields.txt")) {
        return text.lines().map(str::to_owned).collect();
    }
    let wit = read_json(&release.join("wit.json"));
    let fields = wit["template.json"].as_object().unwrap();
    fields.keys().cloned().collect()
}

/// The release's Witness component, with these names as integer fields of its kind.
fn witness(release: &Path, fields: &[&str]) -> Vec<u8> {
    let mut tar = Command::new("tar");
    tar.arg("-xOf").arg(release.join("data.tar.xz"));
    let output = tar.arg("witness.wasm").output().unwrap();
    assert!(output.status.success(), "{output:?}");
    let (mut component, names) = (output.stdout, fields.join(" "));
    let marker = component.windows(MARKER.len()).position(|it| it == MARKER);
    let space = &mut component[marker.unwrap() + MARKER.len()..][..names.len()];
    assert!(space.iter().all(|it| *it == b' '), "too many new fields");
    space.copy_from_slice(names.as_bytes());
    component
}

#[test]
fn a_released_scheduler_sees_canonical_values_and_its_own_fields_win_over_new_template_fields() {
    let template = read_json(&root().join("wit/schemas/template.json"));
    for release in releases() {
        let released = template_fields(&release);
        let names = template["properties"].as_object().unwrap().keys();
        let added = names.filter(|name| !released.contains(&format!(".{name}")));
        let own: Vec<&str> = added.map(String::as_str).chain(["colour"]).collect();

        let mut spec = json!({
            "run": {"command": "sleep", "args": ["600"], "env": {"MODE": "fast", "SELF": {"template": "${HOST}"}}},
            "resources": {"cpus": 0.05, "memory": "32768Ki", "disk": "1024Ki"},
            "stop": {"grace": "1m30s"},
        });
        let mut expected = json!({
            "run": spec["run"],
            "resources": {"cpus": "0.05", "memory": "32Mi", "disk": "1Mi"},
            "stop": {"grace": "90s"},
        });
        for name in &own {
            (spec[name], expected[name]) = (json!(7), json!(7));
        }
        let repo = TestRepo::init().unwrap();
        repo.write("witness.wasm", witness(&release, &own)).unwrap();
        let framework = json!({"component": {"path": "witness.wasm"}});
        for (kind, spec) in [("Framework", framework), ("Witness", spec)] {
            let manifest = format!(
                "apiVersion: kelson/v1\nkind: {kind}\nmetadata: {{name: witness}}\nspec: {spec}\n"
            );
            repo.write(&format!("kelson/{kind}.yaml"), manifest)
                .unwrap();
        }
        let commit = repo.commit("a framework with fields of its own").unwrap();
        let dev = Dev::builder().repo(repo.path()).start().unwrap();
        dev.settle(&commit).unwrap();

        assert_eq!(dev.running("Witness/witness").unwrap().len(), 1);
        let seen = dev.ok(&["frameworks", "call", "witness", "seen"]).unwrap();
        let seen: Value = serde_json::from_str(&seen).unwrap();
        assert_eq!(losses("", &expected, &seen["spec"]), [""; 0]);
    }
}

/// Lists the fields below a schema, with `*` for list items and map entries.
fn fields<'a>(schema: &'a Value, prefix: &str, found: &mut Vec<(String, &'a Value)>) {
    for (name, field) in schema["properties"].as_object().into_iter().flatten() {
        found.push((format!("{prefix}{name}"), field));
        fields(field, &format!("{prefix}{name}."), found);
    }
    for (keyword, step) in [
        ("items", "*."),
        ("additionalProperties", "*."),
        ("then", ""),
        ("else", ""),
    ] {
        if let Some(inner) = schema.get(keyword) {
            fields(inner, &format!("{prefix}{step}"), found);
        }
    }
    for keyword in ["allOf", "anyOf", "oneOf"] {
        for branch in schema[keyword].as_array().into_iter().flatten() {
            fields(branch, prefix, found);
        }
    }
}

#[test]
fn every_template_field_after_version_2_is_registered_and_has_no_default() {
    let template = read_json(&root().join("wit/schemas/template.json"));
    let released = template_fields(&root().join("tests/compatibility/fixtures/24fd0100"));
    let mut old: Vec<String> = released
        .iter()
        .map(|it| it.trim_start_matches('.').replace("[]", ".*"))
        .collect();
    // The fixture omits conditional schemas.
    old.extend(["run.env.*.secretRef", "run.env.*.digest"].map(str::to_owned));
    let mut new = Vec::new();
    fields(&template, "", &mut new);
    new.retain(|(path, _)| !old.contains(path));
    for (path, _) in &new {
        let is_covered = FIELDS
            .iter()
            .any(|it| format!("{path}.").starts_with(&format!("{}.", it.path)));
        assert!(is_covered, "add x-kelson-field to {path}");
    }
    for field in FIELDS {
        let schema = new.iter().find(|(path, _)| path == field.path);
        assert!(
            schema.is_some_and(|(_, it)| it.get("default").is_none()),
            "{} needs a schema without a default",
            field.path
        );
        assert!(
            kelson_model::capability::Capability::ALL.contains(&field.needs),
            "{field:?}"
        );
    }
}

/// A value that sets every field of a schema, including those that exclude each other.
fn full_example(schema: &Value, root: &Value) -> Value {
    let nested = |it| full_example(it, root);
    if let Some(reference) = schema["$ref"].as_str() {
        return nested(root.pointer(&reference[1..]).unwrap());
    }
    if let Some(fields) = schema["properties"].as_object() {
        return fields.iter().map(|(name, it)| (name, nested(it))).collect();
    }
    if let Some(choices) = schema["enum"].as_array() {
        return choices.last().unwrap().clone();
    }
    match schema["format"].as_str().or(schema["type"].as_str()) {
        Some("array") => json!([nested(&schema["items"])]),
        Some("object") => json!({"key": nested(&schema["additionalProperties"])}),
        Some("boolean") => json!(true),
        Some("integer") => json!(7),
        Some("duration") => json!("7s"),
        Some("bytes") => json!("7Mi"),
        Some("digest") => json!(format!("sha256:{:064}", 7)),
        _ => json!("text"),
    }
}

#[test]
fn the_rust_template_keeps_every_registered_field_of_the_schema() {
    let schema = read_json(&root().join("wit/schemas/template.json"));
    let sections = FIELDS.iter().filter_map(|it| it.path.split('.').next());
    let mut example: Value = sections
        .map(|it| (it, full_example(&schema["properties"][it], &schema)))
        .collect();
    // The parser checks a rule, so its fields need valid combinations.
    let mut rules = vec![
        json!({"workload": "Service/web", "namespace": "shop", "ports": ["http"]}),
        json!({"cidr": "10.0.0.0/8", "except": ["10.1.0.0/16"]}),
    ];
    example["network"]["allowTo"] = json!(rules);
    rules.push(json!({"ingress": true}));
    example["network"]["allowFrom"] = json!(rules);
    example["limits"] = json!({"memory": "7Mi", "cpus": "7"});
    let template: TaskTemplate = serde_json::from_value(example.clone()).unwrap();
    assert_eq!(losses("", &example, &json!(template)), [""; 0]);
}
