//! Maintains the catalog from the state's change journal.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use kelson_model::agent::AgentState;
use kelson_model::discovery::{Endpoint, Reachability, ScopedName, Service, ServiceNames};
use kelson_model::id::{AgentId, TaskId};
use kelson_model::namespace::declared_namespace;
use kelson_model::object::ObjectKey;
use kelson_model::policy_check::Owner;
use kelson_model::route::ROUTE;
use kelson_model::task::TaskState;
use kelson_state::endpoints::{
    Readiness, host_of, ip_of, ports_of, role_port, sidecars_of, slot_of, subsets_of,
};
use kelson_state::{RowKey, State, TaskRef};

use super::catalog::{Candidate, Catalog, Dirty, Entry, changed_keys};
use super::hosts::Hosts;
use super::peers::PeerRings;
use crate::network::autoscaled;

/// Every agent gets every service while agents times records is at most this.
const BROADCAST_BUDGET: usize = 1_000_000;
/// A cluster counts as having at least this many agents, which bounds the catalog of each.
const MIN_AGENTS: usize = 20;

pub(super) struct Indexer {
    pub(super) catalog: Catalog,
    pub(super) hosts: Hosts,
    /// The state that the catalog reflects.
    state: Option<State>,
    /// The sum of [`Entry::size`].
    records: usize,
    /// Lost tasks that remain presumed endpoints until their service has a ready one.
    lost: BTreeMap<TaskId, (ScopedName, AgentId)>,
    dirty: Dirty,
}

impl Indexer {
    pub(super) fn new() -> Self {
        let catalog = Catalog {
            is_broadcast: true,
            ..Catalog::default()
        };
        Self {
            catalog,
            hosts: Hosts::new(),
            state: None,
            records: 0,
            lost: BTreeMap::new(),
            dirty: Dirty::default(),
        }
    }

    /// Brings the catalog up to a state, and returns the names that have changed.
    pub(super) fn advance(&mut self, state: &State) -> Dirty {
        let hosts = std::mem::take(&mut self.hosts.changed);
        let old = self.state.replace(state.clone()).filter(|old| {
            old.cluster_version == state.cluster_version
                && old.network_settings() == state.network_settings()
        });
        match old
            .as_ref()
            .and_then(|old| Some((old, state.touched_since(old.index)?)))
        {
            Some((old, rows)) => self.follow(old, state, rows, &hosts),
            None => self.rebuild(state),
        }
        self.release_lost(state);
        self.dirty.peers |= self.catalog.policy.advance(old.as_ref(), state);
        let agents =
            usize::try_from(state.losses().ready + state.losses().away).unwrap_or(usize::MAX);
        // Each switch sends a snapshot to every agent, so the two thresholds are apart.
        let budget = if self.catalog.is_broadcast {
            BROADCAST_BUDGET
        } else {
            BROADCAST_BUDGET / 4 * 3
        };
        self.catalog.is_broadcast = agents.max(MIN_AGENTS).saturating_mul(self.records) <= budget;
        self.catalog.index = state.index;
        self.catalog.range = state.virtual_ip_range();
        std::mem::take(&mut self.dirty)
    }

    fn rebuild(&mut self, state: &State) {
        self.catalog.peers = PeerRings::default();
        for agent in state.agents.values() {
            self.dirty.peers |= self.catalog.peers.update(None, Some(agent));
        }
        self.dirty.peers |=
            self.catalog
                .nodes
                .update(state, &mut self.hosts, state.agents.keys().copied());
        let objects = state.objects.values().filter(|it| state.is_service(it));
        let names = objects
            .map(|it| ScopedName::from_key(&it.key))
            .chain(self.catalog.services.keys().cloned())
            .chain(state.services.keys().flat_map(|it| aliases_of(state, it)));
        for name in names.collect::<BTreeSet<_>>() {
            self.index_service(state, &name, true);
        }
        let routes = state
            .objects_of_kind(ROUTE)
            .map(|(key, _)| ScopedName::from_key(key));
        for name in routes
            .chain(self.catalog.routes.keys().cloned())
            .collect::<BTreeSet<_>>()
        {
            self.index_route(state, name);
        }
    }

    fn follow<'a>(
        &mut self,
        old: &State,
        state: &State,
        rows: impl Iterator<Item = &'a RowKey>,
        hosts: &BTreeSet<String>,
    ) {
        let (mut objects, mut agents, mut tasks) = (BTreeSet::new(), BTreeSet::new(), Vec::new());
        // A service that is new is indexed with all of its tasks.
        let has_services = !self.catalog.services.is_empty();
        for row in rows {
            match row {
                RowKey::Object(key) => objects.extend([key.as_ref()]),
                RowKey::Task(task) if has_services || !state.services.is_empty() => {
                    tasks.push(*task)
                }
                RowKey::Agent(agent) => agents.extend([*agent]),
                RowKey::Task(_)
                | RowKey::Framework(_)
                | RowKey::Source(_)
                | RowKey::Drift
                | RowKey::Event(..) => {}
            }
        }
        for key in objects {
            if key.kind == ROUTE {
                self.index_route(state, ScopedName::from_key(key));
            }
            if let Some(owner) = declared_namespace(key).map(Owner::Namespace)
                && old.policy_of(&owner) != state.policy_of(&owner)
            {
                for object in state
                    .autoscaled()
                    .filter(|it| it.key.namespace.is_within(owner.home()))
                {
                    self.index_service(state, &ScopedName::from_key(&object.key), false);
                }
            }
            if has_service_changed(old, state, key) {
                self.index_service(state, &ScopedName::from_key(key), true);
            }
        }
        for name in changed_keys(&old.services, &state.services) {
            self.index_service(state, name, false);
            for alias in aliases_of(old, name).chain(aliases_of(state, name)) {
                self.index_service(state, &alias, false);
            }
        }
        for id in &agents {
            let [old, new] = [old, state].map(|it| it.agents.get(id).map(AsRef::as_ref));
            self.dirty.peers |= self.catalog.peers.update(old, new);
        }
        let mut nodes = agents.clone();
        if state.network_settings().is_encrypted() {
            // A launch or an exit can change a node's static ports.
            let changed = tasks
                .iter()
                .filter_map(|it| state.tasks.get(*it).or_else(|| old.tasks.get(*it)));
            nodes.extend(changed.map(TaskRef::agent));
        }
        agents.retain(|agent| has_services && has_agent_changed(old, state, *agent));
        if !hosts.is_empty() {
            let moved = state
                .agents
                .values()
                .filter(|it| hosts.contains(&it.description.address));
            agents.extend(moved.map(|it| it.id));
        }
        self.dirty.peers |=
            self.catalog
                .nodes
                .update(state, &mut self.hosts, nodes.union(&agents).copied());
        tasks.extend(
            agents
                .into_iter()
                .flat_map(|it| state.tasks_on(it))
                .map(TaskRef::id),
        );
        for id in tasks {
            // A terminated task has lost its variables, so the previous state identifies the group.
            for sidecar in old
                .tasks
                .get(id)
                .into_iter()
                .flat_map(|it| sidecars_of(old, it))
            {
                self.index_task(state, sidecar);
            }
            if let Some(task) = state.tasks.get(id).or_else(|| old.tasks.get(id)) {
                self.index_task(state, task);
            }
        }
    }

    fn index_service(&mut self, state: &State, name: &ScopedName, with_tasks: bool) {
        self.dirty.services.insert(name.clone());
        let old = self.catalog.services.remove(name);
        self.records -= old.as_ref().map_or(0, |it| it.size());
        self.catalog.dotted.remove(name);
        let target = state.alias_target(name);
        let Some((workload, object)) = state
            .service(target.as_ref().unwrap_or(name))
            .and_then(|it| Some((it.workload?, it)))
        else {
            return;
        };
        if name.name.contains('.') {
            self.catalog.dotted.insert(name.clone());
        }
        let is_alias = target.is_some();
        let record = state.services.get(name).filter(|_| !is_alias);
        let service = Service {
            name: name.clone(),
            kind: object.key.kind.clone(),
            virtual_ip: record.and_then(|it| it.address),
            autoscaled: autoscaled::describe(state, object).filter(|_| !is_alias),
            names: ServiceNames {
                alias_of: target.map(|it| it.name),
                is_headless: !is_alias && object.newest_templates().any(|it| it.network.headless),
                kubernetes: object
                    .newest_templates()
                    .find_map(|it| it.network.kubernetes.clone())
                    .filter(|_| !is_alias),
                includes_unready: !is_alias
                    && object
                        .newest_templates()
                        .any(|it| it.network.publish_not_ready),
                has_host_names: !is_alias
                    && object
                        .newest_templates()
                        .any(|it| it.network.resolvable_hostname),
            },
        };
        let mut entry = match old.filter(|it| !with_tasks && it.workload == workload) {
            _ if is_alias => Entry::new(workload, service.clone()),
            Some(old) => Arc::unwrap_or_clone(old),
            None => {
                let mut entry = Entry::new(workload, service.clone());
                for task in state.live_tasks_of(workload) {
                    entry.set(task.id(), candidate(state, &mut self.hosts, task.id()));
                }
                entry
            }
        };
        entry.service = service;
        entry.subsets = record
            .into_iter()
            .flat_map(subsets_of)
            .map(|it| (it.label.clone(), it))
            .collect();
        self.records += entry.size();
        self.catalog.services.insert(name.clone(), Arc::new(entry));
    }

    /// `task` only identifies the endpoint, and may be from the previous state.
    fn index_task(&mut self, state: &State, task: TaskRef<'_>) {
        if task.port_numbers().is_empty()
            && !state
                .object_of(task.workload())
                .is_some_and(|it| state.is_service(it))
        {
            return;
        }
        let (name, new) = (
            ScopedName::from_key(task.object()),
            candidate(state, &mut self.hosts, task.id()),
        );
        let known = self
            .catalog
            .services
            .get(&name)
            .and_then(|it| it.candidate(task.id()));
        // A task that is no longer in the state was lost and forgotten within one batch.
        let is_lost = state
            .tasks
            .get(task.id())
            .is_none_or(|it| it.state() == TaskState::Lost);
        if is_lost && known.is_some_and(|it| it.readiness == Readiness::Presumed) {
            self.lost.insert(task.id(), (name, task.agent()));
            return;
        }
        let services = &mut self.catalog.services;
        let is_stale = |entry: &Arc<Entry>| {
            entry.workload == task.workload() && entry.candidate(task.id()) != new.as_ref()
        };
        if services.get(&name).is_some_and(is_stale)
            && let Some(entry) = services.get_mut(&name)
        {
            self.records -= entry.size();
            Arc::make_mut(entry).set(task.id(), new);
            self.records += entry.size();
            self.dirty.services.insert(name);
        }
    }

    fn release_lost(&mut self, state: &State) {
        self.lost.retain(|task, (name, agent)| {
            let services = &mut self.catalog.services;
            let Some(entry) = services
                .get(name)
                .filter(|it| it.candidate(*task).is_some())
            else {
                return false;
            };
            let is_away = state
                .agents
                .get(agent)
                .is_some_and(|it| it.state == AgentState::Unreachable);
            let is_needed = is_away && entry.needs_lost_endpoints();
            if !is_needed && let Some(entry) = services.get_mut(name) {
                Arc::make_mut(entry).set(*task, None);
                self.records -= 1;
                self.dirty.services.insert(name.clone());
            }
            is_needed
        });
    }

    fn index_route(&mut self, state: &State, name: ScopedName) {
        let key = ObjectKey::new(ROUTE, name.namespace.clone(), &name.name);
        let new = state
            .objects
            .get(&key)
            .and_then(|it| state.served_route(it))
            .map(Arc::new);
        let Catalog {
            routes, backends, ..
        } = &mut self.catalog;
        if routes.get(&name) == new.as_ref() {
            return;
        }
        for service in routes
            .remove(&name)
            .iter()
            .flat_map(|it| it.services(&name.namespace))
        {
            if let Some(count @ 2..) = backends.remove(&service) {
                backends.insert(service, count - 1);
            }
        }
        if let Some(route) = new {
            for service in route.services(&name.namespace) {
                *backends.entry(service).or_default() += 1;
            }
            routes.insert(name.clone(), route);
        }
        self.dirty.routes.insert(name);
    }
}

fn aliases_of<'a>(
    state: &'a State,
    service: &'a ScopedName,
) -> impl Iterator<Item = ScopedName> + 'a {
    let aliases = state
        .services
        .get(service)
        .into_iter()
        .flat_map(|it| &it.aliases);
    aliases.map(|it| service.sibling(it))
}

/// An object is also journaled for each change of its status or its task counts.
fn has_service_changed(old: &State, new: &State, key: &ObjectKey) -> bool {
    let identity = |state: &State| {
        let object = state.objects.get(key).filter(|it| state.is_service(it))?;
        Some((
            object.workload,
            object.is_removed,
            autoscaled::minimum(object).map(|it| (it, object.target_generation().map(Arc::as_ptr))),
            autoscaled::pacing(object),
            object.history.last().map(Arc::as_ptr),
            kelson_state::endpoints::standby_of(state, object).map(<[u8]>::to_vec),
        ))
    };
    identity(old) != identity(new)
}

/// An agent is also journaled for each launch.
fn has_agent_changed(old: &State, new: &State, id: AgentId) -> bool {
    let [old, new] = [old, new].map(|state| {
        state
            .agents
            .get(&id)
            .map(|it| (it.state, &it.description, it.network_fault(), role_port(it)))
    });
    old != new
}

fn candidate(state: &State, hosts: &mut Hosts, id: TaskId) -> Option<Candidate> {
    let task = state.tasks.get(id)?;
    let readiness = Readiness::for_task(state, task)?;
    let agent = state.agents.get(&task.agent())?;
    let address = ip_of(agent).or_else(|| hosts.address(&agent.description.address))?;
    // Probes alone cannot tell a filtered port from an overloaded one.
    let filtered = agent.network_fault().and_then(|it| it.tasks.as_ref());
    let is_filtered = filtered.is_some_and(|it| it.contains(&id));
    let endpoint = Endpoint {
        task: id,
        slot: slot_of(task).to_string(),
        generation: task.generation(),
        address,
        ports: ports_of(state.object_of(task.workload())?, task),
        is_ready: false,
        task_address: state.task_address(id),
        role_port: role_port(agent).filter(|_| state.has_role_check(task)),
        probe_port: Some(agent.description.ports.last),
        reachability: if agent.state == AgentState::Ready && !is_filtered {
            Reachability::Reachable
        } else if readiness == Readiness::Presumed {
            Reachability::Presumed
        } else {
            Reachability::Unreachable
        },
    };
    Some(Candidate {
        only_on: host_of(agent).filter(|_| address.is_loopback()).cloned(),
        endpoint,
        readiness,
    })
}
