//! Tests of validating sources whose components no kernel has loaded yet.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use kelson_model::code::Code;
use kelson_model::framework::{Description, Limits};
use kelson_model::id::{Digest, Revision};
use kelson_model::source::SourceRecord;
use kelson_model::spec::Spec;
use kelson_model::time::WallTime;
use kelson_model::view::FrameworkRow;
use kelson_reconciler_core::observed::{Observed, ObservedObject};
use kelson_reconciler_core::plan::StepKind;
use serde_json::{Value, json};

use super::fake_kernel::{framework, service_framework};
use super::harness::{Harness, service};
use crate::source::{Artifact, BlobId, Listing, ManifestSource, SourceError, TreeFile, WorkTree};
use crate::{Components, Mirror, PredictedSource, Problem, check_source, plan_source, validation};

/// A fake sandbox in which a component is the JSON of a framework's row. It rejects anything that
/// is or was named `ostrich`.
struct Sandbox;

impl Components for Sandbox {
    fn describe(&self, _: &Digest, bytes: &[u8], _: &Limits) -> Result<Description, String> {
        let row: FrameworkRow = serde_json::from_slice(bytes).map_err(|it| it.to_string())?;
        row.description.ok_or_else(|| "it is silent".to_owned())
    }

    fn validate(&self, _: &Digest, _: &str, spec: &Spec, old: Option<&Spec>) -> Vec<Problem> {
        let is_ostrich = |it: &Spec| it.pointer("/run/command") == Some("ostrich".into());
        let is_bad = is_ostrich(spec) || old.is_some_and(is_ostrich);
        let problem = Problem {
            pointer: "/run/command".to_owned(),
            message: "an ostrich cannot fly".to_owned(),
        };
        is_bad.then_some(problem).into_iter().collect()
    }
}

fn birds(name: &str) -> String {
    format!(
        "apiVersion: kelson/v1\nkind: Framework\nmetadata: {{name: {name}, namespace: shop}}\nspec:\n  component: {{path: {name}.wasm}}\n"
    )
}

fn bird(name: &str) -> String {
    service(name, 1).replace("kind: Service", "kind: Bird")
}

fn component(name: &str, kinds: &[&str], field: &str) -> String {
    let mut row = framework(name, kinds);
    for kind in row["description"]["kinds"].as_array_mut().unwrap() {
        kind["schema"]["properties"][field] = json!({"type": "string"});
    }
    row.to_string()
}

fn checked(harness: &Harness, existing: &[Value]) -> PredictedSource {
    let rows = [service_framework()];
    let rows = rows.iter().chain(existing);
    let rows = rows.map(|row| serde_json::from_value(row.clone()).unwrap());
    let components: Arc<dyn Components> = Arc::new(Sandbox);
    let tree = WorkTree::open(&harness.repository.path, None).unwrap();
    check_source(
        &tree,
        rows.collect(),
        Observed::new(),
        &components,
        Default::default(),
    )
    .unwrap()
}

fn error_positions(predicted: &PredictedSource) -> Vec<String> {
    let errors = predicted.desired.errors().into_iter();
    errors
        .map(|it| format!("{} {}:{}", it.code, it.file, it.line))
        .collect()
}

fn created(predicted: &PredictedSource) -> Vec<String> {
    let record = SourceRecord::default();
    let objects = Mirror::default();
    let plan = plan_source(
        &predicted.desired,
        &objects,
        &record,
        None,
        crate::Lineage::FastForward,
        WallTime(0),
    );
    let steps = plan.steps.into_iter();
    steps
        .filter(|step| step.kind == StepKind::Create)
        .map(|step| step.object.name)
        .collect()
}

fn names(predicted: &PredictedSource) -> Vec<&str> {
    let objects = predicted.desired.loaded.objects.iter();
    objects.map(|it| it.desired.key.name.as_str()).collect()
}

#[test]
fn objects_are_validated_by_the_component_in_the_same_source() {
    let harness = Harness::new();
    let typo = bird("wren").replace("run:", "sogn: x\n  run:");
    let ostrich = bird("ostrich").replace("command: web", "command: ostrich");
    harness.commit(&[
        ("birds.yaml", birds("birds")),
        ("birds.wasm", component("birds", &["Bird"], "song")),
        ("ostrich.yaml", ostrich),
        (
            "robin.yaml",
            bird("robin").replace("run:", "song: x\n  run:"),
        ),
        ("wren.yaml", typo),
    ]);
    // An older version in the kernel does not affect the result.
    let mut existing = framework("birds", &["Bird"]);
    existing["namespace"] = json!("shop");
    existing["component"] = json!(Digest::of(b"version 1"));
    for existing in [Vec::new(), vec![existing]] {
        let predicted = checked(&harness, &existing);
        assert_eq!(
            error_positions(&predicted),
            ["K0124 ostrich.yaml:6", "K0102 wren.yaml:6"]
        );
        assert_eq!(created(&predicted), ["birds", "robin"]);
    }
}

/// Wraps a source or a sandbox and counts its calls.
struct Counted<T> {
    inner: T,
    asked: AtomicUsize,
}

impl<T> Counted<T> {
    fn new(inner: T) -> Self {
        let asked = AtomicUsize::new(0);
        Self { inner, asked }
    }

    fn count(&self) {
        self.asked.fetch_add(1, Ordering::Relaxed);
    }

    fn taken(&self) -> usize {
        self.asked.swap(0, Ordering::Relaxed)
    }
}

impl ManifestSource for Counted<WorkTree> {
    fn revision(&self) -> Option<Revision> {
        self.inner.revision()
    }

    fn files(&self) -> Result<Arc<Listing>, SourceError> {
        self.inner.files()
    }

    fn files_in(&self, folder: &str) -> Result<Arc<Listing>, SourceError> {
        self.inner.files_in(folder)
    }

    fn paths_below(&self, folder: &str, limit: usize) -> Result<Option<Vec<String>>, SourceError> {
        self.inner.paths_below(folder, limit)
    }

    fn read(&self, file: &TreeFile) -> Result<bytes::Bytes, SourceError> {
        self.count();
        self.inner.read(file)
    }

    fn read_at(&self, path: &str) -> Result<Artifact, SourceError> {
        self.inner.read_at(path)
    }

    fn blob_ids(&self, paths: &[&str]) -> Result<Vec<Option<BlobId>>, SourceError> {
        self.inner.blob_ids(paths)
    }
}

impl Components for Counted<Sandbox> {
    fn describe(&self, id: &Digest, bytes: &[u8], limits: &Limits) -> Result<Description, String> {
        self.inner.describe(id, bytes, limits)
    }

    fn validate(
        &self,
        component: &Digest,
        kind: &str,
        spec: &Spec,
        old: Option<&Spec>,
    ) -> Vec<Problem> {
        self.count();
        self.inner.validate(component, kind, spec, old)
    }
}

#[test]
fn files_are_parsed_and_objects_validated_once_although_the_kinds_change() {
    let harness = Harness::new();
    let services = (0..100).map(|n| {
        let command = if n % 30 == 7 {
            "command: ostrich"
        } else {
            "command: web"
        };
        let text = service(&format!("s{n}"), 1).replace("command: web", command);
        (format!("s{n:02}.yaml"), text)
    });
    harness.commit(&services.collect::<Vec<_>>());
    let counted: Arc<Counted<Sandbox>> = Arc::new(Counted::new(Sandbox));
    let components: Arc<dyn Components> = counted.clone();
    let mut row: FrameworkRow = serde_json::from_value(service_framework()).unwrap();
    row.component = Some(Digest::of(b"service"));
    let ask = || {
        let tree = WorkTree::open(&harness.repository.path, None).unwrap();
        let tree = Counted::new(tree);
        let predicted = check_source(
            &tree,
            vec![row.clone()],
            Observed::new(),
            &components,
            Default::default(),
        )
        .unwrap();
        (error_positions(&predicted), tree.taken(), counted.taken())
    };
    // Errors are sorted by file, regardless of which check found them first.
    let expected = ["s07.yaml", "s37.yaml", "s67.yaml", "s97.yaml"];
    let expected = expected.map(|file| format!("{} {file}:6", Code::Rejected));
    assert_eq!(ask(), (expected.to_vec(), 100, 100));
    // The file of the bird has to be read again, since its kind comes with the source.
    harness.commit(&[
        ("birds.yaml", birds("birds")),
        ("birds.wasm", component("birds", &["Bird"], "song")),
        ("robin.yaml", bird("robin")),
    ]);
    assert_eq!(ask(), (expected.to_vec(), 103, 101));
}

#[test]
fn an_invalid_component_is_reported_and_the_rest_of_its_file_is_planned() {
    let harness = Harness::new();
    let both = format!("{}---\n{}", birds("birds"), service("web", 1));
    harness.commit(&[
        ("birds.yaml", both),
        ("birds.wasm", "no component".to_owned()),
        ("robin.yaml", bird("robin")),
        ("swans.yaml", birds("swans")),
        ("swans.wasm", "no component either".to_owned()),
    ]);
    let predicted = checked(&harness, &[]);
    // All are reported together: both components and the unknown kind.
    assert_eq!(
        error_positions(&predicted),
        [
            "K0124 birds.yaml:5",
            "K0115 robin.yaml:2",
            "K0124 swans.yaml:5"
        ]
    );
    assert!(!validation(&predicted.desired).valid);
    assert_eq!(created(&predicted), ["birds", "swans", "web"]);
    // If another version is active, it stays active.
    let mut existing = framework("birds", &["Bird"]);
    existing["namespace"] = json!("shop");
    existing["component"] = json!(Digest::of(b"version 1"));
    let predicted = checked(&harness, &[existing]);
    assert_eq!(
        error_positions(&predicted),
        ["K0124 birds.yaml:5", "K0124 swans.yaml:5"]
    );
    assert_eq!(names(&predicted), ["robin", "birds", "swans", "web"]);
}

#[test]
fn an_invalid_component_in_an_invalid_file_is_reported_with_the_other_errors() {
    let harness = Harness::new();
    let both = format!(
        "{}---\n{}",
        birds("birds"),
        service("web", 1).replace("metadata", "metdata")
    );
    harness.commit(&[
        ("birds.yaml", both),
        ("birds.wasm", "no component".to_owned()),
        ("robin.yaml", bird("robin")),
    ]);
    let predicted = checked(&harness, &[]);
    let message = error_positions(&predicted);
    assert!(
        message.contains(&"K0124 birds.yaml:5".to_owned()),
        "{message:?}"
    );
    assert!(
        message.iter().all(|it| it.contains(" birds.yaml")),
        "{message:?}"
    );
    assert_eq!(predicted.desired.loaded.waiting.len(), 1);
}

#[test]
fn a_kind_conflict_is_reported_until_the_other_framework_is_removed() {
    let harness = Harness::new();
    let first = [
        ("crows.yaml", birds("crows")),
        ("crows.wasm", component("crows", &["Bird"], "song")),
    ];
    harness.commit(&first);
    harness.commit(&[
        ("birds.yaml", birds("birds")),
        ("birds.wasm", component("birds", &["Bird"], "song")),
        ("robin.yaml", bird("robin")),
    ]);
    let predicted = checked(&harness, &[]);
    assert_eq!(error_positions(&predicted), ["K0124 crows.yaml:5"]);
    assert_eq!(names(&predicted), ["robin", "birds", "crows"]);
    let mut existing = framework("birds", &["Bird"]);
    existing["namespace"] = json!("shop");
    existing["component"] = json!(Digest::of(b"version 1"));
    harness.remove(&["birds.yaml"]);
    assert_eq!(
        error_positions(&checked(&harness, &[existing])),
        Vec::<String>::new()
    );
}

#[test]
fn a_removed_framework_stays_active_for_its_remaining_objects() {
    let harness = Harness::new();
    harness.commit(&[("robin.yaml", bird("robin"))]);
    let mut existing = framework("birds", &["Bird"]);
    existing["namespace"] = json!("shop");
    existing["component"] = json!(Digest::of(b"version 1"));
    // As in the kernel, it stays active while it has objects.
    let predicted = checked(&harness, std::slice::from_ref(&existing));
    assert_eq!(error_positions(&predicted), Vec::<String>::new());
    assert_eq!(names(&predicted), ["robin"]);
    assert_eq!(predicted.kinds.framework_of("Bird"), Some("birds"));
    harness.commit(&[("web.yaml", service("web", 1))]);
    harness.remove(&["robin.yaml"]);
    let predicted = checked(&harness, &[existing]);
    assert_eq!(predicted.kinds.framework_of("Bird"), None);
}

#[test]
fn a_change_is_validated_against_the_accepted_spec_only_if_that_is_good() {
    let harness = Harness::new();
    harness.commit(&[("web.yaml", service("web", 1))]);
    let components: Arc<dyn Components> = Arc::new(Sandbox);
    let mut row: FrameworkRow = serde_json::from_value(service_framework()).unwrap();
    row.component = Some(Digest::of(b"service"));
    let tree = WorkTree::open(&harness.repository.path, None).unwrap();
    let alone = checked(&harness, &[]);
    let key = &alone
        .desired
        .loaded
        .objects
        .iter()
        .next()
        .unwrap()
        .desired
        .key;
    let spec = json!({"run": {"command": "ostrich"}});
    // In this case the good generation is the manually changed one.
    let manual = json!({"accepted": spec, "fields": []});
    let no = Value::Null;
    for (good, manual, faults) in [(0, &no, 1), (2, &no, 1), (1, &no, 0), (2, &manual, 0)] {
        let known = json!({"key": key, "spec": spec, "generation": 2, "goodGeneration": good,
            "byHand": manual});
        let known: ObservedObject = serde_json::from_value(known).unwrap();
        let (rows, objects) = (vec![row.clone()], Observed::unit(key.clone(), known));
        let predicted = check_source(&tree, rows, objects, &components, Default::default());
        assert_eq!(
            error_positions(&predicted.unwrap()).len(),
            faults,
            "good: {good}"
        );
    }
}
