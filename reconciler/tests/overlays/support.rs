//! A repository, and a loader that follows it.

use std::path::Path;
use std::process::Command;
use std::sync::{Arc, LazyLock};

use kelson_model::code::Code;
use kelson_model::framework::{Description, KindDescription, Limits};
use kelson_model::id::Digest;
use kelson_model::object::ObjectKey;
use kelson_model::source::Fault;
use kelson_model::spec::Spec;
use kelson_model::view::FrameworkRow;
use kelson_reconciler::source::{GitSource, WorkTree};
use kelson_reconciler::{Components, DesiredState, Loader, Problem, SchemaOnly, compile_kinds};
use kelson_reconciler_core::manifest::Kinds;
use serde_json::Value;
use tempfile::TempDir;

pub(crate) fn frameworks() -> Vec<FrameworkRow> {
    let schema = include_str!("../../core/tests/fixtures/service.schema.json");
    let mut schema: Value = serde_json::from_str(schema).unwrap();
    // The fixture's schema has no secrets.
    schema["properties"]["run"]["properties"]["env"]["properties"] =
        serde_json::json!({"SECRET": {"type": "object"}});
    let service = KindDescription {
        kind: "Service".to_owned(),
        schema,
        templates: vec![String::new()],
        count: None,
    };
    let description = Description {
        name: "service".to_owned(),
        version: "0.1.0".to_owned(),
        kinds: vec![service],
        config_schema: None,
    };
    vec![FrameworkRow {
        built_in: true,
        description: Some(description),
        ..FrameworkRow::new(&key("Framework", "default", "service"))
    }]
}

static KINDS: LazyLock<Kinds> = LazyLock::new(|| compile_kinds(&frameworks()).0);

pub(crate) struct NoComponents;

impl Components for NoComponents {
    fn describe(&self, _: &Digest, _: &[u8], _: &Limits) -> Result<Description, String> {
        Err("there is no sandbox".to_owned())
    }

    fn validate(&self, _: &Digest, _: &str, _: &Spec, _: Option<&Spec>) -> Vec<Problem> {
        Vec::new()
    }
}

pub(crate) struct Repo {
    folder: TempDir,
    pub(crate) loader: Loader,
}

impl Repo {
    pub(crate) fn with(files: &[(&str, &str)]) -> Self {
        let repo = Self {
            folder: TempDir::new().unwrap(),
            loader: Loader::new(Arc::new(SchemaOnly)),
        };
        repo.git(&["init", "-q", "-b", "main"]);
        files.iter().for_each(|(path, text)| repo.write(path, text));
        repo
    }

    pub(crate) fn path(&self) -> &Path {
        self.folder.path()
    }

    pub(crate) fn write(&self, path: &str, text: &str) {
        let path = self.path().join(path);
        std::fs::create_dir_all(path.parent().unwrap()).unwrap();
        std::fs::write(path, text).unwrap();
    }

    pub(crate) fn git(&self, arguments: &[&str]) {
        let mut git = Command::new("git");
        git.env("GIT_CONFIG_GLOBAL", "/dev/null");
        git.args(["-c", "user.name=a", "-c", "user.email=a@example.org"]);
        let done = git.args(arguments).current_dir(self.path()).status();
        assert!(done.unwrap().success());
    }

    pub(crate) fn tree(&self) -> WorkTree {
        WorkTree::open(self.path(), None).unwrap()
    }

    /// Loads the working tree.
    pub(crate) fn load(&mut self, overlay: Option<&str>) -> DesiredState {
        self.loader.select(overlay.map(str::to_owned));
        let tree = self.tree();
        self.loader.load(&tree, &KINDS).unwrap()
    }

    /// Commits everything, and loads that.
    pub(crate) fn commit(&mut self, overlay: Option<&str>) -> DesiredState {
        self.git(&["add", "-A"]);
        self.git(&["commit", "-q", "--allow-empty", "-m", "more"]);
        let git = Arc::new(GitSource::open(self.path(), None, None).unwrap());
        self.loader.select(overlay.map(str::to_owned));
        let files = git.at(git.resolve("main").unwrap());
        self.loader.load(&files, &KINDS).unwrap()
    }
}

pub(crate) fn key(kind: &str, namespace: &str, name: &str) -> ObjectKey {
    ObjectKey::new(kind, namespace.parse().unwrap(), name)
}

/// A document whose `spec` begins in line 5.
pub(crate) fn document(kind: &str, metadata: &str, spec: &str) -> String {
    let spec = spec.replace('\n', "\n  ");
    format!(
        "apiVersion: kelson/v1\nkind: {kind}\nmetadata: {{name: {metadata}}}\nspec:\n  {spec}\n"
    )
}

pub(crate) fn service(metadata: &str) -> String {
    document("Service", metadata, "run: {command: web}")
}

pub(crate) fn overlay(name: &str, spec: &str) -> String {
    document("Overlay", name, spec)
}

pub(crate) fn names(desired: &DesiredState) -> Vec<String> {
    let keys = desired.loaded.objects.iter().map(|it| &it.desired.key);
    keys.map(|it| format!("{}/{}", it.namespace, it.name))
        .collect()
}

/// The names of the objects, if there is no error.
#[track_caller]
pub(crate) fn good(desired: &DesiredState) -> Vec<String> {
    assert_eq!(desired.loaded.faults, []);
    names(desired)
}

/// The manifest of the first object, if there is no error.
#[track_caller]
pub(crate) fn manifest(desired: &DesiredState) -> Value {
    good(desired);
    desired.loaded.objects.first().unwrap().manifest()
}

#[track_caller]
pub(crate) fn only_fault(desired: &DesiredState, code: Code) -> &Fault {
    let faults = &desired.loaded.faults;
    assert!(faults.len() == 1 && faults[0].code == code, "{faults:#?}");
    &faults[0]
}

/// The position of an error, and its related positions.
pub(crate) fn places(fault: &Fault) -> Vec<String> {
    let related = fault.related.iter().map(|it| (&it.file, it.line));
    let all = std::iter::once((&fault.file, fault.line)).chain(related);
    all.map(|(file, line)| format!("{file}:{line}")).collect()
}
