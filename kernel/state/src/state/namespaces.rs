//! Indexes the namespace tree with each namespace's specification, usage and quota.
//!
//! A namespace's record has only its own usage. The usage of its descendants and the active
//! specifications are derived, so implicit namespaces need no row.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::sync::Arc;

use imbl::{OrdMap, OrdSet};
use kelson_model::code::Code;
use kelson_model::feature::Feature;
use kelson_model::guarantee_check::{Excess, excesses};
use kelson_model::namespace::{
    Amounts, NAMESPACE, NamespaceSpec, declared_namespace, describe_amount,
};
use kelson_model::object::{Namespace, ObjectKey};
use kelson_model::request::Refusal;
use kelson_model::resources::Resources;
use kelson_model::spec::Spec;

use super::{Records, State};
use crate::compat;
use crate::object::Object;
use crate::record::NamespaceRecord;
use crate::reply::refusal;
use crate::tasks::TaskRef;

/// Derived data about namespaces.
#[derive(Debug, Clone, Default, PartialEq)]
pub(super) struct NamespaceIndex {
    /// Their specifications.
    declared: OrdMap<Namespace, Arc<NamespaceSpec>>,
    /// The namespaces that enforce their quota by eviction.
    enforcing: OrdSet<Namespace>,
    /// The usage of each namespace's descendants, by path. Zero usage has no entry.
    below: OrdMap<Arc<str>, Resources>,
    /// The total usage.
    held: Resources,
}

impl NamespaceIndex {
    pub(super) fn from_records(records: &Records) -> Self {
        let mut spaces = Self::default();
        for (key, object) in records.objects_of_kind(NAMESPACE) {
            spaces.declare(key, Some(object), records.cluster_version);
        }
        for (namespace, record) in &records.namespaces {
            spaces.account(namespace, |below| below.plus(&record.used));
        }
        spaces
    }

    /// Indexes a Namespace object, or removes it for `None`.
    fn declare(&mut self, key: &ObjectKey, object: Option<&Arc<Object>>, version: u32) {
        let Some(namespace) = declared_namespace(key) else {
            return;
        };
        let spec = object.and_then(|object| read_spec(&object.spec, version).ok());
        if spec.as_ref().is_some_and(|spec| spec.enforce_limit) {
            self.enforcing.insert(namespace.clone());
        } else {
            self.enforcing.remove(&namespace);
        }
        match spec {
            Some(spec) => self.declared.insert(namespace, Arc::new(spec)),
            None => self.declared.remove(&namespace),
        };
    }

    /// Changes the total usage and that below each ancestor of `namespace`.
    fn account(&mut self, namespace: &Namespace, change: impl Fn(&Resources) -> Resources) {
        self.held = change(&self.held);
        let nothing = Resources::default();
        let ancestors = namespace.ancestors();
        for path in ancestors.filter(|path| *path != namespace.as_str()) {
            let below = change(self.below.get(path).unwrap_or(&nothing));
            if below == nothing {
                self.below.remove(path);
            } else {
                self.below.insert(path.into(), below);
            }
        }
    }
}

/// Reads a specification as every member of this cluster version does.
fn read_spec(spec: &Spec, version: u32) -> Result<NamespaceSpec, String> {
    compat::check_namespace_fields(version, spec)?;
    NamespaceSpec::from_spec(spec)
}

/// A quota that prevents a task from starting.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct QuotaExceeded {
    /// The namespace that has it.
    namespace: String,
    resource: String,
    max: u64,
    held: u64,
    /// The amount that the task requests.
    wanted: u64,
}

impl QuotaExceeded {
    /// The quota's namespace, if the resource is disk.
    pub(crate) fn disk_quota_namespace(&self) -> Option<&str> {
        (self.resource == "disk").then_some(self.namespace.as_str())
    }

    /// Formats a message in which `subject` precedes the requested amount.
    pub fn describe(&self, subject: &str) -> String {
        let amount = |amount| describe_amount(&self.resource, amount);
        let (namespace, held, max) = (&self.namespace, amount(self.held), amount(self.max));
        if self.held > self.max {
            return format!(
                "namespace {namespace} uses {held}, which exceeds its quota of {max}: no task starts there until usage drops"
            );
        }
        let wanted = amount(self.wanted);
        format!("namespace {namespace} uses {held} of its quota of {max}, and {subject} {wanted}")
    }
}

impl fmt::Display for QuotaExceeded {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.describe("a task needs"))
    }
}

impl State {
    /// A namespace's specification, if it has a manifest.
    pub fn declared(&self, path: &str) -> Option<&Arc<NamespaceSpec>> {
        let spec = self.namespace_index.declared.get(path);
        spec.filter(|_| self.has(Feature::Namespaces))
    }

    /// The namespaces that declare reservations.
    pub(crate) fn reserving(&self) -> impl Iterator<Item = &Namespace> {
        let declared = self.namespace_index.declared.iter();
        let reserving = declared.filter(|(_, spec)| !spec.reservations.is_empty());
        reserving.map(|(namespace, _)| namespace)
    }

    /// Whether any namespace enforces its quota, and the cluster version supports that.
    pub fn enforces_quotas(&self) -> bool {
        !self.namespace_index.enforcing.is_empty() && self.has(Feature::Namespaces)
    }

    /// The namespaces that enforce their quota, ancestors first.
    pub fn enforcing(&self) -> impl DoubleEndedIterator<Item = &Namespace> {
        self.namespace_index.enforcing.iter()
    }

    /// A namespace's quota, if it is enforced by eviction.
    pub fn enforced_quota(&self, path: &str) -> Option<&Amounts> {
        let spec = self.declared(path)?;
        spec.enforce_limit.then_some(&spec.limit)
    }

    /// The innermost namespace of a task whose enforced quota is exceeded in a resource that the
    /// task uses.
    pub fn namespace_over_quota<'a>(&self, task: TaskRef<'a>) -> Option<&'a str> {
        let ancestors = task.object().namespace.ancestors();
        let overfull = ancestors.filter(|path| {
            self.enforced_quota(path).is_some_and(|limit| {
                let held = self.usage_of(path);
                limit.iter().any(|(name, max)| {
                    held.amount_of(name) > max && task.resources().amount_of(name) > 0
                })
            })
        });
        overfull.last()
    }

    /// The weight of a namespace among its siblings.
    pub fn weight_of(&self, path: &str) -> u32 {
        match self.declared(path) {
            Some(spec) => spec.weight,
            None => self.namespaces.get(path).map_or(1, |record| record.weight),
        }
    }

    /// The usage of a namespace and its descendants.
    pub fn usage_of(&self, path: &str) -> Resources {
        let own = self.namespaces.get(path).map(|record| &record.used);
        own.into_iter()
            .chain(self.namespace_index.below.get(path))
            .sum()
    }

    /// The total free resources, ignoring location and reservations.
    pub fn free(&self) -> Resources {
        self.capacity().minus(&self.namespace_index.held)
    }

    /// The paths of all namespaces that are declared or have objects or usage, and of their
    /// ancestors.
    pub fn namespace_paths(&self) -> BTreeSet<&str> {
        // A Namespace object counts for the namespace that it declares.
        let objects = self.first_of_each().filter(|key| key.kind != NAMESPACE);
        let records = self.namespaces.iter();
        let records = records.filter(|(_, record)| **record != NamespaceRecord::default());
        let known = objects.map(|key| &key.namespace);
        let known = known.chain(records.map(|(namespace, _)| namespace));
        let known = known.chain(self.namespace_index.declared.keys());
        known.flat_map(Namespace::ancestors).collect()
    }

    /// The quota, of the namespace or an ancestor, that a task of this size would exceed.
    pub fn exceeded_quota(
        &self,
        namespace: &Namespace,
        shape: &Resources,
    ) -> Option<QuotaExceeded> {
        namespace.ancestors().find_map(|path| {
            let limit = &self.declared(path)?.limit;
            let held = self.usage_of(path);
            let (resource, max) = limit.exceeded_by(&held.plus(shape))?;
            Some(QuotaExceeded {
                namespace: path.to_owned(),
                resource: resource.to_owned(),
                max,
                held: held.amount_of(resource),
                wanted: shape.amount_of(resource),
            })
        })
    }

    /// Validates the specification of a Namespace. An existing excess, which several sources can
    /// cause together, may stay or shrink.
    ///
    /// # Errors
    /// It is invalid, or would guarantee or reserve more than is available.
    pub(crate) fn check_declared(&self, key: &ObjectKey, spec: &Spec) -> Result<(), Refusal> {
        let Some(own) = declared_namespace(key).filter(|_| self.has(Feature::Namespaces)) else {
            return Ok(());
        };
        let refuse = |why: String| refusal(Code::UnsettableField, why, "nothing was changed");
        let spec = read_spec(spec, self.cluster_version).map_err(|wrong| {
            refuse(format!(
                "{key} would no longer be a valid Namespace: {wrong}"
            ))
        })?;
        let mut tree: BTreeMap<&Namespace, &NamespaceSpec> = BTreeMap::new();
        for (namespace, known) in self.namespace_index.declared.iter() {
            if namespace.ancestors().next() == own.ancestors().next() {
                tree.insert(namespace, known.as_ref());
            }
        }
        let before = excesses(&tree);
        tree.insert(&own, &spec);
        let after = excesses(&tree);
        let is_new = |excess: &&Excess<'_>| {
            let known = before.iter().find(|known| known.bound == excess.bound);
            known.is_none_or(|known| known.amount() < excess.amount())
        };
        match after.iter().find(is_new) {
            Some(excess) => Err(refuse(format!("with this {key}, {excess}"))),
            None => Ok(()),
        }
    }

    pub(crate) fn set_namespace_weight(&mut self, namespace: Namespace, weight: u32) {
        self.records.namespaces.entry(namespace).or_default().weight = weight;
    }

    /// Changes a namespace's own usage, and with it that below each of its ancestors.
    pub(super) fn account_namespace(
        &mut self,
        namespace: &Namespace,
        change: impl Fn(&Resources) -> Resources,
    ) {
        let namespaces = &mut self.records.namespaces;
        if let Some(record) = namespaces.get_mut(namespace) {
            record.used = change(&record.used);
        } else {
            let record = NamespaceRecord {
                used: change(&Resources::default()),
                ..NamespaceRecord::default()
            };
            namespaces.insert(namespace.clone(), record);
        }
        self.namespace_index.account(namespace, change);
    }

    /// Rereads every specification, after the cluster version was raised.
    pub(super) fn index_all_namespaces(&mut self) {
        self.namespace_index = NamespaceIndex::from_records(&self.records);
    }

    /// Activates a Namespace's specification. Demand that its quota blocked may fit now.
    pub(super) fn index_namespace(&mut self, key: &ObjectKey) {
        if key.kind == NAMESPACE {
            self.namespace_index.declare(
                key,
                self.records.objects.get(key),
                self.records.cluster_version,
            );
            if self.has(Feature::Namespaces) {
                self.next_capacity_version();
            }
        }
    }
}
