//! Keeps the records of a local container that the catalog has dropped, until it is gone.
//!
//! Such an *orphan* is unknown to a restored kernel, or was declared lost. It keeps its identity
//! and its template's lists. The lists of Namespaces follow the catalog while that has them.

use std::collections::BTreeSet;
use std::net::IpAddr;
use std::sync::Arc;

use kelson_model::id::TaskId;
use kelson_model::policy::Policy;
use kelson_model::policy_check::{Identity, Owner, PolicyChange};

use super::compiler::Compiler;
use super::topology::Topology;

/// The records that the compiler has and the catalog lacks.
#[derive(Debug, Default)]
pub(super) struct Orphans {
    tasks: BTreeSet<TaskId>,
    policies: BTreeSet<Owner>,
}

/// The records that a successor needs: any local task can become an orphan while no proxy runs.
pub(super) fn local_records(compiler: &Compiler) -> Vec<PolicyChange> {
    let tasks = compiler
        .local
        .iter()
        .filter_map(|it| compiler.tasks.get(&it.1));
    let policies = compiler.policies.clone().into_iter();
    policies
        .map(|(owner, it)| PolicyChange::PutPolicy(owner, it))
        .chain(tasks.cloned().map(PolicyChange::PutTask))
        .collect()
}

impl Orphans {
    /// Loads a predecessor's records into a new compiler, as orphans until the catalog has them.
    pub(super) fn load(compiler: &mut Compiler, records: Vec<PolicyChange>) -> Self {
        let mut all = Self::default();
        for record in records {
            if let PolicyChange::PutTask(it) = &record {
                compiler.topology.agent = Some(it.agent);
                all.tasks.insert(it.task);
            }
            compiler.apply(record);
        }
        all.policies.extend(compiler.policies.keys().cloned());
        all
    }

    pub(super) fn is_empty(&self) -> bool {
        self.tasks.is_empty()
    }

    /// Passes changes of the catalog to the compiler, except for what orphans need.
    pub(super) fn apply(
        &mut self,
        compiler: &mut Compiler,
        topology: Option<Topology>,
        records: Vec<PolicyChange>,
    ) {
        let is_local = |id: &TaskId| {
            let address = compiler.tasks.get(id).and_then(|it| it.address);
            address.is_some_and(|it| compiler.local.contains(&(it, *id)))
        };
        for record in &records {
            match record {
                PolicyChange::PutTask(it) => self.tasks.remove(&it.task),
                PolicyChange::RemoveTask(id) => is_local(id) && self.tasks.insert(*id),
                PolicyChange::PutPolicy(owner, _) => self.policies.remove(owner),
                PolicyChange::RemovePolicy(owner) => self.policies.insert(owner.clone()),
            };
        }
        if let Some(mut topology) = topology {
            // A restored kernel may have no task network, or another ID for this agent.
            let agent = topology.agent.or(compiler.topology.agent);
            topology.agent = agent;
            compiler.set_topology(topology);
            self.edit(compiler, |it| it.agent = agent.unwrap_or(it.agent));
        }
        for record in records {
            match &record {
                PolicyChange::RemovePolicy(_) => continue,
                PolicyChange::RemoveTask(id) if self.tasks.contains(id) => continue,
                PolicyChange::PutPolicy(owner, new) => self.prepare_for(compiler, owner, new),
                PolicyChange::PutTask(_) | PolicyChange::RemoveTask(_) => {}
            }
            compiler.apply(record);
        }
        let known = compiler
            .local
            .iter()
            .filter(|it| !self.tasks.contains(&it.1));
        let taken = BTreeSet::from_iter(known.map(|it| it.0));
        self.release(compiler, |it| taken.contains(&it));
    }

    /// Subjects orphans to a Namespace's new lists, or gives them a copy of a template's old ones.
    fn prepare_for(&mut self, compiler: &mut Compiler, owner: &Owner, new: &Policy) {
        let (Owner::Template(key, _) | Owner::RemovedTemplate(key, _)) = owner else {
            return self.edit(compiler, |it| {
                if it.workload.namespace.is_within(owner.home()) {
                    it.owners.insert(owner.clone());
                }
            });
        };
        // The kernel counts up from zero.
        let mut names = (0..=u64::MAX)
            .rev()
            .map(|it| Owner::RemovedTemplate(key.clone(), it));
        if self.uses(compiler, owner)
            && let Some(old) = compiler
                .policies
                .get(owner)
                .filter(|it| *it != new)
                .cloned()
            && let Some(copy) = names.find(|it| !compiler.policies.contains_key(it))
        {
            let needs_cut = compiler.needs_cut;
            compiler.apply(PolicyChange::PutPolicy(copy.clone(), old));
            self.edit(compiler, |it| {
                if it.owners.remove(owner) {
                    it.owners.insert(copy.clone());
                }
            });
            self.policies.insert(copy);
            compiler.needs_cut = needs_cut;
        }
    }

    fn uses(&self, compiler: &Compiler, owner: &Owner) -> bool {
        let mut tasks = self.tasks.iter().filter_map(|it| compiler.tasks.get(it));
        tasks.any(|it| it.owners.contains(owner))
    }

    fn edit(&self, compiler: &mut Compiler, change: impl Fn(&mut Identity)) {
        for id in &self.tasks {
            if let Some(mut task) = compiler.tasks.get(id).cloned() {
                change(Arc::make_mut(&mut task));
                compiler.apply(PolicyChange::PutTask(task));
            }
        }
    }

    /// Forgets the orphans at some addresses, and the policies that no orphan uses.
    pub(super) fn release(&mut self, compiler: &mut Compiler, is_gone: impl Fn(IpAddr) -> bool) {
        for (address, task) in compiler.local.clone() {
            if self.tasks.contains(&task) && is_gone(address) {
                self.tasks.remove(&task);
                compiler.apply(PolicyChange::RemoveTask(task));
            }
        }
        for owner in std::mem::take(&mut self.policies) {
            if self.uses(compiler, &owner) {
                self.policies.insert(owner);
            } else {
                compiler.apply(PolicyChange::RemovePolicy(owner));
            }
        }
    }
}
