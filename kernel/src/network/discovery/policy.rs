//! The records of network policy, and the part of them that each agent needs.
//!
//! An agent gets the policies of its own containers, the tasks of their namespaces and of those
//! that the policies name, and the tasks with inbound lists, whose host ports it redirects.
//!
//! An agent keeps its own records of its unmanaged tasks. The kernel does not know whom their lists
//! name, so that agent gets all other tasks.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use imbl::{OrdMap, OrdSet};
use kelson_model::declared::ENVIRONMENT;
use kelson_model::discovery::Change;
use kelson_model::id::{AgentId, TaskId};
use kelson_model::namespace::declared_namespace;
use kelson_model::object::{Namespace, ObjectKey};
use kelson_model::policy::{Peer, Policy};
use kelson_model::policy_check::{Identity, Owner, PolicyChange};
use kelson_state::endpoints::ip_of;
use kelson_state::policy::{identity_of, unmanaged_identity};
use kelson_state::{RowKey, State};

use super::catalog::changed_keys;

/// One version of the records. Versions share structure.
#[derive(Clone, Default)]
pub(super) struct PolicyIndex {
    /// False until the cluster has its first container.
    is_active: bool,
    tasks: OrdMap<TaskId, Arc<Identity>>,
    /// Each task, under its namespace and every ancestor.
    by_namespace: OrdSet<(Namespace, TaskId)>,
    /// The tasks with addresses.
    by_agent: OrdSet<(AgentId, TaskId)>,
    /// With or without an identity.
    unmanaged: OrdSet<(AgentId, TaskId)>,
    /// With the number of tasks that use each.
    policies: OrdMap<Owner, (Arc<Policy>, usize)>,
}

fn lineage(task: &Identity) -> impl Iterator<Item = Namespace> + use<> {
    std::iter::successors(Some(task.workload.namespace.clone()), Namespace::parent)
}

/// The Environment of a preview's list.
fn preview_key(owner: &Owner) -> Option<&ObjectKey> {
    match owner {
        Owner::Template(key, _) => Some(key).filter(|it| it.kind == ENVIRONMENT),
        Owner::Namespace(_) | Owner::RemovedTemplate(..) => None,
    }
}

fn tasks_under<'a, K: Ord + Clone>(
    set: &'a OrdSet<(K, TaskId)>,
    key: &K,
) -> impl Iterator<Item = TaskId> + use<'a, K> {
    set.range((key.clone(), TaskId(0))..=(key.clone(), TaskId(u64::MAX)))
        .map(|it| it.1)
}

impl PolicyIndex {
    /// Follows the journal since `old`, or starts over. Returns whether a record has changed.
    pub(super) fn advance(&mut self, old: Option<&State>, state: &State) -> bool {
        if state.task_addresses.is_empty() && !self.is_active {
            return false;
        }
        let was_active = std::mem::replace(&mut self.is_active, true);
        let old = old.filter(|_| was_active);
        let mut tasks = BTreeSet::new();
        match old.and_then(|old| Some((old, state.touched_since(old.index)?))) {
            Some((old, rows)) => rows.for_each(|it| self.affected(old, state, it, &mut tasks)),
            None => tasks.extend(
                state
                    .tasks
                    .iter()
                    .map(|it| it.id())
                    .chain(self.tasks.keys().copied()),
            ),
        }
        let (mut has_changed, mut owners) = (false, BTreeSet::new());
        if old.is_none_or(|it| !it.unknown_tasks.ptr_eq(&state.unknown_tasks)) {
            let all = state.unknown_tasks.iter();
            let all = all.flat_map(|(agent, tasks)| tasks.keys().map(move |it| (*agent, *it)));
            let new: OrdSet<(AgentId, TaskId)> = all
                .filter(|it| state.task_address(it.1).is_some())
                .collect();
            tasks.extend(self.unmanaged.iter().chain(&new).map(|it| it.1));
            has_changed = new != self.unmanaged;
            self.unmanaged = new;
        }
        for id in tasks {
            let task = state
                .tasks
                .get(id)
                .filter(|it| !it.port_numbers().is_empty() || state.task_address(id).is_some());
            let mut new = task
                .and_then(|it| identity_of(state, it))
                .or_else(|| unmanaged_identity(state, id));
            // A deleted preview stays isolated while its tasks stop.
            if let Some((new, known)) = new.as_mut().zip(self.tasks.get(&id)) {
                let is_deleted = |it: &&Owner| {
                    preview_key(it).is_some_and(|key| !state.objects.contains_key(key))
                };
                new.owners
                    .extend(known.owners.iter().filter(is_deleted).cloned());
            }
            owners.extend(new.iter().flat_map(|it| it.owners.iter().cloned()));
            if self.tasks.get(&id).map(AsRef::as_ref) != new.as_ref() {
                self.set(id, new);
                has_changed = true;
            }
        }
        // The list of a preview changes without any of its tasks.
        let has_new_addresses = old.is_none_or(|it| {
            it.network_settings() != state.network_settings()
                || !it.block_leases.ptr_eq(&state.block_leases)
        });
        let is_outdated = |key: &ObjectKey| {
            let row = |it: &State| it.objects.get(key).map(Arc::as_ptr);
            has_new_addresses || old.and_then(row) != row(state)
        };
        if has_new_addresses || old.is_some_and(|it| !it.objects.ptr_eq(&state.objects)) {
            let first = ObjectKey::new(ENVIRONMENT, Namespace::lower_bound(), "");
            let all = self
                .policies
                .range(Owner::Template(first, 0)..)
                .map(|it| it.0);
            let previews = all.take_while(|it| preview_key(it).is_some());
            owners.extend(
                previews
                    .filter(|it| preview_key(it).is_some_and(is_outdated))
                    .cloned(),
            );
        }
        for owner in owners {
            if let Some((new, (known, _))) =
                state.policy_of(&owner).zip(self.policies.get_mut(&owner))
                && new != **known
            {
                (*known, has_changed) = (Arc::new(new), true);
            }
        }
        has_changed
    }

    fn affected(&self, old: &State, state: &State, row: &RowKey, tasks: &mut BTreeSet<TaskId>) {
        match row {
            RowKey::Task(task) => {
                tasks.insert(*task);
                // An identity depends on the other holders of its address.
                if let Some(address) = old.task_address(*task).xor(state.task_address(*task)) {
                    tasks.extend(state.tasks_at(address));
                }
            }
            RowKey::Agent(id) => {
                let address = |it: &State| ip_of(it.agents.get(id)?);
                if address(old) != address(state) {
                    tasks.extend(state.tasks_on(*id).map(|it| it.id()));
                }
            }
            RowKey::Object(key) => {
                let key: &ObjectKey = key.as_ref();
                let newest = |it: &State| it.objects.get(key)?.history.last().map(Arc::as_ptr);
                if let Some(namespace) = declared_namespace(key) {
                    let owner = Owner::Namespace(namespace);
                    if old.policy_of(&owner) != state.policy_of(&owner) {
                        tasks.extend(tasks_under(&self.by_namespace, owner.home()));
                    }
                } else if newest(old) != newest(state)
                    && let Some(workload) = state.objects.get(key).and_then(|it| it.workload)
                {
                    tasks.extend(state.live_tasks_of(workload).map(|it| it.id()));
                    let unmanaged = self.unmanaged.iter().filter_map(|it| self.tasks.get(&it.1));
                    tasks.extend(unmanaged.filter(|it| it.workload == *key).map(|it| it.task));
                }
            }
            RowKey::Framework(_) | RowKey::Source(_) | RowKey::Drift | RowKey::Event(..) => {}
        }
    }

    fn set(&mut self, id: TaskId, new: Option<Identity>) {
        for owner in new.iter().flat_map(|it| &it.owners) {
            self.policies.entry(owner.clone()).or_default().1 += 1;
        }
        if let Some(old) = self.tasks.remove(&id) {
            for namespace in lineage(&old) {
                self.by_namespace.remove(&(namespace, id));
            }
            self.by_agent.remove(&(old.agent, id));
            for owner in &old.owners {
                if let Some((policy, count @ 2..)) = self.policies.remove(owner) {
                    self.policies.insert(owner.clone(), (policy, count - 1));
                }
            }
        }
        if let Some(new) = new {
            self.by_namespace.extend(lineage(&new).map(|it| (it, id)));
            self.by_agent.extend(new.address.map(|_| (new.agent, id)));
            self.tasks.insert(id, Arc::new(new));
        }
    }
}

/// What one agent has received.
#[derive(Default)]
pub(super) struct PolicyFeed {
    tasks: OrdMap<TaskId, Arc<Identity>>,
    namespaces: BTreeSet<Namespace>,
    unmanaged: BTreeSet<TaskId>,
    policies: BTreeMap<Owner, Arc<Policy>>,
}

impl PolicyFeed {
    /// Appends the changes since the last call. A batch can be split, so their order never denies
    /// what both versions allow, and never shows a task without its policies.
    pub(super) fn advance(
        &mut self,
        index: &PolicyIndex,
        agent: AgentId,
        changes: &mut Vec<Change>,
    ) {
        let old_tasks = std::mem::replace(&mut self.tasks, index.tasks.clone());
        let mut ids = BTreeSet::from_iter(changed_keys(&old_tasks, &index.tasks).copied());
        let is_own = |id: &TaskId| {
            index
                .tasks
                .get(id)
                .or(old_tasks.get(id))
                .is_some_and(|it| it.agent == agent)
        };
        let is_current = |(owner, policy): (&Owner, &Arc<Policy>)| {
            index
                .policies
                .get(owner)
                .is_some_and(|it| Arc::ptr_eq(&it.0, policy))
        };
        let old = (ids.iter().any(is_own)
            || !self.policies.iter().all(is_current)
            || !tasks_under(&index.unmanaged, &agent).eq(self.unmanaged.iter().copied()))
        .then(|| self.resubscribe(index, agent));
        let old = old.as_ref().unwrap_or(self);
        for namespace in old.namespaces.symmetric_difference(&self.namespaces) {
            ids.extend(tasks_under(&index.by_namespace, namespace));
        }
        if old.unmanaged.is_empty() != self.unmanaged.is_empty() {
            ids.extend(index.tasks.keys().copied());
        }
        // An old task moves to the lists that it keeps before those of its template change.
        let is_kept = |it: &Owner| matches!(it, Owner::RemovedTemplate(..));
        let [mut remote, mut outdated, mut own, mut removed]: [Vec<PolicyChange>; 4] =
            Default::default();
        for id in ids {
            match index.tasks.get(&id).filter(|it| self.wants(it)) {
                new if new == old_tasks.get(&id).filter(|it| old.wants(it)) => {}
                Some(new)
                    if new.agent == agent
                        && old_tasks.contains_key(&id)
                        && new.owners.iter().any(is_kept) =>
                {
                    outdated.push(PolicyChange::PutTask(Arc::clone(new)));
                }
                Some(new) if new.agent == agent => own.push(PolicyChange::PutTask(Arc::clone(new))),
                Some(new) => remote.push(PolicyChange::PutTask(Arc::clone(new))),
                None => removed.push(PolicyChange::RemoveTask(id)),
            }
        }
        let put = self
            .policies
            .iter()
            .filter(|(owner, it)| old.policies.get(*owner) != Some(*it));
        let (changed, added): (Vec<_>, Vec<_>) =
            put.partition(|it| old.policies.contains_key(it.0));
        let put = |(owner, it): (&Owner, &Arc<Policy>)| {
            PolicyChange::PutPolicy(owner.clone(), Policy::clone(it))
        };
        let unused = old
            .policies
            .keys()
            .filter(|it| !self.policies.contains_key(*it));
        let unused = unused.cloned().map(PolicyChange::RemovePolicy);
        changes.extend(
            remote
                .into_iter()
                .chain(added.into_iter().map(put))
                .chain(outdated)
                .chain(changed.into_iter().map(put))
                .chain(own)
                .chain(removed)
                .chain(unused)
                .map(Change::Policy),
        );
    }

    fn wants(&self, task: &Identity) -> bool {
        if !self.unmanaged.is_empty() {
            return !self.unmanaged.contains(&task.task);
        }
        task.is_protected
            || task
                .workload
                .namespace
                .ancestors()
                .any(|it| self.namespaces.contains(it))
    }

    /// Derives the agent's namespaces and policies again, and returns the previous ones.
    fn resubscribe(&mut self, index: &PolicyIndex, agent: AgentId) -> Self {
        let old = std::mem::replace(
            self,
            Self {
                tasks: index.tasks.clone(),
                unmanaged: tasks_under(&index.unmanaged, &agent).collect(),
                ..Self::default()
            },
        );
        for task in tasks_under(&index.by_agent, &agent).filter_map(|it| index.tasks.get(&it)) {
            self.namespaces.insert(task.workload.namespace.clone());
            let policies = task
                .owners
                .iter()
                .filter_map(|it| Some((it.clone(), Arc::clone(&index.policies.get(it)?.0))));
            self.policies.extend(policies);
        }
        for (owner, policy) in &self.policies {
            self.namespaces
                .extend(policy.rules().filter_map(|(.., rule)| match &rule.peer {
                    Peer::Namespace(it) => Some(it.clone()),
                    Peer::Workload { namespace, .. } => {
                        Some(namespace.as_ref().unwrap_or(owner.home()).clone())
                    }
                    Peer::Ingress | Peer::Cidr { .. } => None,
                }));
        }
        old
    }
}
