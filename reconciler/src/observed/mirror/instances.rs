//! Indexes the instances of fleets, so that the work of each does not grow with their number.
//!
//! An instance plans against a *view*: its own rows, those of other instances in its namespace, and
//! the *common* rows, which belong to no instance. It is woken only by changes that concern it.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use imbl::ordmap::DiffItem;
use imbl::{OrdMap, OrdSet};
use kelson_model::declared::{self, ENVIRONMENT, Instance, RESERVED_KINDS};
use kelson_model::drift::DriftItem;
use kelson_model::object::ObjectKey;
use kelson_model::overrides::{Order, Override};
use kelson_model::source::SourceRecord;
use kelson_model::spec::Spec;
use kelson_reconciler_core::fleet::Fleet;
use kelson_reconciler_core::observed::{Observed, ObservedObject};

use super::{Changes, Mirror};

/// The declaration of an instance, as its fleet has set it.
#[derive(Debug)]
pub(crate) struct InstanceRow {
    pub(crate) key: ObjectKey,
    /// The source that owns it.
    pub(crate) fleet: String,
    pub(crate) instance: Instance,
    /// The namespace of its objects.
    pub(crate) namespace: String,
    spec: Spec,
}

/// The instances that changes since the last [`Mirror::take_wakeups`] concern.
#[derive(Debug, Clone, Default)]
pub(crate) struct Wakeups {
    pub(crate) all: bool,
    /// Whether a common object has changed, which an instance may be waiting for.
    pub(crate) common: bool,
    pub(crate) named: BTreeSet<String>,
}

#[derive(Debug, Clone)]
struct CommonRows {
    objects: Observed,
    sources: OrdMap<String, Arc<SourceRecord>>,
}

#[derive(Debug, Clone, Default)]
pub(super) struct InstanceIndex {
    /// By the name of their source.
    rows: OrdMap<String, Arc<InstanceRow>>,
    by_namespace: OrdMap<String, OrdSet<String>>,
    /// The objects of every Environment, since they can arrive before its declaration.
    owned: OrdMap<String, OrdSet<ObjectKey>>,
    /// Absent while there is no instance.
    common: Option<CommonRows>,
    /// In a view: all objects of the cluster.
    all_objects: Option<Observed>,
    pub(super) wakeups: Wakeups,
}

impl InstanceIndex {
    /// The instances in the namespace of this one, including itself.
    fn neighbours(&self, source: &str) -> OrdSet<String> {
        let row = self.rows.get(source);
        let all = row.and_then(|it| self.by_namespace.get(&it.namespace));
        all.cloned().unwrap_or_default()
    }

    /// Wakes an instance and its neighbours. Returns whether the source is an instance.
    fn wake(&mut self, source: &str) -> bool {
        let is_instance = self.rows.contains_key(source);
        if is_instance {
            let neighbours = self.neighbours(source);
            self.wakeups.named.extend(neighbours);
        }
        is_instance
    }
}

fn remove_from<V: Ord + Clone>(sets: &mut OrdMap<String, OrdSet<V>>, key: &str, value: &V) {
    if let Some(set) = sets.get_mut(key) {
        set.remove(value);
        if set.is_empty() {
            sets.remove(key);
        }
    }
}

/// Whether a change to an object affects no plan, unless that waits for it.
fn differs_only_in_health(before: &ObservedObject, after: &ObservedObject) -> bool {
    let with_health = ObservedObject {
        health: after.health,
        served_ports: after.served_ports.clone(),
        good_generation: after.good_generation,
        ..before.clone()
    };
    with_health == *after
}

impl Mirror {
    /// The declaration of a source that is an instance.
    pub(crate) fn instance(&self, source: &str) -> Option<&Arc<InstanceRow>> {
        self.instances.rows.get(source)
    }

    /// Whether one of its sources is no instance. The cost does not grow with their number.
    pub(crate) fn is_common(&self, record: &SourceRecord) -> bool {
        let common = self.instances.common.as_ref();
        common.is_none_or(|it| it.sources.contains_key(&record.name))
    }

    /// The instances of a fleet, each with its name as a source.
    pub(crate) fn instances_of<'a>(
        &'a self,
        fleet: &'a str,
    ) -> impl Iterator<Item = (&'a String, &'a Arc<InstanceRow>)> {
        let all = self.instances.rows.iter();
        all.filter(move |(_, it)| it.fleet == fleet)
    }

    /// The declaration of a source that is a fleet.
    pub(crate) fn fleet(&self, source: &str) -> Option<Fleet> {
        let object = self.objects.get(&declared::source_key(source)?)?;
        let is_fleet = declared::is_fleet(&object.key, &object.spec);
        let tenancy = is_fleet.then(|| self.tenancy(source))??;
        Fleet::new(&object.key, &object.spec, &tenancy)
    }

    /// The record of a source, which is replaced whenever it changes.
    pub(crate) fn shared_source(&self, name: &str) -> Option<&Arc<SourceRecord>> {
        self.sources.get(name)
    }

    /// The objects of the cluster, also if this is the view of an instance.
    pub(crate) fn all_objects(&self) -> &Observed {
        (self.instances.all_objects.as_ref()).unwrap_or(&self.objects)
    }

    /// The rows that a source plans against: for an instance its view, and otherwise all.
    pub(crate) fn view_of(mut self, source: &str) -> Self {
        let neighbours = self.instances.neighbours(source);
        let common = self.instances.common.clone();
        let Some(mut view) = common.filter(|_| !neighbours.is_empty()) else {
            return self;
        };
        for name in &neighbours {
            let declaration = self.instances.rows.get(name).map(|it| &it.key);
            let owned = self.instances.owned.get(name).into_iter().flatten();
            for key in owned.chain(declaration) {
                if let Some(object) = self.objects.get(key) {
                    view.objects.insert(key.clone(), object.clone());
                }
            }
            if let Some(record) = self.sources.get(name) {
                view.sources.insert(name.clone(), Arc::clone(record));
            }
        }
        self.instances.all_objects = Some(std::mem::replace(&mut self.objects, view.objects));
        self.sources = view.sources;
        self
    }

    /// Whether an instance that was in sync with the view `before` is still in sync with this one.
    /// A commit changes the records of its fleet and of the fleet's source, and the rows of other
    /// instances. It ignores these, and health.
    pub(crate) fn is_same_view(&self, before: &Self, source: &str) -> bool {
        let changes = self.changes_since(before);
        // Whatever it keeps or overrides can depend on the progress of other sources.
        let is_independent = |it: &SourceRecord| it.kept.is_empty() && it.overrides.is_empty();
        let is_same_object = |item: DiffItem<'_, '_, ObjectKey, ObservedObject>| match item {
            DiffItem::Update { old, new } => differs_only_in_health(old.1, new.1),
            DiffItem::Add(..) | DiffItem::Remove(..) => false,
        };
        let is_same_source = |item: DiffItem<'_, '_, String, Arc<SourceRecord>>| match item {
            DiffItem::Update { old, new } => {
                self.instance(new.0).is_none() && old.1.overrides == new.1.overrides
            }
            DiffItem::Add(..) | DiffItem::Remove(..) => false,
        };
        self.instance(source).is_some()
            && self.source(source).is_some_and(is_independent)
            && !(changes.frameworks || changes.drift)
            && self.terminating.keys().eq(before.terminating.keys())
            && before.objects.diff(&self.objects).all(is_same_object)
            && before.sources.diff(&self.sources).all(is_same_source)
    }

    pub(crate) fn take_wakeups(&mut self) -> Wakeups {
        std::mem::take(&mut self.instances.wakeups)
    }

    /// The source that owns an object, even a terminating one.
    pub(super) fn owner_of(&self, key: &ObjectKey) -> Option<String> {
        let object = self.objects.get(key).or(self.terminating.get(key));
        object?.source.clone()
    }

    /// Updates the index after an object's row has changed.
    pub(super) fn index_object(&mut self, key: &ObjectKey, former: Option<&str>, changes: Changes) {
        let declared = (key.kind == ENVIRONMENT).then(|| declared::source_name(key));
        let was_instance = declared.as_ref().is_some_and(|name| {
            let was_instance = self.instances.rows.contains_key(name);
            self.index_declaration(name, key);
            was_instance
        });
        let (object, index) = (self.objects.get(key), &mut self.instances);
        let owner = object.and_then(|it| it.source.as_deref());
        if let Some(former) = former.filter(|it| owner != Some(*it)) {
            remove_from(&mut index.owned, former, key);
        }
        if let Some(owner) = owner.filter(|it| it.starts_with(ENVIRONMENT))
            && !index.owned.get(owner).is_some_and(|it| it.contains(key))
        {
            let keys = index.owned.entry(owner.to_owned()).or_default();
            keys.insert(key.clone());
        }
        let is_instance = declared
            .as_ref()
            .is_some_and(|it| index.rows.contains_key(it));
        let is_private = is_instance || owner.is_some_and(|it| index.rows.contains_key(it));
        let Some(common) = &mut index.common else {
            return;
        };
        match object.filter(|_| !is_private) {
            Some(object) => drop(common.objects.insert(key.clone(), object.clone())),
            None if common.objects.contains_key(key) => drop(common.objects.remove(key)),
            None => {}
        }
        if is_instance || was_instance || !(changes.objects || changes.health) {
            return;
        }
        let mut is_common = false;
        for source in former.into_iter().chain(owner) {
            is_common |= !index.wake(source);
        }
        index.wakeups.common |= is_common;
        // These kinds decide what an instance may do.
        index.wakeups.all |= is_common && changes.objects && RESERVED_KINDS.contains(&&*key.kind);
    }

    /// Parses an Environment if it has changed, and moves its rows out of the common ones or back.
    fn index_declaration(&mut self, name: &str, key: &ObjectKey) {
        let index = &mut self.instances;
        let (object, known) = (self.objects.get(key), index.rows.get(name).cloned());
        if let Some((object, known)) = object.zip(known.as_ref())
            && *object.accepted_spec() == known.spec
            && object.source.as_ref() == Some(&known.fleet)
        {
            return;
        }
        let row = object.and_then(|object| {
            let spec = object.accepted_spec();
            Some(InstanceRow {
                instance: Instance::of(key, spec)?,
                key: key.clone(),
                fleet: object.source.clone()?,
                namespace: spec.pointer("/namespace")?.as_str()?.to_owned(),
                spec: spec.clone(),
            })
        });
        if let Some(known) = &known {
            index.wake(name);
            index.rows.remove(name);
            remove_from(&mut index.by_namespace, &known.namespace, &name.to_owned());
        }
        let is_instance = row.is_some();
        if let Some(row) = row {
            let neighbours = index.by_namespace.entry(row.namespace.clone()).or_default();
            neighbours.insert(name.to_owned());
            index.rows.insert(name.to_owned(), Arc::new(row));
            index.wake(name);
        }
        if index.rows.is_empty() {
            index.common = None;
        } else if is_instance != known.is_some() {
            let common = index.common.get_or_insert_with(|| CommonRows {
                objects: self.objects.clone(),
                sources: self.sources.clone(),
            });
            for key in index.owned.get(name).into_iter().flatten() {
                match self.objects.get(key).filter(|_| !is_instance) {
                    Some(object) => drop(common.objects.insert(key.clone(), object.clone())),
                    None => drop(common.objects.remove(key)),
                }
            }
            match self.sources.get(name).filter(|_| !is_instance) {
                Some(record) => drop(common.sources.insert(name.to_owned(), Arc::clone(record))),
                None => drop(common.sources.remove(name)),
            }
        }
    }

    /// Updates the index after a source's record has changed.
    pub(super) fn index_source(&mut self, name: &str, is_changed: bool) {
        let index = &mut self.instances;
        if index.rows.contains_key(name) {
            if is_changed {
                index.wake(name);
            }
            return;
        }
        let Some(common) = &mut index.common else {
            return;
        };
        let record = self.sources.get(name);
        let before = match record {
            Some(record) => common.sources.insert(name.to_owned(), Arc::clone(record)),
            None => common.sources.remove(name),
        };
        index.wakeups.all |= suspension(before.as_ref()) != suspension(record);
    }

    /// Wakes the instance that owns an object, if there is one.
    pub(super) fn wake_owner(&mut self, key: &ObjectKey) {
        if self.instances.common.is_some()
            && let Some(owner) = self.owner_of(key)
        {
            self.instances.wake(&owner);
        }
    }

    /// Wakes the instances whose items differ in a new ledger.
    pub(super) fn wake_for_drift(&mut self, ledger: &[DriftItem]) {
        if self.instances.common.is_none() {
            return;
        }
        let before = Arc::clone(&self.ledger);
        let mut items: BTreeMap<&ObjectKey, [Vec<&DriftItem>; 2]> = BTreeMap::new();
        for item in before.iter() {
            let [old, _] = items.entry(&item.object).or_default();
            old.push(item);
        }
        for item in ledger {
            let [_, new] = items.entry(&item.object).or_default();
            new.push(item);
        }
        for (key, [old, new]) in items {
            if old != new {
                self.wake_owner(key);
            }
        }
    }
}

/// The suspension of a whole source, even an expired one.
pub(super) fn suspension(record: Option<&Arc<SourceRecord>>) -> Option<&Override> {
    let mut overrides = record?.overrides.iter();
    overrides.find(|it| it.order == Order::Suspend(None))
}
