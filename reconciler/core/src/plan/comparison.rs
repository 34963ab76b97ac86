//! The comparison of what a source wants with what is, kept from one plan to the next.
//!
//! Of most objects there is nothing to say. This knows of which there is, and a plan looks at those
//! alone. Nobody tells it what has changed: it keeps both sides as they were, which costs nothing,
//! and finds the keys at which they differ now.
//!
//! *Guarantees*: it depends on the last two sides that it was shown, and on none before.

use std::collections::BTreeSet;

use kelson_model::id::Digest;
use kelson_model::lifecycle::Lifecycle;
use kelson_model::object::{DesiredObject, Health, ObjectKey, PrunePolicy};

use super::make::is_settled;
use super::shape::{Context, is_ours};
use super::sum::Sum;
use super::{consent, release};
use crate::manifest::{Loaded, Objects, changed_keys};
use crate::observed::{Observed, ObservedObject};
use crate::order::is_ordered;

/// What a source wants and what is, and where a plan has to look.
#[derive(Debug, Default)]
pub struct Comparison {
    source: String,
    wanted: Objects,
    pub(super) observed: Observed,
    /// Where something differs, or is told: all that the source wants or has, but what is settled.
    pub(super) open: BTreeSet<ObjectKey>,
    /// What says something about order, in git or in the kernel.
    pub(super) ordered: BTreeSet<ObjectKey>,
    /// What may keep a step waiting although it is settled: it does not do well, is a hook, or
    /// depends on others.
    pub(super) involved: BTreeSet<ObjectKey>,
    /// The hooks that are wanted.
    pub(super) hooks: BTreeSet<ObjectKey>,
    /// How many objects the source has.
    pub(super) ours: usize,
    /// How many of those go without a person's word.
    pub(super) free: usize,
    /// Of all that is wanted, where the source has approval or windows.
    pub(super) for_consent: Option<Sum>,
    /// Of all that hooks run for, where there are any.
    pub(super) for_hooks: Option<Sum>,
    compared: u64,
}

impl Comparison {
    /// Compares everything.
    pub fn of(loaded: &Loaded, observed: &Observed, context: Context<'_>) -> Self {
        let mut comparison = Self::default();
        comparison.update(loaded, observed, context);
        comparison
    }

    /// Compares what has changed on either side since the last time.
    pub fn update(&mut self, loaded: &Loaded, observed: &Observed, context: Context<'_>) {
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
            let ((was_ours, was_free), (is_ours, is_free)) = (self.toll(before), self.toll(after));
            self.ours = self.ours + is_ours - was_ours;
            self.free = self.free + is_free - was_free;
        }
        dirty.extend(wanted.changed_since(&wanted_before));
        dirty.sort();
        dirty.dedup();
        for key in dirty {
            self.compare(key);
        }
        let sides = (&wanted_before, wanted);
        let (sum, is_needed) = (self.for_consent.take(), context.terms.is_gated);
        self.for_consent = is_needed.then(|| summed(sum, sides, consent::part));
        let (sum, is_needed) = (self.for_hooks.take(), !self.hooks.is_empty());
        self.for_hooks = is_needed.then(|| summed(sum, sides, release::part));
    }

    /// How often an object was compared so far.
    pub fn compared(&self) -> u64 {
        self.compared
    }

    /// The objects of the source that are not settled, in the order of their keys.
    pub(super) fn open_ours(&self) -> impl Iterator<Item = &ObservedObject> {
        let live = self.open.iter().filter_map(|key| self.observed.get(key));
        live.filter(|live| is_ours(live, &self.source))
    }

    /// What an object adds to `ours`, and to `free`.
    fn toll(&self, live: Option<&ObservedObject>) -> (usize, usize) {
        let ours = live.filter(|live| is_ours(live, &self.source));
        let is_free = ours.is_some_and(|live| live.lifecycle.prune == PrunePolicy::Auto);
        (usize::from(ours.is_some()), usize::from(is_free))
    }

    fn compare(&mut self, key: &ObjectKey) {
        self.compared += 1;
        let object = self.wanted.get(key);
        let ours = self.observed.get(key);
        let ours = ours.filter(|live| is_ours(live, &self.source));
        let is_open = match object {
            Some(object) => ours.is_none() || !is_settled(object, &self.observed, &self.source),
            None => ours.is_some(),
        };
        let wished = object.map(|it| &it.desired.lifecycle);
        let lifecycles = || wished.into_iter().chain(ours.map(|it| &it.lifecycle));
        let is_tied = |it: &Lifecycle| it.hook.is_some() || !it.depends_on.is_empty();
        let is_unwell = ours.is_some_and(|live| live.health != Health::Healthy);
        let is_hook = wished.is_some_and(|it| it.hook.is_some());
        for (keys, belongs) in [
            (&mut self.open, is_open),
            (&mut self.ordered, lifecycles().any(is_ordered)),
            (&mut self.involved, is_unwell || lifecycles().any(is_tied)),
            (&mut self.hooks, is_hook),
        ] {
            match belongs {
                true => keys.insert(key.clone()),
                false => keys.remove(key),
            };
        }
    }
}

/// The sum of the parts of objects, from that of the objects before where it is known.
fn summed(
    known: Option<Sum>,
    (before, after): (&Objects, &Objects),
    part: fn(&DesiredObject) -> Option<Digest>,
) -> Sum {
    let none = Objects::default();
    let (mut sum, before) = known.map_or((Sum::default(), &none), |sum| (sum, before));
    let changed = after.changed_since(before);
    let parts = |side: &Objects| -> Vec<Digest> {
        let objects = changed.iter().filter_map(|key| side.get(key));
        objects.filter_map(|it| part(&it.desired)).collect()
    };
    sum.change(parts(before), parts(after));
    sum
}
