//! Builds the dependency graph of a release: a source's objects and their dependencies, each with
//! its state.
//!
//! A settled, healthy object without dependencies cannot delay anything and is omitted.

use std::borrow::Cow;
use std::collections::BTreeMap;

use kelson_model::lifecycle::{Condition, Lifecycle};
use kelson_model::object::{Health, ObjectKey};

use super::unfinished::is_in_release;
use crate::manifest::{FRAMEWORK, LoadedCommit};
use crate::observed::{Observed, ObservedObject};
use crate::order::{Rank, WavePhase};
use crate::plan::comparison::Comparison;
use crate::plan::model::{PlanContext, ReportLine, SkipReason, Step, StepKind, is_owned_by};

/// The state of an object within a release.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum ObjectState<'a> {
    /// It is up to date, with this health.
    Current(Health),
    /// It has a step that creates or updates it.
    PendingChange,
    /// A hook that has a step only because it is due.
    PendingRun,
    /// It has a step that removes it.
    PendingDeletion,
    /// Its deletion awaits confirmation.
    Held,
    /// It is deleted, and its tasks are stopping.
    Terminating,
    RolledBack,
    InvalidFile,
    /// It differs from git but is skipped, with this message.
    Skipped(&'a str),
    Missing,
}

impl ObjectState<'_> {
    fn from_observed(live: &ObservedObject) -> Self {
        match live.quarantined {
            true => Self::RolledBack,
            false => Self::Current(live.health),
        }
    }

    /// Whether it has a step that creates, updates or runs it.
    pub(super) fn is_pending(self) -> bool {
        matches!(self, Self::PendingChange | Self::PendingRun)
    }

    /// Whether its deletion is planned or in progress.
    pub(super) fn is_being_deleted(self) -> bool {
        matches!(self, Self::PendingDeletion | Self::Held | Self::Terminating)
    }

    /// Whether it was applied and failed.
    pub(super) fn has_failed(self) -> bool {
        matches!(self, Self::RolledBack | Self::Current(Health::Degraded))
    }

    /// Ranks blockers, so that the most severe is reported: first those that need a user, then
    /// those that may wait for one of these, then those that resolve by themselves.
    pub(super) fn severity(self) -> u8 {
        match self {
            Self::Current(Health::Healthy | Health::Progressing) | Self::Terminating => 0,
            Self::PendingChange
            | Self::PendingRun
            | Self::PendingDeletion
            | Self::Current(Health::Unknown) => 1,
            Self::Held | Self::Skipped(_) | Self::Current(Health::Suspended) => 2,
            Self::Current(Health::Degraded | Health::Missing)
            | Self::RolledBack
            | Self::InvalidFile
            | Self::Missing => 3,
        }
    }
}

/// An object in the graph.
#[derive(Debug)]
pub(super) struct GraphNode<'a> {
    pub(super) key: Cow<'a, ObjectKey>,
    pub(super) state: ObjectState<'a>,
    /// `None` if the source does not declare it, and for a Volume.
    pub(super) rank: Option<Rank>,
    pub(super) live: Option<&'a ObservedObject>,
    /// The nodes that its manifest depends on.
    pub(super) dependencies: Vec<(usize, Condition)>,
    /// The nodes that its accepted version depends on.
    pub(super) live_dependencies: Vec<usize>,
    /// The download that its change waits for.
    pub(super) delay: Option<&'a str>,
    /// For a Route: a new backend that is not ready, and a note on what serves meanwhile.
    pub(super) new_backend: Option<(usize, String)>,
    /// An object that its new allow list names, which is missing or lacks this port.
    pub(super) missing_peer: Option<(usize, Option<String>)>,
    /// A Route that must leave it before its change is applied.
    pub(super) serves_route: Option<usize>,
    /// Whether the release changes it. Otherwise it blocks no later wave.
    pub(super) is_in_release: bool,
    /// Whether an earlier step needs it, so that it does not wait for lower ranks.
    pub(super) skips_order: bool,
}

impl GraphNode<'_> {
    /// Whether it meets a dependency's condition.
    pub(super) fn satisfies(&self, condition: Condition) -> bool {
        let state = match (self.state, self.live) {
            // It stays while it is depended on.
            (ObjectState::PendingDeletion | ObjectState::Held, Some(live)) => {
                ObjectState::from_observed(live)
            }
            (state, _) => state,
        };
        match condition {
            Condition::Healthy => state == ObjectState::Current(Health::Healthy),
            Condition::Accepted => {
                matches!(state, ObjectState::Current(_) | ObjectState::RolledBack)
            }
        }
    }

    /// The wave of its accepted version.
    pub(super) fn accepted_wave(&self) -> i32 {
        self.live.map_or(0, |live| live.lifecycle.wave)
    }
}

/// The objects of a release, identified by index.
#[derive(Debug, Default)]
pub(super) struct ReleaseGraph<'a> {
    all: Vec<GraphNode<'a>>,
    indices: BTreeMap<Cow<'a, ObjectKey>, usize>,
}

impl<'a> ReleaseGraph<'a> {
    pub(super) fn new(
        steps: &[Step],
        report: &'a [ReportLine],
        loaded: &'a LoadedCommit,
        compared: &'a Comparison,
        context: PlanContext<'a>,
    ) -> Self {
        let mut graph = Self::default();
        graph.add_wanted(loaded, compared);
        for (key, wave) in &loaded.invalid_hooks {
            let rank = Some(Rank::Wave(*wave, WavePhase::Hooks));
            graph.add(
                Cow::Borrowed(key),
                ObjectState::InvalidFile,
                rank,
                compared.observed.get(key),
            );
        }
        let is_own = |live: &&ObservedObject| is_owned_by(live, context.source);
        for live in compared.unsettled_owned() {
            let key = Cow::Borrowed(&live.key);
            match is_in_invalid_file(live, loaded) {
                true => {
                    let rank = Some(Rank::from_lifecycle(&live.lifecycle));
                    graph.add(key, ObjectState::InvalidFile, rank, Some(live))
                }
                false => graph.add(key, ObjectState::from_observed(live), None, Some(live)),
            };
        }
        for key in loaded.in_invalid_files.keys() {
            graph.add(Cow::Borrowed(key), ObjectState::InvalidFile, None, None);
        }
        // A framework stays for the objects of its kinds, which therefore do not wait for it.
        let terminating = context.terminating.iter().filter(is_own);
        for live in terminating.filter(|live| live.key.kind != FRAMEWORK) {
            graph.add(
                Cow::Borrowed(&live.key),
                ObjectState::Terminating,
                None,
                Some(live),
            );
        }
        graph.apply_plan(steps, report);
        // A Volume and its store are in no wave, because even the first hook may mount it.
        for node in &mut graph.all {
            if context.kinds.is_some_and(|it| {
                it.is_volume(&node.key.kind) || it.is_backup_store(&node.key.kind)
            }) {
                node.rank = None;
            }
        }
        for node in &mut graph.all {
            if let (ObjectState::Current(_) | ObjectState::RolledBack, Some(live)) =
                (node.state, node.live)
            {
                node.is_in_release = is_in_release(live, context);
            }
        }
        if context.controls.skips_hooks {
            for key in compared.hooks.iter().chain(loaded.invalid_hooks.keys()) {
                if let Some(node) = graph.get_mut(key) {
                    node.state = ObjectState::Current(Health::Healthy);
                }
            }
        }
        for (key, delay) in &loaded.delayed {
            if let Some(node) = graph.get_mut(key).filter(|it| it.state.is_pending()) {
                node.delay = Some(&delay.message);
            }
        }
        graph.link(loaded, &compared.observed);
        graph
    }

    pub(super) fn iter(&self) -> impl Iterator<Item = (usize, &GraphNode<'a>)> {
        self.all.iter().enumerate()
    }

    pub(super) fn get(&self, at: usize) -> Option<&GraphNode<'a>> {
        self.all.get(at)
    }

    pub(super) fn find(&self, key: &ObjectKey) -> Option<usize> {
        self.indices.get(key).copied()
    }

    fn get_mut(&mut self, key: &ObjectKey) -> Option<&mut GraphNode<'a>> {
        let at = self.find(key)?;
        self.all.get_mut(at)
    }

    pub(super) fn node_mut(&mut self, at: usize) -> Option<&mut GraphNode<'a>> {
        self.all.get_mut(at)
    }

    /// The index of an object that others wait for, which is added if it has no node yet.
    pub(super) fn include(&mut self, key: ObjectKey, observed: &'a Observed) -> usize {
        let live = observed.get(&key);
        let state = live.map_or(ObjectState::Missing, ObjectState::from_observed);
        self.add(Cow::Owned(key), state, None, live)
    }

    /// Adds a node unless it exists, and returns its index.
    fn add(
        &mut self,
        key: Cow<'a, ObjectKey>,
        state: ObjectState<'a>,
        rank: Option<Rank>,
        live: Option<&'a ObservedObject>,
    ) -> usize {
        *self.indices.entry(key).or_insert_with_key(|key| {
            self.all.push(GraphNode {
                key: key.clone(),
                state,
                rank,
                live,
                dependencies: Vec::new(),
                live_dependencies: Vec::new(),
                delay: None,
                new_backend: None,
                missing_peer: None,
                serves_route: None,
                is_in_release: true,
                skips_order: false,
            });
            self.all.len() - 1
        })
    }

    fn add_wanted(&mut self, loaded: &'a LoadedCommit, compared: &'a Comparison) {
        let observed = &compared.observed;
        let keys = compared.unsettled.union(&compared.involved);
        let validated = keys.filter_map(|key| Some(&loaded.object(key)?.desired));
        let validated =
            validated.map(|object| (&object.key, Rank::from_lifecycle(&object.lifecycle)));
        // An object that is not yet validated cannot precede a framework that sets its own wave.
        let waves = (loaded.frameworks.iter()).map(|it| it.desired.lifecycle.wave);
        let floor = waves.filter(|wave| *wave != 0).max();
        let floor = floor.map(|wave| Rank::Wave(wave, WavePhase::Objects));
        let waiting = loaded.waiting.iter().map(|waiting| {
            let own = Rank::from_lifecycle(&waiting.lifecycle);
            (&waiting.key, floor.map_or(own, |floor| floor.max(own)))
        });
        // Nor may it block the other frameworks, so they move up to its rank.
        let first = waiting.clone().map(|(_, rank)| rank).min();
        let validated = validated.map(|(key, rank)| match first {
            Some(first) if key.kind == FRAMEWORK => (key, rank.min(first)),
            Some(_) | None => (key, rank),
        });
        for (key, rank) in validated.chain(waiting) {
            let live = observed.get(key);
            let state = live.map_or(ObjectState::Missing, ObjectState::from_observed);
            self.add(Cow::Borrowed(key), state, Some(rank), live);
        }
    }

    /// Updates the states from the plan's steps and report.
    fn apply_plan(&mut self, steps: &[Step], report: &'a [ReportLine]) {
        for line in report {
            match self.get_mut(&line.object) {
                Some(node) if line.why == SkipReason::OtherSource => node.rank = None,
                Some(node) if node.rank.is_some() && is_skipped(line.why) => {
                    node.state = ObjectState::Skipped(&line.message);
                }
                Some(_) | None => {}
            }
        }
        for step in steps.iter().filter(|step| is_change(step)) {
            if let Some(node) = self.get_mut(&step.object) {
                node.state = match step.kind {
                    StepKind::Delete if step.held.is_some() => ObjectState::Held,
                    StepKind::Delete => ObjectState::PendingDeletion,
                    // A transferred object keeps running, so it neither waits nor blocks.
                    StepKind::Transfer => continue,
                    StepKind::Update if step.is_run() => ObjectState::PendingRun,
                    StepKind::Create | StepKind::Update | StepKind::Move => {
                        ObjectState::PendingChange
                    }
                };
            }
        }
    }

    /// Resolves all dependencies, adding nodes for missing objects and those of other sources.
    fn link(&mut self, loaded: &'a LoadedCommit, observed: &'a Observed) {
        for at in 0..self.all.len() {
            let Some(node) = self.all.get(at) else {
                break;
            };
            let wanted = loaded.object(&node.key).map(|object| &object.desired);
            // Between runs, a hook does not use its dependencies.
            let live = node.live.filter(|live| live.lifecycle.hook.is_none());
            let dependencies =
                wanted.map(|it| self.resolve_dependencies(&it.key, &it.lifecycle, observed));
            let live_dependencies =
                live.map(|it| self.resolve_dependencies(&it.key, &it.lifecycle, observed));
            if let Some(node) = self.all.get_mut(at) {
                node.dependencies = dependencies.unwrap_or_default();
                node.live_dependencies = live_dependencies
                    .into_iter()
                    .flatten()
                    .map(|(on, _)| on)
                    .collect();
            }
        }
    }

    fn resolve_dependencies(
        &mut self,
        by: &ObjectKey,
        lifecycle: &Lifecycle,
        observed: &'a Observed,
    ) -> Vec<(usize, Condition)> {
        let named = lifecycle
            .depends_on
            .iter()
            .map(|dependency| (self.include(dependency.key(by), observed), dependency.until));
        named.collect()
    }
}

/// Whether a step applies a commit's change, as opposed to a position update or a drift correction.
pub(super) fn is_change(step: &Step) -> bool {
    step.kind != StepKind::Move && !step.is_drift
}

/// Whether a skip reason means that the object's desired state is not applied.
pub(super) fn is_skipped(why: SkipReason) -> bool {
    !matches!(
        why,
        SkipReason::PruneNever
            | SkipReason::BeyondRights
            | SkipReason::DriftReported
            | SkipReason::OtherSource
            | SkipReason::RolledBack
            | SkipReason::InUse
    )
}

/// Whether an object is declared in, or was accepted from, a file that now has an error.
pub(super) fn is_in_invalid_file(live: &ObservedObject, loaded: &LoadedCommit) -> bool {
    let origin = live.origin.as_ref();
    loaded.in_invalid_files.contains_key(&live.key)
        || origin.is_some_and(|origin| loaded.invalid_files.contains(&origin.file))
}
