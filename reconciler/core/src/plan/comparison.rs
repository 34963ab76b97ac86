//! Compares a source's desired objects with the observed ones, incrementally from one plan to the
//! next.
//!
//! Most objects need no step, so a plan visits only those that the comparison lists. It needs no
//! change notifications: it keeps O(1) clones of both sides and diffs them against the new ones.
//!
//! *Guarantees*: the result depends only on the latest inputs, not on earlier ones.

use std::collections::BTreeSet;

use kelson_model::id::Digest;
use kelson_model::lifecycle::Lifecycle;
use kelson_model::object::{DesiredObject, Health, ObjectKey, PrunePolicy};

use super::make::is_settled;
use super::model::{PlanContext, is_owned_by};
use super::set_digest::SetDigest;
use super::{gates, release};
use crate::manifest::{LoadedCommit, Objects, changed_keys};
use crate::observed::{Observed, ObservedObject};
use crate::order::is_ordered;

/// A source's desired and observed objects, with indexes of those that a plan must visit.
#[derive(Debug, Default)]
pub struct Comparison {
    source: String,
    wanted: Objects,
    pub(super) observed: Observed,
    /// The desired or owned objects that need a step or a report line.
    pub(super) unsettled: BTreeSet<ObjectKey>,
    /// The objects with a wave, dependency or hook, in git or in the kernel.
    pub(super) ordered: BTreeSet<ObjectKey>,
    /// The objects that can delay a step even when settled: unhealthy ones, hooks, and those with
    /// dependencies.
    pub(super) involved: BTreeSet<ObjectKey>,
    /// The desired hooks.
    pub(super) hooks: BTreeSet<ObjectKey>,
    /// The number of objects that the source owns.
    pub(super) owned: usize,
    /// The number of those that can be pruned without confirmation.
    pub(super) auto_prunable: usize,
    /// The digest of all desired objects, if the source has manual approval or windows.
    pub(super) gate_digest: Option<SetDigest>,
    /// The digest of the content that triggers hooks, if there are any.
    pub(super) hook_digest: Option<SetDigest>,
    compared: u64,
}

impl Comparison {
    /// Compares everything.
    pub fn new(loaded: &LoadedCommit, observed: &Observed, context: PlanContext<'_>) -> Self {
        let mut comparison = Self::default();
        comparison.update(loaded, observed, context);
        comparison
    }

    /// Compares what has changed on either side since the last time.
    pub fn update(&mut self, loaded: &LoadedCommit, observed: &Observed, context: PlanContext<'_>) {
        if self.source != context.source {
            *self = Self::default();
            context.source.clone_into(&mut self.source);
        }
        let wanted = &loaded.objects;
        let wanted_before = std::mem::replace(&mut self.wanted, wanted.clone());
        let observed_before = std::mem::replace(&mut self.observed, observed.clone());
        let mut dirty = changed_keys(&observed_before, observed);
        for key in &dirty {
            let (before, after) = (observed_before.get(*key), observed.get(*key));
            let ((was_ours, was_prunable), (is_ours, is_prunable)) =
                (self.counts(before), self.counts(after));
            self.owned = self.owned + is_ours - was_ours;
            self.auto_prunable = self.auto_prunable + is_prunable - was_prunable;
        }
        dirty.extend(wanted.changed_since(&wanted_before));
        dirty.sort();
        dirty.dedup();
        for key in dirty {
            self.compare(key);
        }
        let sides = (&wanted_before, wanted);
        let (sum, is_needed) = (self.gate_digest.take(), context.controls.is_gated);
        self.gate_digest = is_needed.then(|| updated_digest(sum, sides, gates::object_digest));
        let (sum, is_needed) = (self.hook_digest.take(), !self.hooks.is_empty());
        self.hook_digest = is_needed.then(|| updated_digest(sum, sides, release::object_digest));
    }

    /// The number of object comparisons so far.
    pub fn compared(&self) -> u64 {
        self.compared
    }

    /// The objects of the source that are not settled, in the order of their keys.
    pub(super) fn unsettled_owned(&self) -> impl Iterator<Item = &ObservedObject> {
        let live = self
            .unsettled
            .iter()
            .filter_map(|key| self.observed.get(key));
        live.filter(|live| is_owned_by(live, &self.source))
    }

    /// An object's contribution to `owned` and to `auto_prunable`.
    fn counts(&self, live: Option<&ObservedObject>) -> (usize, usize) {
        let owned = live.filter(|live| is_owned_by(live, &self.source));
        let is_prunable = owned.is_some_and(|live| live.lifecycle.prune == PrunePolicy::Auto);
        (usize::from(owned.is_some()), usize::from(is_prunable))
    }

    fn compare(&mut self, key: &ObjectKey) {
        self.compared += 1;
        let object = self.wanted.get(key);
        let owned = self.observed.get(key);
        let owned = owned.filter(|live| is_owned_by(live, &self.source));
        let is_unsettled = match object {
            Some(object) => owned.is_none() || !is_settled(object, &self.observed, &self.source),
            None => owned.is_some(),
        };
        let desired_lifecycle = object.map(|it| &it.desired.lifecycle);
        let lifecycles = || {
            desired_lifecycle
                .into_iter()
                .chain(owned.map(|it| &it.lifecycle))
        };
        let is_linked = |it: &Lifecycle| it.hook.is_some() || !it.depends_on.is_empty();
        let is_unhealthy = owned.is_some_and(|live| live.health != Health::Healthy);
        let is_hook = desired_lifecycle.is_some_and(|it| it.hook.is_some());
        for (keys, belongs) in [
            (&mut self.unsettled, is_unsettled),
            (&mut self.ordered, lifecycles().any(is_ordered)),
            (
                &mut self.involved,
                is_unhealthy || lifecycles().any(is_linked),
            ),
            (&mut self.hooks, is_hook),
        ] {
            match belongs {
                true => keys.insert(key.clone()),
                false => keys.remove(key),
            };
        }
    }
}

/// The digest of the objects' parts, updated incrementally if the previous one is known.
fn updated_digest(
    known: Option<SetDigest>,
    (before, after): (&Objects, &Objects),
    part: fn(&DesiredObject) -> Option<Digest>,
) -> SetDigest {
    let none = Objects::default();
    let (mut sum, before) = known.map_or((SetDigest::default(), &none), |sum| (sum, before));
    let changed = after.changed_since(before);
    let parts = |side: &Objects| -> Vec<Digest> {
        let objects = changed.iter().filter_map(|key| side.get(key));
        objects.filter_map(|it| part(&it.desired)).collect()
    };
    sum.change(parts(before), parts(after));
    sum
}
