//! Derives the content of the table from the policy records, and recompiles only what has changed.
//!
//! Each local address has a *guard*: one chain per direction, which jumps to its *layers*, the
//! allow lists. Guards and layers select tasks, and each task adds itself to their sets.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::sync::Arc;

use kelson_agent_network::nftables::Transaction;
use kelson_model::id::TaskId;
use kelson_model::policy::{Direction, Policy};
use kelson_model::policy_check::{Identity, Owner, PolicyChange, TaskPort};

use super::counted::Counted;
use super::layer::{Layer, Membership, Output, Role, Selector, port_key};
use super::table::{Installed, Item, name_for};
use super::topology::Topology;

#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
enum Part {
    Topology,
    Guard(IpAddr),
    Layer(Box<Layer>),
    Task(TaskId),
}

#[derive(Debug, Default)]
pub(super) struct Compiler {
    pub(super) topology: Topology,
    pub(super) policies: BTreeMap<Owner, Policy>,
    pub(super) tasks: BTreeMap<TaskId, Arc<Identity>>,
    /// The tasks of this agent that have an address.
    pub(super) local: BTreeSet<(IpAddr, TaskId)>,
    /// Whether the lists of a running task have changed since its connections were checked.
    pub(super) needs_cut: bool,
    selected: BTreeMap<Selector, BTreeSet<TaskId>>,
    /// In the order of their dependencies.
    dirty: BTreeSet<Part>,
    layers: Counted<IpAddr, Layer>,
    memberships: Counted<Part, Membership>,
    items: Counted<Part, Item>,
    installed: Installed,
}

impl Compiler {
    pub(super) fn set_topology(&mut self, topology: Topology) {
        let old = std::mem::replace(&mut self.topology, topology);
        if old == self.topology {
            return;
        }
        self.dirty.insert(Part::Topology);
        let layers = self.layers.items().keys().filter(|it| {
            it.direction == Direction::Inbound || old.range_start != self.topology.range_start
        });
        self.dirty
            .extend(layers.map(|it| Part::Layer(it.clone().into())));
        let place = |it: &Topology, agent| (it.agent == Some(agent), it.verified.contains(&agent));
        let moved = self
            .tasks
            .values()
            .filter(|it| place(&old, it.agent) != place(&self.topology, it.agent));
        for task in Vec::from_iter(moved.cloned()) {
            self.set_task(task.task, Some(task));
        }
    }

    pub(super) fn apply(&mut self, change: PolicyChange) {
        match change {
            PolicyChange::PutPolicy(owner, policy) => self.set_policy(owner, Some(policy)),
            PolicyChange::RemovePolicy(owner) => self.set_policy(owner, None),
            PolicyChange::PutTask(task) => self.set_task(task.task, Some(task)),
            PolicyChange::RemoveTask(task) => self.set_task(task, None),
        }
    }

    fn set_policy(&mut self, owner: Owner, policy: Option<Policy>) {
        for (address, task) in &self.local {
            if self
                .tasks
                .get(task)
                .is_some_and(|it| it.owners.contains(&owner))
            {
                self.dirty.insert(Part::Guard(*address));
                self.needs_cut |= policy.is_some();
            }
        }
        let layers = self.layers.items().keys().filter(|it| it.owner == owner);
        self.dirty
            .extend(layers.map(|it| Part::Layer(it.clone().into())));
        self.policies.remove(&owner);
        self.policies.extend(policy.map(|it| (owner, it)));
    }

    fn set_task(&mut self, id: TaskId, new: Option<Arc<Identity>>) {
        self.dirty.insert(Part::Task(id));
        if let Some(old) = self.tasks.remove(&id) {
            for selector in Selector::all_of(&old.workload) {
                let mut tasks = self.selected.remove(&selector).unwrap_or_default();
                tasks.remove(&id);
                self.selected
                    .extend((!tasks.is_empty()).then_some((selector, tasks)));
            }
            if let Some(address) = old.address.filter(|it| self.local.remove(&(*it, id))) {
                self.dirty.insert(Part::Guard(address));
                self.needs_cut |= new.as_ref().is_some_and(|it| it.owners != old.owners);
            }
        }
        let Some(new) = new.filter(|it| it.address.is_none_or(|it| it.is_ipv4())) else {
            return;
        };
        for selector in Selector::all_of(&new.workload) {
            self.selected.entry(selector).or_default().insert(id);
        }
        if let Some(address) = new
            .address
            .filter(|_| self.topology.agent == Some(new.agent))
        {
            self.local.insert((address, id));
            self.dirty.insert(Part::Guard(address));
        }
        self.tasks.insert(id, new);
    }

    /// Makes the next transaction start from an empty table.
    pub(super) fn reset(&mut self) {
        (self.layers, self.memberships, self.items, self.installed) = Default::default();
        let addresses = self.local.iter().map(|it| &it.0);
        self.dirty
            .extend(addresses.copied().map(Part::Guard).chain([Part::Topology]));
        self.dirty
            .extend(self.tasks.keys().copied().map(Part::Task));
        self.needs_cut |= !self.policies.is_empty();
    }

    /// Returns the changes since the last call.
    pub(super) fn take_changes(&mut self) -> Transaction {
        while let Some(part) = self.dirty.pop_first() {
            let output = match &part {
                Part::Topology => self.topology.compile(),
                Part::Guard(address) => self.compile_guard(*address),
                Part::Layer(layer) => self.compile_layer(layer).unwrap_or_default(),
                Part::Task(id) => self.compile_task(*id).unwrap_or_default(),
            };
            self.items.hold(part.clone(), output.items);
            self.memberships.hold(part, output.memberships);
            let layers = self.layers.take_changed().into_iter();
            self.dirty.extend(layers.map(|it| Part::Layer(it.into())));
            for (selector, ..) in self.memberships.take_changed() {
                let tasks = self.selected.get(&selector).into_iter().flatten();
                self.dirty.extend(tasks.copied().map(Part::Task));
            }
        }
        self.installed.advance(&mut self.items)
    }

    fn compile_guard(&mut self, address: IpAddr) -> Output {
        let group = self
            .local
            .range((address, TaskId(0))..=(address, TaskId(u64::MAX)));
        let group = Identity::merge(
            group
                .filter_map(|it| self.tasks.get(&it.1))
                .map(AsRef::as_ref),
        );
        let (mut out, mut used) = (Output::default(), BTreeSet::new());
        for (direction, map) in [
            (Direction::Outbound, "clients"),
            (Direction::Inbound, "servers"),
        ] {
            let Some(group) = &group else {
                continue;
            };
            let layers = self.layers_of(group, direction);
            let rules = guard_rules(group, direction, &layers, &mut out);
            if !rules.is_empty() {
                let name = name_for("guard", &rules);
                out.chain(&name, &rules);
                out.element(map, address, format!("jump {name}"));
            }
            used.extend(layers);
        }
        for port in group.iter().flat_map(|it| &it.ports) {
            let port = port_key((port.protocol, port.bound));
            out.element("declared", format!("{address} . {port}"), "");
        }
        self.layers.hold(address, used);
        out
    }

    fn layers_of(&self, task: &Identity, direction: Direction) -> Vec<Layer> {
        let layer = |owner: &Owner| {
            let rules = self.policies.get(owner)?.list(direction)?;
            let needs_ports =
                direction == Direction::Inbound && rules.iter().any(|it| !it.ports.is_empty());
            let declared = task.ports.iter().filter(|_| needs_ports);
            Some(Layer {
                owner: owner.clone(),
                direction,
                declared: declared
                    .map(|it| TaskPort {
                        host: 0,
                        ..it.clone()
                    })
                    .collect(),
            })
        };
        task.owners.iter().filter_map(layer).collect()
    }

    fn compile_layer(&self, layer: &Layer) -> Option<Output> {
        self.layers.items().get(layer)?;
        let rules = self.policies.get(&layer.owner)?.list(layer.direction)?;
        Some(layer.compile(rules, &self.topology))
    }

    fn compile_task(&self, id: TaskId) -> Option<Output> {
        let (task, mut out) = (self.tasks.get(&id)?, Output::default());
        for selector in Selector::all_of(&task.workload) {
            let first = (selector.clone(), String::new(), Role::Client(None));
            let all = self.memberships.items().range(first..).map(|it| it.0);
            for (_, group, role) in all.take_while(|it| it.0 == selector) {
                out.add_member(task, group, role);
            }
        }
        let Some(address) = task.address else {
            return Some(out);
        };
        out.element("tasks", address, "");
        // At the host port, the server would see this node's address instead of the client's.
        if let Some(IpAddr::V4(node)) = task.node
            && task.is_protected
            && self.topology.verified.contains(&task.agent)
        {
            for port in &task.ports {
                let key = format!("{node} . {}", port_key((port.protocol, port.host)));
                out.element("host_ports", key, format!("{address} . {}", port.bound));
            }
        }
        Some(out)
    }
}

fn guard_rules(
    task: &Identity,
    direction: Direction,
    layers: &[Layer],
    out: &mut Output,
) -> Vec<String> {
    let role = match direction {
        Direction::Outbound => Role::Server(None),
        Direction::Inbound => Role::Client(None),
    };
    let mut allow = |selector| {
        out.select(selector, role.clone(), None)
            .into_iter()
            .map(|it| it + " return")
    };
    let mut rules = Vec::new();
    if !layers.is_empty() {
        rules.extend(allow(Selector::Workload(task.workload.clone())));
    }
    rules.extend(layers.iter().map(|it| format!("jump {}", it.name())));
    if direction == Direction::Inbound {
        rules.push("ip daddr . meta l4proto . th dport @declared return".to_owned());
        rules.extend(allow(Selector::Namespace(task.workload.namespace.clone())));
        rules.push("meta l4proto != icmp goto deny".to_owned());
    }
    rules
}
