//! A source and what the kernel makes of its plans.

use std::cell::RefCell;
use std::sync::LazyLock;

use kelson_model::framework::{Description, KindDescription};
use kelson_model::id::{Digest, Revision};
use kelson_model::lifecycle::Hook;
use kelson_model::object::{Health, ObjectKey};
use kelson_model::overrides::Override;
use kelson_model::source::{Held, Release};
use kelson_reconciler_core::manifest::{Kinds, LoadedCommit, ParseCache, check_release};
use kelson_reconciler_core::observed::ObservedObject;
use kelson_reconciler_core::plan::{
    Comparison, Plan, PlanContext, SkipReason, SourceControls, apply_gates, plan, release,
};

use crate::support::plans::{Observed, change_all};
use crate::support::{accepted, load_with};

/// Service, and a Job with the same task template.
pub(crate) static KINDS: LazyLock<Kinds> = LazyLock::new(|| {
    let schema = serde_json::json!({"$ref": "urn:kelson:template", "properties": {"instances": {"type": "integer", "default": 1}}});
    let kind = |name: &str| KindDescription {
        kind: name.to_owned(),
        schema: schema.clone(),
        templates: vec![String::new()],
        count: None,
    };
    let description = Description {
        name: "both".to_owned(),
        version: "0.1.0".to_owned(),
        kinds: vec![
            kind("Service"),
            kind("Job"),
            kind("CronJob"),
            kind("Stateful"),
            kind("Daemon"),
        ],
        config_schema: None,
    };
    Kinds::new([("both", &description)]).0
});

/// A name, its lifecycle, and its version. One with `hook:` is a Job.
pub(crate) type Object<'a> = (&'a str, &'a str, u32);

pub(crate) fn manifest((name, lifecycle, version): Object<'_>) -> String {
    let is_job = lifecycle.contains("hook:");
    let kind = if is_job { "Job" } else { "Service" };
    format!(
        "apiVersion: kelson/v1\nkind: {kind}\nmetadata:\n  name: {name}\n  lifecycle: {{{lifecycle}}}\nspec:\n  run: {{command: v{version}}}\n"
    )
}

pub(crate) fn on(name: &str) -> String {
    format!("dependsOn: [{{kind: Service, name: {name}}}]")
}

pub(crate) fn load_texts(files: &[(String, String)]) -> LoadedCommit {
    let files = files.iter().map(|(path, text)| (&**path, text.as_bytes()));
    let files: Vec<(&str, &[u8])> = files.collect();
    check_release(load_with(&files, &KINDS, &mut ParseCache::default()))
}

/// Each in a file of its own.
pub(crate) fn load(objects: &[Object<'_>]) -> LoadedCommit {
    let file = |object: &Object<'_>| (format!("{}.yaml", object.0), manifest(*object));
    load_texts(&objects.iter().map(file).collect::<Vec<_>>())
}

#[derive(Default)]
pub(crate) struct World {
    pub(crate) loaded: LoadedCommit,
    pub(crate) observed: Observed,
    pub(crate) leaving: Vec<ObservedObject>,
    pub(crate) released: Vec<Release>,
    pub(crate) overrides: Vec<Override>,
    pub(crate) revision: Option<Revision>,
    pub(crate) terms: SourceControls<'static>,
    compared: RefCell<Comparison>,
    consent: Option<Digest>,
    applied: Option<Revision>,
    unfinished: Vec<Revision>,
    /// The objects that have changed since no change was last deferred to a later wave.
    pub(crate) changed: Vec<ObjectKey>,
    commits: usize,
    pub(crate) pruned: usize,
    pub(crate) prune_hold: Option<Held>,
}

impl World {
    /// With these objects released and healthy.
    pub(crate) fn of(objects: &[Object<'_>]) -> Self {
        let mut world = Self::default();
        world.commit(objects);
        assert_eq!(world.loaded.faults, []);
        world.finish();
        world
    }

    pub(crate) fn commit(&mut self, objects: &[Object<'_>]) {
        self.commit_loaded(load(objects));
    }

    pub(crate) fn commit_loaded(&mut self, loaded: LoadedCommit) {
        self.loaded = loaded;
        self.commits += 1;
        self.revision = format!("{:040x}", self.commits).parse().ok();
        self.released.clear();
    }

    pub(crate) fn plan(&self) -> Plan {
        let context = PlanContext {
            source: "dev",
            revision: self.revision.as_ref(),
            applied: self.applied.as_ref(),
            released: &self.released,
            kinds: Some(&KINDS),
            recently_pruned: self.pruned,
            prune_hold: self.prune_hold.as_ref(),
            terminating: &self.leaving,
            controls: SourceControls {
                overrides: &self.overrides,
                consent: self.consent.as_ref(),
                unfinished: Some(&self.unfinished),
                ..self.terms
            },
            ..PlanContext::default()
        };
        let mut compared = self.compared.borrow_mut();
        compared.update(&self.loaded, &self.observed, context);
        let plan = plan(&self.loaded, &compared, context);
        let plan = apply_gates(plan, &self.loaded, &compared, context);
        release(plan, &self.loaded, &compared, context)
    }

    /// Carries out one plan; what has begun to change, and with `-` what has begun to go.
    pub(crate) fn pass(&mut self) -> Vec<String> {
        let plan = self.plan();
        let mut begun = Vec::new();
        if plan.is_blocked {
            return begun;
        }
        for object in plan.to_stage(&self.loaded) {
            let mut live = accepted(object);
            live.revision.clone_from(&self.revision);
            let before = self.observed.get(&object.key);
            if let Some(same) = before.filter(|before| before.spec == live.spec) {
                (live.generation, live.health) = (same.generation, same.health);
            } else {
                live.generation = before.map_or(1, |before| before.generation + 1);
                live.health = Health::Progressing;
                begun.push(object.key.name.clone());
                self.changed.push(object.key.clone());
            }
            self.observed.insert(object.key.clone(), live);
        }
        for key in plan.to_prune() {
            self.leaving.push(self.observed.remove(key).unwrap());
            self.pruned += 1;
            begun.push(format!("-{}", key.name));
        }
        let mut later = plan
            .later
            .iter()
            .filter_map(|it| self.loaded.object(&it.object));
        if later.all(|it| !matches!(it.desired.lifecycle.hook, None | Some(Hook::Before))) {
            self.changed.clear();
        }
        let is_used = |word: &Release| plan.released.contains(&word.digest);
        self.released.retain(|word| !is_used(word));
        self.applied = self.revision.clone();
        self.consent.clone_from(&plan.consent);
        self.unfinished = plan.unfinished.clone().unwrap();
        begun
    }

    /// Each object in progress becomes healthy, or is gone.
    pub(crate) fn settle(&mut self) {
        self.leaving.clear();
        change_all(&mut self.observed, |live| {
            if live.health == Health::Progressing {
                live.health = Health::Healthy;
            }
        });
    }

    /// Lets all go well until nothing happens any more; what began with each pass.
    pub(crate) fn finish(&mut self) -> Vec<String> {
        let mut passes = Vec::new();
        for _ in 0..100 {
            self.settle();
            let plan = self.plan();
            if plan.is_empty() || plan.is_blocked {
                return passes;
            }
            passes.extend(Some(self.pass().join(" ")).filter(|it| !it.is_empty()));
        }
        unreachable!("steps without end: {passes:?}")
    }

    pub(crate) fn live(&mut self, name: &str) -> &mut ObservedObject {
        let key = self.observed.keys().find(|key| key.name == name).cloned();
        self.observed.get_mut(&key.unwrap()).unwrap()
    }

    /// What an object waits for.
    pub(crate) fn why(&self, name: &str) -> String {
        let is_it = |key: &ObjectKey, why| key.name == name && why == SkipReason::WaitsForOthers;
        let mut lines = self.plan().report.into_iter();
        let line = lines.find(|line| is_it(&line.object, line.why));
        line.map(|line| line.message).unwrap_or_default()
    }
}

pub(crate) const NOTHING: [&str; 0] = [];
