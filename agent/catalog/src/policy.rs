//! The records of network policy: tasks, and the allow lists of this node's tasks.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;

use kelson_model::id::TaskId;
use kelson_model::object::Namespace;
use kelson_model::policy::Policy;
use kelson_model::policy_check::{Identity, Owner, PolicyChange};

/// Identifies a record.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub enum PolicyKey {
    /// A policy.
    Policy(Box<Owner>),
    /// A task.
    Task(TaskId),
}

/// Each record, as the change that creates it.
#[derive(Debug, Default)]
pub(crate) struct PolicyRecords {
    records: BTreeMap<PolicyKey, PolicyChange>,
    namespaces: BTreeMap<(IpAddr, TaskId), Namespace>,
}

impl PolicyRecords {
    pub(crate) fn apply(&mut self, change: PolicyChange, changed: &mut BTreeSet<PolicyKey>) {
        let (key, exists) = match &change {
            PolicyChange::PutPolicy(owner, _) => (PolicyKey::Policy(owner.clone().into()), true),
            PolicyChange::RemovePolicy(owner) => (PolicyKey::Policy(owner.clone().into()), false),
            PolicyChange::PutTask(it) => (PolicyKey::Task(it.task), true),
            PolicyChange::RemoveTask(task) => (PolicyKey::Task(*task), false),
        };
        if let Some(PolicyChange::PutTask(old)) = self.records.remove(&key)
            && let Some(address) = old.address
        {
            self.namespaces.remove(&(address, old.task));
        }
        if let PolicyChange::PutTask(new) = &change
            && let Some(address) = new.address
        {
            self.namespaces
                .insert((address, new.task), new.workload.namespace.clone());
        }
        self.records.extend(exists.then(|| (key.clone(), change)));
        changed.insert(key);
    }

    /// Returns the change that gives a record its current value.
    pub(crate) fn current(&self, key: PolicyKey) -> PolicyChange {
        self.records.get(&key).cloned().unwrap_or(match key {
            PolicyKey::Policy(owner) => PolicyChange::RemovePolicy(*owner),
            PolicyKey::Task(task) => PolicyChange::RemoveTask(task),
        })
    }

    pub(crate) fn namespace_at(&self, address: IpAddr) -> Option<&Namespace> {
        let holders = (address, TaskId(0))..=(address, TaskId(u64::MAX));
        self.namespaces.range(holders).next_back().map(|it| it.1)
    }

    /// Returns the tasks at an address, as one.
    pub(crate) fn group_at(&self, address: IpAddr) -> Option<Identity> {
        let holders = self
            .namespaces
            .range((address, TaskId(0))..=(address, TaskId(u64::MAX)));
        Identity::merge(holders.filter_map(|((_, task), _)| {
            let PolicyChange::PutTask(identity) = self.records.get(&PolicyKey::Task(*task))? else {
                return None;
            };
            Some(&**identity)
        }))
    }

    pub(crate) fn policy_of(&self, owner: &Owner) -> Option<Policy> {
        let PolicyChange::PutPolicy(_, policy) =
            self.current(PolicyKey::Policy(owner.clone().into()))
        else {
            return None;
        };
        Some(policy)
    }

    pub(crate) fn all(&self) -> impl Iterator<Item = &PolicyChange> {
        self.records.values()
    }

    pub(crate) fn missing_from(&self, other: &Self, changed: &mut BTreeSet<PolicyKey>) {
        let missing = self
            .records
            .iter()
            .filter(|(key, it)| other.records.get(*key) != Some(*it));
        changed.extend(missing.map(|it| it.0.clone()));
    }
}
