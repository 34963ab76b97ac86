//! The task template may gain fields without affecting schedulers that are already built.

use std::path::Path;
use std::process::Command;

use kelson_testkit::{Dev, TestRepo};
use serde_json::{Value, json};

use crate::difference::losses;
use crate::releases::{read_json, releases, root};

/// Precedes the blank space for field names in the component; see `sample/witness.rs`.
const MARKER: &[u8] = b"own-fields:";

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
        let released = read_json(&release.join("wit.json"));
        let released = released["template.json"].as_object().unwrap();
        let names = template["properties"].as_object().unwrap().keys();
        let added = names.filter(|name| !released.contains_key(&format!(".{name}")));
        let own: Vec<&str> = added.map(String::as_str).chain(["colour"]).collect();

        let mut spec = json!({
            "run": {"command": "sleep", "args": ["600"], "env": {"MODE": "fast"}},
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
