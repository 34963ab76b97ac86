//! Gives the instances of a fleet of files their revisions.
//!
//! An instance keeps its revision for as long as it renders the same content, so a commit costs
//! nothing for the instances that it does not change.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use kelson_model::declared::{Instance, source_name};
use kelson_model::id::{Digest, Revision};
use kelson_model::object::ObjectKey;
use kelson_reconciler_core::fleet::assigned;
use kelson_reconciler_core::manifest::{LoadedObject, Objects};

use crate::load::desired::DesiredState;
use crate::observed::mirror::Mirror;

/// What was last assigned to an instance.
struct Known {
    /// Its Environment without a revision.
    template: Arc<LoadedObject>,
    source: String,
    content: Option<Digest>,
    /// The revision, and whether a rollback has chosen it.
    revision: Option<(Revision, bool)>,
    /// The number of the assignment that last changed `template`.
    changed: u64,
}

/// The revisions that instances must leave for that of their fleet.
#[derive(Default)]
pub(crate) struct Departures {
    /// Those that are not in its history.
    pub(crate) lost: BTreeSet<Revision>,
    /// Those of them that a pin goes back from. Their instances run no hooks.
    pub(crate) undone: BTreeSet<Revision>,
    /// Whether the fleet itself goes back, so that an instance it creates again runs none either.
    pub(crate) is_rollback: bool,
}

/// Assigns revisions at a cost proportional to the changed instances, apart from one lookup each.
#[derive(Default)]
pub(crate) struct Assigner {
    known: BTreeMap<ObjectKey, Known>,
    objects: Objects,
    count: u64,
}

impl Assigner {
    /// The number of the last change to an instance. Later ones have higher numbers.
    pub(crate) fn changed(&self, key: &ObjectKey) -> u64 {
        self.known.get(key).map_or(self.count, |it| it.changed)
    }

    /// Assigns the revision of `desired` to the instances that it changes, and to those whose own
    /// is lost.
    pub(crate) fn assign(
        &mut self,
        desired: &DesiredState,
        mirror: &Mirror,
        departures: &Departures,
    ) -> DesiredState {
        self.count += 1;
        let templates = &desired.loaded.objects;
        for template in templates.iter() {
            let key = &template.desired.key;
            if self
                .known
                .get(key)
                .is_none_or(|it| it.template != *template)
            {
                let instance = Instance::of(key, &template.desired.spec);
                let known = Known {
                    template: Arc::clone(template),
                    source: source_name(key),
                    content: instance.and_then(|it| it.content),
                    revision: None,
                    changed: self.count,
                };
                self.known.insert(key.clone(), known);
                self.objects.insert(Arc::clone(template));
            }
            let Some(known) = self.known.get_mut(key) else {
                continue;
            };
            let live = mirror.instance(&known.source).map(|it| &it.instance);
            let kept = live.filter(|it| it.content == known.content);
            let kept = kept.and_then(|it| Some((it.revision.as_ref()?, it.rollback)));
            let current = live.and_then(|it| it.revision.as_ref());
            let goes_back =
                current.map_or(departures.is_rollback, |it| departures.undone.contains(it));
            let new = desired.revision.as_ref().map(|it| (it, goes_back));
            let wanted = kept.filter(|it| !departures.lost.contains(it.0)).or(new);
            if let Some((revision, rollback)) = wanted
                && known.revision.as_ref().map(|it| (&it.0, it.1)) != wanted
            {
                known.revision = Some((revision.clone(), rollback));
                let object = assigned(&template.desired, revision, rollback);
                self.objects.insert(LoadedObject::generated(object));
            }
        }
        if self.known.len() > templates.len() {
            self.known.retain(|key, _| templates.get(key).is_some());
            (self.objects).retain(|it| templates.get(&it.desired.key).is_some());
        }
        let mut desired = desired.clone();
        desired.loaded.objects = self.objects.clone();
        desired
    }
}

/// The desired state of a fleet in a dry run, which leaves its branches as they are.
pub(crate) fn predicted(desired: &DesiredState, source: &str, mirror: &Mirror) -> DesiredState {
    let mut desired = Assigner::default().assign(desired, mirror, &Departures::default());
    if mirror.fleet(source).is_some_and(|it| it.files().is_none()) {
        let rows = mirror.instances_of(source);
        let live = rows.filter_map(|(_, it)| mirror.objects().get(&it.key));
        desired.loaded.objects = live
            .map(|it| LoadedObject::generated(it.as_accepted()))
            .collect();
    }
    desired
}
