//! What the tests of this crate share: the kinds, and commits made of texts.
#![expect(clippy::unwrap_used, reason = "tests")]

pub(crate) mod plans;

use std::collections::BTreeMap;
use std::sync::{Arc, LazyLock};

use kelson_model::code::ToldCode;
use kelson_model::drift::{ManualChanges, ManualField};
use kelson_model::framework::{Description, KindDescription};
use kelson_model::id::Digest;
use kelson_model::object::{DesiredObject, ObjectKey};
use kelson_model::principal::Principal;
use kelson_model::source::Fault;
use kelson_model::time::WallTime;
use kelson_reconciler_core::manifest::{
    Kinds, LoadedCommit, LoadedObject, ManifestFile, ParseCache, load, resolve,
};
use kelson_reconciler_core::observed::{Observed, ObservedObject};
use serde_json::Value;

pub(crate) fn kinds() -> Kinds {
    static KINDS: LazyLock<Kinds> = LazyLock::new(compiled);
    KINDS.clone()
}

fn compiled() -> Kinds {
    let schema = serde_json::from_str(include_str!("../fixtures/service.schema.json")).unwrap();
    let description = Description {
        name: "service".to_owned(),
        version: "0.1.0".to_owned(),
        kinds: vec![KindDescription {
            kind: "Service".to_owned(),
            schema,
            templates: vec![String::new()],
            count: Some("/instances".to_owned()),
        }],
        config_schema: None,
    };
    let (kinds, errors) = Kinds::new([("service", &description)]);
    assert!(errors.is_empty(), "{errors:?}");
    kinds
}

/// A commit: paths and bytes.
pub(crate) type Commit<'a> = &'a [(&'a str, &'a [u8])];

pub(crate) fn load_with(commit: Commit<'_>, kinds: &Kinds, cache: &mut ParseCache) -> LoadedCommit {
    let bytes: BTreeMap<ManifestFile, &[u8]> = commit
        .iter()
        .map(|(path, bytes)| {
            let file = ManifestFile {
                path: Arc::from(*path),
                blob: Arc::from(Digest::of(bytes).hex()),
            };
            (file, *bytes)
        })
        .collect();
    let files: Vec<ManifestFile> = bytes.keys().cloned().collect();
    load(&files, kinds, cache, |unknown, checker| {
        let unknown = unknown.iter();
        let checked = unknown.map(|file| {
            let content = bytes.get(*file).copied().unwrap_or_default();
            checker.check(file, Ok(content))
        });
        checked.collect()
    })
}

pub(crate) fn load_commit(commit: Commit<'_>) -> LoadedCommit {
    load_with(commit, &kinds(), &mut ParseCache::default())
}

/// The digest of the one file that commits of these tests have besides manifests,
/// `site/index.html`.
pub(crate) fn resolved(loaded: LoadedCommit) -> LoadedCommit {
    resolve(loaded, &mut ParseCache::default(), |path| {
        (path == "site/index.html").then(|| Digest::of(b"<h1>hello</h1>\n"))
    })
}

pub(crate) fn first_of(loaded: &LoadedCommit) -> &Arc<LoadedObject> {
    loaded.objects.first().unwrap()
}

pub(crate) fn service(name: &str) -> String {
    format!(
        "apiVersion: kelson/v1\nkind: Service\nmetadata: {{name: {name}, namespace: shop}}\nspec:\n  run: {{command: web}}\n"
    )
}

pub(crate) fn key(name: &str) -> ObjectKey {
    ObjectKey::new("Service", "shop".parse().unwrap(), name)
}

/// The kernel's row after this object was accepted.
pub(crate) fn accepted(object: &DesiredObject) -> ObservedObject {
    ObservedObject {
        key: object.key.clone(),
        labels: object.labels.clone(),
        lifecycle: object.lifecycle.clone(),
        spec: object.spec.clone(),
        generation: 1,
        origin: Some(object.origin.clone()),
        revision: None,
        source: Some("dev".to_owned()),
        by_hand: None,
        written: object.written.clone(),
        changed_by: None,
        quarantined: false,
        is_word_unknown: false,
        has_left_volumes: false,
        served_ports: Vec::new(),
        ingress_addresses: Vec::new(),
        image_pins: Default::default(),
        good_generation: 0,
        health: kelson_model::object::Health::Healthy,
    }
}

/// Lets the kernel have another number of instances.
pub(crate) fn with_instances(live: &mut ObservedObject, instances: u32) {
    let mut spec = live.spec.value();
    *spec.pointer_mut("/instances").unwrap() = instances.into();
    live.spec = spec.into();
}

/// Sets a field manually, as the kernel records it.
pub(crate) fn set_manually(live: &mut ObservedObject, path: &str, value: Value, by: &str) {
    let accepted = live.accepted_spec().clone();
    let mut fields = live
        .by_hand
        .take()
        .map_or_else(Vec::new, |it| it.fields.clone());
    let (parent, name) = path.rsplit_once('/').unwrap();
    let mut spec = live.spec.value();
    let parent = spec.pointer_mut(parent).unwrap();
    match value {
        Value::Null => parent.as_object_mut().unwrap().remove(name),
        value => parent
            .as_object_mut()
            .unwrap()
            .insert(name.to_owned(), value),
    };
    live.spec = spec.into();
    fields.push(ManualField {
        path: format!("/spec{path}"),
        by: Principal::new(by, "cli"),
        at: WallTime(1),
    });
    live.changed_by = Some(Principal::new(by, "cli"));
    live.by_hand = (accepted != live.spec).then(|| Arc::new(ManualChanges { accepted, fields }));
}

pub(crate) fn accepted_all(loaded: &LoadedCommit) -> Observed {
    loaded
        .objects
        .iter()
        .map(|object| (object.desired.key.clone(), accepted(&object.desired)))
        .collect()
}

pub(crate) fn codes(faults: &[Fault]) -> Vec<ToldCode> {
    faults.iter().map(|fault| fault.code.clone()).collect()
}

/// `code file:line:column` of each error.
pub(crate) fn places(faults: &[Fault]) -> Vec<String> {
    faults
        .iter()
        .map(|fault| {
            format!(
                "{} {}:{}:{}",
                fault.code, fault.file, fault.line, fault.column
            )
        })
        .collect()
}
