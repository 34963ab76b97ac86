//! Secondary indexes by kind, token, workload and task, which avoid scanning the records.

use std::sync::Arc;

use imbl::{OrdMap, OrdSet};
use kelson_model::agent::AgentState;
use kelson_model::drift::{DriftState, Plane};
use kelson_model::id::{AgentId, TaskId, WorkloadId};
use kelson_model::object::{Namespace, ObjectKey, Sync};
use kelson_model::quantity::{Bytes, MilliCpus};
use kelson_model::resources::{Amount, Resources};

use super::Records;
use super::agent_loss::AgentCounts;
use super::environment_index::EnvironmentIndex;
use super::host_index::HostIndex;
use crate::object::Object;
use crate::record::{Agent, Framework};

/// The sort key of a kind's frameworks: those from git precede built-in ones.
type Ranked = (bool, ObjectKey);

/// The frameworks that handle one kind.
#[derive(Debug, Clone, Default, PartialEq)]
struct Handlers {
    /// Those that serve all namespaces.
    everywhere: OrdSet<Ranked>,
    /// Those that serve a namespace and all below it.
    below: OrdMap<Namespace, OrdSet<Ranked>>,
}

/// The total resources of ready agents. It uses 128 bits so that adding and subtracting 64-bit
/// values is exact.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
struct Capacity {
    cpus: u128,
    memory: u128,
    disk: u128,
    others: OrdMap<Arc<str>, u128>,
}

/// The secondary indexes.
#[derive(Debug, Clone, Default, PartialEq)]
pub(super) struct LookupIndex {
    capacity: Capacity,
    fleet: AgentCounts,
    /// Agents that may have a deadline.
    with_deadlines: OrdSet<AgentId>,
    /// Ready agents that have a condition.
    with_conditions: OrdSet<AgentId>,
    /// Agents that may have unreported volumes.
    awaited: OrdSet<AgentId>,
    /// The agents that hold each namespace's reservations.
    reservation_holders: OrdMap<Namespace, OrdSet<AgentId>>,
    tokens: OrdMap<Arc<str>, AgentId>,
    /// The object of each workload, which is looked up for every task.
    workloads: OrdMap<WorkloadId, Arc<Object>>,
    /// Workloads whose count the autoscaler sets.
    autoscaled: OrdSet<WorkloadId>,
    /// Objects that are not in sync with their source.
    unsynced: OrdSet<ObjectKey>,
    pub(super) environments: EnvironmentIndex,
    pub(super) hosts: HostIndex,
    handlers: OrdMap<String, Handlers>,
    terminating: OrdSet<ObjectKey>,
    /// Tasks with open agent drift.
    drifting: OrdSet<TaskId>,
}

impl LookupIndex {
    pub(super) fn from_records(records: &Records) -> Self {
        let mut directory = Self::default();
        for agent in records.agents.values() {
            directory.put_agent(None, agent);
        }
        for object in records.objects.values() {
            directory.put_object(object);
        }
        for framework in records.frameworks.values() {
            directory.put_framework(None, Some(framework));
            directory.set_terminating(&framework.key, records.is_terminating(&framework.key));
        }
        directory.index_drift(records);
        directory
    }

    /// Indexes an agent, replacing its record `before`.
    pub(super) fn put_agent(&mut self, before: Option<&Agent>, agent: &Agent) {
        if let Some(before) = before {
            self.capacity.change(before, u128::saturating_sub);
            self.fleet.change(before, u64::saturating_sub);
            if before.token != agent.token && self.tokens.get(&before.token) == Some(&agent.id) {
                self.tokens.remove(&before.token);
            }
            for one in &before.reservations {
                let reservation_holders = self
                    .reservation_holders
                    .entry(one.namespace.clone())
                    .or_default();
                reservation_holders.remove(&agent.id);
                if reservation_holders.is_empty() {
                    self.reservation_holders.remove(&one.namespace);
                }
            }
        }
        for one in &agent.reservations {
            let reservation_holders = self
                .reservation_holders
                .entry(one.namespace.clone())
                .or_default();
            reservation_holders.insert(agent.id);
        }
        self.capacity.change(agent, u128::saturating_add);
        self.fleet.change(agent, u64::saturating_add);
        let has_deadline = match agent.state {
            _ if agent.claim.is_some() => true,
            AgentState::Ready => agent.drain.is_some(),
            AgentState::Unreachable => true,
            AgentState::Gone => false,
        };
        if has_deadline {
            self.with_deadlines.insert(agent.id);
        } else {
            self.with_deadlines.remove(&agent.id);
        }
        if agent.state == AgentState::Ready && agent.conditions().next().is_some() {
            self.with_conditions.insert(agent.id);
        } else {
            self.with_conditions.remove(&agent.id);
        }
        if agent.is_awaited {
            self.awaited.insert(agent.id);
        } else {
            self.awaited.remove(&agent.id);
        }
        let known = self.tokens.get(&agent.token);
        if known.is_none_or(|known| *known > agent.id) {
            self.tokens.insert(agent.token.clone(), agent.id);
        }
    }

    /// Forgets an agent that is gone, and has neither a reservation nor a claim.
    pub(super) fn drop_gone_agent(&mut self, agent: &Agent) {
        self.fleet.change(agent, u64::saturating_sub);
        self.awaited.remove(&agent.id);
        if self.tokens.get(&agent.token) == Some(&agent.id) {
            self.tokens.remove(&agent.token);
        }
    }

    /// The agent with this token.
    pub(super) fn agent_by_token(&self, token: &str) -> Option<AgentId> {
        self.tokens.get(token).copied()
    }

    /// Indexes an object by its sync status and its workload.
    pub(super) fn put_object(&mut self, object: &Arc<Object>) {
        self.environments.put(object);
        self.hosts.put(object);
        let key = &object.key;
        match (object.sync() != Sync::Synced, self.unsynced.contains(key)) {
            (true, false) => self.unsynced.insert(key.clone()),
            (false, true) => self.unsynced.remove(key),
            (true, true) | (false, false) => None,
        };
        if let Some(workload) = object.workload {
            self.workloads.insert(workload, Arc::clone(object));
            match (object.scale.is_some(), self.autoscaled.contains(&workload)) {
                (true, false) => self.autoscaled.insert(workload),
                (false, true) => self.autoscaled.remove(&workload),
                (true, true) | (false, false) => None,
            };
        }
    }

    /// Forgets a key that no longer has an object.
    pub(super) fn forget_key(&mut self, key: &ObjectKey) {
        self.unsynced.remove(key);
        self.environments.forget(key);
        self.hosts.forget(key);
    }

    pub(super) fn unsynced(&self) -> &OrdSet<ObjectKey> {
        &self.unsynced
    }

    pub(super) fn autoscaled(&self) -> &OrdSet<WorkloadId> {
        &self.autoscaled
    }

    pub(super) fn with_conditions(&self) -> &OrdSet<AgentId> {
        &self.with_conditions
    }

    /// Forgets the object of a workload.
    pub(super) fn forget(&mut self, workload: WorkloadId) {
        self.workloads.remove(&workload);
        self.autoscaled.remove(&workload);
    }

    /// The object of a workload.
    pub(super) fn object_of(&self, workload: WorkloadId) -> Option<&Arc<Object>> {
        self.workloads.get(&workload)
    }

    /// The total resources of all ready agents, used or not.
    pub(super) fn capacity(&self) -> Resources {
        let bounded = |sum: u128| u64::try_from(sum).unwrap_or(u64::MAX);
        let others = self.capacity.others.iter();
        let others = others.map(|(name, sum)| (name.clone(), Amount(bounded(*sum))));
        Resources {
            cpus: MilliCpus(bounded(self.capacity.cpus)),
            memory: Bytes(bounded(self.capacity.memory)),
            disk: Bytes(bounded(self.capacity.disk)),
            custom: others.collect(),
        }
    }

    /// The numbers of ready and unreachable agents.
    pub(super) fn fleet(&self) -> AgentCounts {
        self.fleet
    }

    /// The agents that still belong to the old cluster, or have not reported their volumes.
    pub(super) fn awaited(&self) -> &OrdSet<AgentId> {
        &self.awaited
    }

    /// The agents that hold reservations of this namespace.
    pub(super) fn reservation_holders_of(&self, path: &str) -> Option<&OrdSet<AgentId>> {
        self.reservation_holders.get(path)
    }

    /// The agents that may have a deadline.
    pub(super) fn with_deadlines(&self) -> &OrdSet<AgentId> {
        &self.with_deadlines
    }

    /// Adds, replaces or removes a framework.
    pub(super) fn put_framework(&mut self, before: Option<&Framework>, after: Option<&Framework>) {
        if let Some(before) = before {
            self.change_handlers(before, |places, ranked| {
                places.remove(&ranked);
            });
        }
        if let Some(after) = after {
            self.change_handlers(after, |places, ranked| {
                places.insert(ranked);
            });
        }
    }

    fn change_handlers(
        &mut self,
        framework: &Framework,
        change: impl Fn(&mut OrdSet<Ranked>, Ranked),
    ) {
        let ranked = (framework.is_built_in, framework.key.clone());
        let described = framework.description.as_deref();
        for kind in described.into_iter().flat_map(|described| &described.kinds) {
            let handlers = self.handlers.entry(kind.kind.clone()).or_default();
            let roots = match framework.namespaces.as_slice() {
                [] if framework.is_built_in => {
                    change(&mut handlers.everywhere, ranked.clone());
                    &[]
                }
                [] => std::slice::from_ref(&framework.key.namespace),
                roots => roots,
            };
            for root in roots {
                let below = handlers.below.entry(root.clone()).or_default();
                change(below, ranked.clone());
                if below.is_empty() {
                    handlers.below.remove(root);
                }
            }
            if handlers.below.is_empty() && handlers.everywhere.is_empty() {
                self.handlers.remove(&kind.kind);
            }
        }
    }

    /// The framework that handles a kind in a namespace.
    pub(super) fn handler(&self, kind: &str, namespace: &Namespace) -> Option<&ObjectKey> {
        let handlers = self.handlers.get(kind)?;
        let around = namespace.ancestors();
        let below = around.filter_map(|around| handlers.below.get(around));
        below
            .chain([&handlers.everywhere])
            .filter_map(|places| places.get_min())
            .min()
            .map(|(_, key)| key)
    }

    /// Records whether a framework remains only until its last object is deleted.
    pub(super) fn set_terminating(&mut self, framework: &ObjectKey, is_leaving: bool) {
        if is_leaving {
            self.terminating.insert(framework.clone());
        } else {
            self.terminating.remove(framework);
        }
    }

    /// The terminating frameworks.
    pub(super) fn terminating(&self) -> &OrdSet<ObjectKey> {
        &self.terminating
    }

    /// Indexes the open items of the drift ledger.
    pub(super) fn index_drift(&mut self, records: &Records) {
        let of_agents = records
            .drift
            .iter()
            .filter(|item| item.plane == Plane::Agent && item.state == DriftState::Open);
        self.drifting = of_agents.filter_map(|item| item.task).collect();
    }

    /// Whether a task has open agent drift.
    pub(super) fn is_drifting(&self, task: TaskId) -> bool {
        self.drifting.contains(&task)
    }
}

impl Capacity {
    fn change(&mut self, agent: &Agent, change: impl Fn(u128, u128) -> u128) {
        if agent.state == AgentState::Ready && !agent.is_idle_simulation() {
            let has = &agent.description.resources;
            self.cpus = change(self.cpus, has.cpus.0.into());
            self.memory = change(self.memory, has.memory.0.into());
            self.disk = change(self.disk, has.disk.0.into());
            for (name, amount) in has.custom.iter() {
                let sum = self.others.get(name).copied().unwrap_or_default();
                match change(sum, amount.0.into()) {
                    0 => self.others.remove(name),
                    sum => self.others.insert(name.clone(), sum),
                };
            }
        }
    }
}

#[cfg(test)]
mod tests {
    #![expect(clippy::unwrap_used, reason = "tests")]
    use std::sync::Arc;

    use kelson_model::framework::{Description, KindDescription, Limits};
    use serde_json::json;

    use super::*;
    use crate::state::State;

    fn namespace(path: &str) -> Namespace {
        path.parse().unwrap()
    }

    fn framework(own: &str, name: &str, roots: &[&str], kinds: &[&str]) -> Framework {
        let kind = |kind: &&str| KindDescription {
            kind: (*kind).to_owned(),
            schema: json!({}),
            templates: Vec::new(),
            count: None,
        };
        Framework {
            key: ObjectKey::new("Framework", namespace(own), name),
            component: None,
            description: Some(Arc::new(Description {
                name: name.to_owned(),
                version: "1".to_owned(),
                kinds: kinds.iter().map(kind).collect(),
                config_schema: None,
            })),
            namespaces: roots.iter().map(|root| namespace(root)).collect(),
            limits: Limits::default(),
            config: "null".into(),
            is_built_in: name.starts_with("box"),
            fault: None,
            cause: Default::default(),
            fault_generation: None,
        }
    }

    /// Finds the framework for a kind and namespace by linear scan.
    fn find_by_scan<'a>(
        state: &'a State,
        kind: &str,
        namespace: &Namespace,
    ) -> Option<&'a ObjectKey> {
        let all = state.frameworks.values();
        let handles = all.filter(|it| it.kind(kind).is_some() && it.serves(namespace));
        handles
            .min_by_key(|it| (it.is_built_in, it.key.clone()))
            .map(|it| &it.key)
    }

    #[test]
    fn the_indexed_handler_matches_a_linear_scan() {
        let mut state = State::default();
        let all = [
            framework("a", "one", &[], &["Bird", "Fish"]),
            framework("a/b", "two", &[], &["Bird"]),
            framework("a", "three", &["a/b", "a/c"], &["Fish"]),
            framework("a-b", "four", &[], &["Bird"]),
            framework("default", "box", &[], &["Bird", "Tree"]),
            framework("default", "box2", &["a/c"], &["Tree"]),
        ];
        let spaces = ["a", "a/b", "a/b/c", "a/c", "a-b", "b", "default", "a/bc"];
        let check = |state: &State| {
            for kind in ["Bird", "Fish", "Tree", "None"] {
                for space in spaces.map(namespace) {
                    let found = state.framework_for(kind, &space).map(|it| &it.key);
                    assert_eq!(
                        found,
                        find_by_scan(state, kind, &space),
                        "{kind} in {space}"
                    );
                }
            }
            assert_eq!(state.broken_indexes(), Vec::<String>::new());
        };
        for framework in &all {
            state.put_framework(framework.clone());
            check(&state);
        }
        // One drops a kind and serves other namespaces.
        state.put_framework(framework("a", "one", &["a/c"], &["Fish"]));
        check(&state);
        for framework in &all {
            state.drop_framework(&framework.key);
            check(&state);
        }
        assert!(state.directory.handlers.is_empty());
    }

    #[test]
    fn each_object_kind_is_listed_exactly_once() {
        let mut objects = Records::default();
        let record = crate::object::tests::object(json!({}).into());
        for kind in ["A", "AB", "B", "Ba"] {
            for name in ["x", "y"] {
                let key = ObjectKey::new(kind, namespace("n"), name);
                let object = crate::object::Object {
                    key: key.clone(),
                    ..record.clone()
                };
                objects.objects.insert(key, Arc::new(object));
            }
        }
        assert_eq!(objects.kinds().collect::<Vec<_>>(), ["A", "AB", "B", "Ba"]);
        assert_eq!(objects.objects_of_kind("A").count(), 2);
        assert_eq!(Records::default().kinds().count(), 0);
    }
}
