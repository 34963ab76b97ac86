//! Invariants: what must hold after every entry. Tests check them; a member may check them on
//! request.

use std::collections::BTreeMap;

use imbl::OrdSet;
use kelson_model::id::{AgentId, Index, TaskId};
use kelson_model::object::Namespace;
use kelson_model::resources::Resources;
use kelson_scheduler_api::SeatId;

use crate::placement::oversubscribed_devices;
use crate::state::State;

/// Describes each violated invariant.
pub fn broken_invariants(state: &State) -> Vec<String> {
    let mut broken = state.broken_indexes();
    let mut by_agent: BTreeMap<AgentId, Resources> = BTreeMap::new();
    let mut by_namespace: BTreeMap<Namespace, Resources> = BTreeMap::new();
    let mut by_seat: BTreeMap<SeatId, Resources> = BTreeMap::new();
    for task in state
        .tasks
        .iter()
        .filter(|task| !task.state().is_terminal())
    {
        let add = |sum: &mut Resources| *sum = sum.plus(task.resources());
        add(by_agent.entry(task.agent()).or_default());
        add(by_namespace
            .entry(task.object().namespace.clone())
            .or_default());
        add(by_seat.entry(task.seat().clone()).or_default());
        let holds_ports = |agent: &crate::record::Agent| {
            task.port_numbers()
                .iter()
                .all(|port| agent.used_ports.get(port) == Some(&task.id()))
        };
        if !state
            .agents
            .get(&task.agent())
            .is_some_and(|agent| holds_ports(agent))
        {
            broken.push(format!(
                "{} does not hold its ports on {}",
                task.id(),
                task.agent()
            ));
        }
    }
    for volume in state.volumes.values() {
        let add = |sum: &mut Resources| *sum = sum.plus(&volume.resources());
        add(by_agent.entry(volume.agent).or_default());
        if volume.role.is_current() {
            let namespace = volume.object.namespace.clone();
            add(by_namespace.entry(namespace).or_default());
        }
    }
    for agent in state.agents.values() {
        let used = by_agent.get(&agent.id).cloned().unwrap_or_default();
        if agent.used != used {
            broken.push(format!(
                "{} accounts {} where its tasks and volumes hold {used}",
                agent.id, agent.used
            ));
        }
        for one in &agent.reservations {
            let used = state.usage_on(agent.id, &one.namespace);
            if one.used != used {
                broken.push(format!(
                    "{} accounts {} to namespace {}, which holds {used}",
                    agent.id, one.used, one.namespace
                ));
            }
        }
        for (port, task) in &agent.used_ports {
            if state
                .tasks
                .get(*task)
                .is_none_or(|task| task.state().is_terminal())
            {
                broken.push(format!(
                    "{} keeps port {port} for {task}, which has ended",
                    agent.id
                ));
            }
        }
        broken.extend(oversubscribed_devices(agent));
        for task in agent.used_devices.keys() {
            let holder = state.tasks.get(*task);
            if holder.is_none_or(|task| task.state().is_terminal() || task.agent() != agent.id) {
                broken.push(format!(
                    "{} keeps devices for {task}, which does not run there",
                    agent.id
                ));
            }
        }
    }
    for (namespace, record) in &state.namespaces {
        if record.used != by_namespace.get(namespace).cloned().unwrap_or_default() {
            broken.push(format!("namespace {namespace} accounts {}", record.used));
        }
    }
    for (id, seat) in &state.seats {
        if seat.used != by_seat.get(id).cloned().unwrap_or_default() {
            broken.push(format!("seat {id} accounts {}", seat.used));
        }
        let size: usize = seat
            .pairs
            .iter()
            .map(|(key, value)| key.len() + value.len())
            .sum();
        if u64::try_from(size) != Ok(seat.pairs_size) {
            broken.push(format!(
                "seat {id} says {} bytes of state and holds {size}",
                seat.pairs_size
            ));
        }
        let waiting: u64 = seat.mailboxes.values().map(|mailbox| mailbox.size()).sum();
        if waiting != seat.waiting_size {
            broken.push(format!(
                "seat {id} says that {} bytes wait for its tasks, and {waiting} do",
                seat.waiting_size
            ));
        }
        let pending = seat
            .mailboxes
            .iter()
            .filter(|(_, mailbox)| !mailbox.waiting.is_empty());
        let pending: OrdSet<(Index, TaskId)> = pending
            .map(|(task, mailbox)| (mailbox.sent_at, *task))
            .collect();
        if pending != seat.recipients {
            broken.push(format!(
                "seat {id} does not know for which tasks something waits"
            ));
        }
    }
    for object in state.objects.values() {
        let accepted = object.accepted_spec().digest();
        let matches_desired = object.desired.as_ref().is_none_or(|word| *word == accepted);
        let edit_differs = object
            .by_hand
            .as_ref()
            .is_none_or(|edits| edits.accepted != object.spec);
        if !matches_desired || !edit_differs {
            broken.push(format!(
                "{} does not know what git asked and what was changed by hand",
                object.key
            ));
        }
    }
    for (workload, key) in &state.workloads {
        if state.objects.get(key).and_then(|object| object.workload) != Some(*workload) {
            broken.push(format!(
                "{workload} points to {key}, which is another workload"
            ));
        }
    }
    broken
}
