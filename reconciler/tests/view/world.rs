//! A repository and the rows of a kernel, and one who follows both.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, LazyLock};

use kelson_model::id::{Digest, Index, Revision};
use kelson_model::object::ObjectKey;
use kelson_model::quantity::Millis;
use kelson_model::source::SourceRecord;
use kelson_model::spec::Spec;
use kelson_model::time::WallTime;
use kelson_model::view::FrameworkRow;
use kelson_reconciler::client::{Batch, Row, RowKind};
use kelson_reconciler::source::GitSource;
use kelson_reconciler::{
    DesiredState, Lineage, Loader, Mirror, PlanInputs, Problem, Validator, compile_kinds,
    plan_revision,
};
use kelson_reconciler_core::manifest::Kinds;
use kelson_reconciler_core::plan::{Comparison, Plan};
use serde_json::{Value, json};
use tempfile::TempDir;

const SOURCE: &str = "Source/shop";

/// Service and Job; with Bird beside them; and with another default of Service.
pub(crate) static KINDS: LazyLock<[Kinds; 3]> = LazyLock::new(|| {
    let row = |name: &str, kinds: &[&str], instances: u32| {
        let schema = include_str!("../../core/tests/fixtures/service.schema.json");
        let mut schema: Value = serde_json::from_str(schema).unwrap();
        schema["properties"]["instances"]["default"] = instances.into();
        schema["properties"]["priority"] = json!({"type": "integer"});
        let kind = |kind| json!({"kind": kind, "schema": schema, "templates": [""]});
        let kinds: Vec<Value> = kinds.iter().map(kind).collect();
        let row = json!({"name": name, "namespace": "default", "builtIn": name == "box",
            "namespaces": [], "description": {"name": name, "version": "1", "kinds": kinds}});
        serde_json::from_value::<FrameworkRow>(row).unwrap()
    };
    let (boxed, birds) = (
        row("box", &["Service", "Job"], 1),
        row("birds", &["Bird"], 1),
    );
    let other = row("box", &["Service", "Job"], 2);
    [vec![&boxed], vec![&boxed, &birds], vec![&other, &birds]].map(|rows| compile_kinds(rows).0)
});

/// A framework that takes any number of instances but one.
#[derive(Default)]
pub(crate) struct Judge {
    pub(crate) refuses: AtomicU64,
    pub(crate) asked: AtomicU64,
}

impl Validator for Judge {
    fn validate(&self, _: &ObjectKey, spec: &Spec) -> Vec<Problem> {
        self.asked.fetch_add(1, Ordering::Relaxed);
        let refused = json!(self.refuses.load(Ordering::Relaxed));
        Vec::from_iter(
            (spec.pointer("/instances") == Some(refused)).then(|| Problem {
                pointer: "/instances".to_owned(),
                message: "not that many".to_owned(),
            }),
        )
    }

    fn component(&self, _: &str) -> Option<Digest> {
        let refused = self.refuses.load(Ordering::Relaxed);
        Some(Digest::of(&refused.to_le_bytes()))
    }
}

pub(crate) struct World {
    folder: TempDir,
    repository: git2::Repository,
    pub(crate) files: BTreeMap<String, String>,
    pub(crate) rows: BTreeMap<String, Value>,
    pub(crate) kinds: usize,
    pub(crate) judge: Arc<Judge>,
}

impl World {
    pub(crate) fn new() -> Self {
        let folder = TempDir::new().unwrap();
        let mut world = Self {
            repository: git2::Repository::init_bare(folder.path()).unwrap(),
            folder,
            files: BTreeMap::new(),
            rows: BTreeMap::new(),
            kinds: 1,
            judge: Arc::default(),
        };
        world.declare(json!({}));
        world
    }

    /// Declares the source again: with all permissions, except for these fields.
    pub(crate) fn declare(&mut self, mut spec: Value) {
        spec["git"] = json!({"url": "file:///shop"});
        spec["may"]["kinds"] = json!(["*", "Namespace", "Policy", "Framework"]);
        let key = json!({"kind": "Source", "namespace": "default", "name": "shop"});
        let row = json!({"key": key, "spec": spec, "source": "dev"});
        self.rows.insert(SOURCE.to_owned(), row);
    }

    pub(crate) fn commit(&self) -> Revision {
        let repository = &self.repository;
        let mut update = git2::build::TreeUpdateBuilder::new();
        for (path, text) in &self.files {
            let blob = repository.blob(text.as_bytes()).unwrap();
            update.upsert(path.as_str(), blob, git2::FileMode::Blob);
        }
        let empty = repository.treebuilder(None).unwrap().write().unwrap();
        let tree = update.create_updated(repository, &repository.find_tree(empty).unwrap());
        let tree = repository.find_tree(tree.unwrap()).unwrap();
        let who = git2::Signature::new("a", "a@example.org", &git2::Time::new(0, 0)).unwrap();
        let commit = repository.commit(None, &who, &who, "more", &tree, &[]);
        commit.unwrap().to_string().parse().unwrap()
    }

    /// Does what a kernel does with a plan, whatever holds it.
    pub(crate) fn carry_out(&mut self, desired: &DesiredState, plan: &Plan) {
        for it in plan.to_stage(&desired.loaded) {
            let row = json!({"key": it.key, "labels": it.labels, "lifecycle": it.lifecycle,
                "origin": it.origin, "spec": it.spec, "source": SOURCE, "sync": "Synced",
                "health": "Healthy"});
            self.rows.insert(it.key.to_string(), row);
        }
        for key in plan.to_prune() {
            self.rows.remove(&key.to_string());
        }
    }
}

/// All that a sync loop keeps from one plan to the next.
pub(crate) struct Follower {
    git: Arc<GitSource>,
    pub(crate) loader: Loader,
    pub(crate) mirror: Mirror,
    pub(crate) compared: Comparison,
    reported: BTreeMap<String, Value>,
}

impl Follower {
    pub(crate) fn of(world: &World) -> Self {
        Self {
            git: Arc::new(GitSource::open(world.folder.path(), Some("main"), None).unwrap()),
            loader: Loader::new(world.judge.clone()),
            mirror: Mirror::default(),
            compared: Comparison::default(),
            reported: BTreeMap::new(),
        }
    }

    pub(crate) fn plan(&mut self, world: &World, revision: &Revision) -> (DesiredState, Plan) {
        let gone = self
            .reported
            .keys()
            .filter(|it| !world.rows.contains_key(*it));
        let keys = gone.chain(world.rows.keys());
        let changed = keys.filter(|key| self.reported.get(*key) != world.rows.get(*key));
        let rows = changed.map(|key| Row {
            kind: RowKind::Object,
            key: key.clone(),
            json: world.rows.get(key).map(Value::to_string),
        });
        let batch = Batch {
            index: Index(1),
            is_restart: false,
            is_current: true,
            rows: rows.collect(),
        };
        self.mirror.apply_batch(batch, WallTime(1));
        self.reported = world.rows.clone();
        self.loader
            .set_options(self.mirror.load_options(SOURCE).unwrap());
        let (files, kinds) = (self.git.at(revision.clone()), &KINDS[world.kinds]);
        let desired = self.loader.load(&files, kinds).unwrap();
        let circumstances = PlanInputs {
            record: &SourceRecord {
                name: SOURCE.to_owned(),
                ..SourceRecord::default()
            },
            kinds: Some(kinds),
            lineage: Lineage::FastForward,
            earlier: &[],
            baseline: None,
            reservations: &[],
            prune_window: Millis(0),
            now: WallTime(1),
            omits_new_fields: false,
        };
        let plan = plan_revision(&desired, &self.mirror, &mut self.compared, circumstances);
        (desired, plan)
    }
}

pub(crate) fn document(kind: &str, metadata: &str, spec: &str) -> String {
    format!(
        "apiVersion: kelson/v1\nkind: {kind}\nmetadata: {{name: {metadata}}}\nspec: {{{spec}}}\n"
    )
}
