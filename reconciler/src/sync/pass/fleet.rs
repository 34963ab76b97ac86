//! The steps of a pass that give a fleet its instances.

use std::collections::BTreeSet;
use std::sync::Arc;

use kelson_model::declared::Instance;
use kelson_model::id::Revision;
use kelson_model::object::ObjectKey;
use kelson_model::quantity::Millis;
use kelson_model::source::SourceRecord;
use kelson_model::time::WallTime;
use kelson_reconciler_core::fleet::Fleet;
use kelson_reconciler_core::plan::Plan;

use super::{Reconciler, rollback};
use crate::fleet::ancestry::Ancestry;
use crate::fleet::assignment::{Assigner, Departures};
use crate::fleet::branches::BranchList;
use crate::fleet::rollout::Rollout;
use crate::load::desired::DesiredState;
use crate::planning::Lineage;
use crate::sync::retry::{PassError, blocking};

/// How many assignments are cached: those of the newest and the applied revision.
const MAX_ASSIGNMENTS: usize = 2;

/// The state of a source that is a fleet. It starts over when the declaration changes.
pub(super) struct FleetState {
    fleet: Fleet,
    ancestry: Ancestry,
    assigner: Assigner,
    assignments: Vec<Assignment>,
    rollout: Rollout,
    pub(super) branches: BranchList,
}

/// A revision's instances before and after they got their revisions.
struct Assignment {
    loaded: Arc<DesiredState>,
    is_rollback: bool,
    assigned: Arc<DesiredState>,
}

impl Reconciler {
    /// Whether the source is an Environment with `each`.
    pub(crate) fn is_fleet(&self) -> bool {
        self.fleet.is_some()
    }

    /// Reads the declaration, instances and branches of a fleet.
    pub(super) async fn observe_fleet(&mut self, now: WallTime) -> Result<(), PassError> {
        let source = &self.reporter.source;
        if self.is_dirty {
            let declared = self.mirror.fleet(source);
            if declared.as_ref() != self.fleet.as_ref().map(|it| &it.fleet) {
                let soaks = declared.iter().flat_map(|it| &it.steps);
                self.selector.step_soak = soaks.filter_map(|it| it.soak).max().unwrap_or(Millis(0));
                (self.selection, self.health.instances) = (None, None);
                self.fleet = declared.map(|fleet| FleetState {
                    fleet,
                    ancestry: Ancestry::default(),
                    assigner: Assigner::default(),
                    assignments: Vec::new(),
                    rollout: Rollout::default(),
                    branches: BranchList::default(),
                });
            }
        }
        let Some(state) = &mut self.fleet else {
            return Ok(());
        };
        // A broken branch says nothing about the fleet's own revision.
        if self.is_dirty && state.fleet.files().is_some() {
            state.rollout.observe(source, &self.mirror, now);
            self.health.instances = state.rollout.least_healthy();
        }
        let upstream = self.selector.upstream.as_ref();
        let fleet = (source.as_str(), &state.fleet);
        let repository = (&self.git, upstream);
        let listing =
            (state.branches).refresh(fleet, &self.mirror, repository, &self.images.changed);
        self.is_dirty |= listing.await?;
        Ok(())
    }

    /// Completes the desired state of a fleet. That of any other source is returned as it is.
    pub(super) async fn with_instances(
        &mut self,
        loaded: Arc<DesiredState>,
        record: &SourceRecord,
        now: WallTime,
    ) -> Result<Arc<DesiredState>, PassError> {
        let Some((state, revision)) = self.fleet.as_mut().zip(loaded.revision.clone()) else {
            return Ok(loaded);
        };
        let (source, mirror) = (record.name.as_str(), &self.mirror);
        if state.fleet.files().is_none() {
            let fleet = (source, &state.fleet);
            let (desired, expiry) = state.branches.instances(fleet, &loaded, mirror, now);
            if let Some(expiry) = expiry {
                self.selector.wake_at(expiry);
            }
            return Ok(Arc::new(desired));
        }
        let is_pinned = record.pinned(now).is_some();
        let is_rollback = is_pinned
            && rollback::lineage(&self.git, &revision, record, mirror).await? == Lineage::Rollback;
        let is_same =
            |it: &&Assignment| Arc::ptr_eq(&it.loaded, &loaded) && it.is_rollback == is_rollback;
        if let Some(known) = state.assignments.iter().find(is_same) {
            return Ok(Arc::clone(&known.assigned));
        }
        // A commit that is not in the history of this one may disappear from the repository.
        let live = mirror.instances_of(source);
        let live = live.filter_map(|(_, it)| it.instance.revision.as_ref());
        let live: BTreeSet<Revision> = BTreeSet::from_iter(live).into_iter().cloned().collect();
        let (git, mut ancestry) = (Arc::clone(&self.git), std::mem::take(&mut state.ancestry));
        let search = blocking(move || {
            let lost = ancestry.lost(live, &revision, |old, new| git.is_ancestor(old, new).ok());
            let is_undone =
                |it: &&Revision| is_pinned && git.is_ancestor(&revision, it).unwrap_or(false);
            let departures = Departures {
                undone: lost.iter().filter(is_undone).cloned().collect(),
                lost,
                is_rollback,
            };
            (ancestry, departures)
        });
        let (ancestry, departures) = search.await?;
        state.ancestry = ancestry;
        let assigned = Arc::new(state.assigner.assign(&loaded, mirror, &departures));
        state.assignments.truncate(MAX_ASSIGNMENTS - 1);
        let assignment = Assignment {
            loaded,
            is_rollback,
            assigned: Arc::clone(&assigned),
        };
        state.assignments.insert(0, assignment);
        Ok(assigned)
    }

    /// Defers the updates that a fleet's steps do not allow yet. In a rollback, an instance skips
    /// them if it goes back to content that it has had.
    pub(super) fn follow_steps(
        &mut self,
        plan: &mut Plan,
        desired: &DesiredState,
        lineage: Lineage,
        now: WallTime,
    ) {
        let Some(state) = self.fleet.as_mut() else {
            return;
        };
        let had_content = &self.had_content;
        let is_restored = |key: &ObjectKey| {
            let object = desired
                .loaded
                .object(key)
                .filter(|_| lineage == Lineage::Rollback);
            let instance = object.and_then(|it| Instance::of(key, &it.desired.spec));
            let content = instance.filter(|it| it.rollback).and_then(|it| it.content);
            content.is_some_and(|it| had_content(key, &it))
        };
        let (fleet, rows) = (
            (&state.fleet, &state.assigner),
            (&desired.loaded, &self.mirror),
        );
        if let Some(soaked) = state.rollout.defer(plan, fleet, rows, is_restored, now) {
            self.selector.wake_at(soaked);
        }
    }
}
