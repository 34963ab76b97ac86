//! From columns to rows: the one place where a page of numbers becomes values.

use std::collections::BTreeMap;

pub use crate::bindings::generated::kelson::scheduler::tables::{
    AgentColumns, CallColumns, DeviceColumns, EndpointColumns, MessageColumns, OfferColumns,
    OfferDemandColumns, RefusalColumns, RefusalDetailColumns, ResourceColumns, SuitableColumns,
    TaskColumns, VolumeColumns, WorkloadColumns,
};
use crate::rows::{
    Agent, AgentState, Call, Check, Endpoint, Message, Offer, Refusal, RefusalCode, RefusedWish,
    Supply, Task, TaskState, Workload,
};

const GONE: u32 = 1;
const READY: u32 = 1;
const STOP_ASKED: u32 = 2;
const BY_HAND: u32 = 4;
const OUT_OF_MEMORY: u32 = 8;
const TASK_GONE: u32 = 16;
const AGENT_LOST: u32 = 32;
const PORT_TAKEN: u32 = 64;
const MACHINE_UNFIT: u32 = 128;

/// Reads one cell, or says which column is too short.
#[inline]
fn cell<T: Copy>(column: &[T], row: usize, name: &str) -> Result<T, String> {
    match column.get(row) {
        Some(cell) => Ok(*cell),
        None => Err(missing(name, row)),
    }
}

#[cold]
fn missing(name: &str, row: usize) -> String {
    format!("column {name} has no row {row}")
}

/// Reads a number as a place in a list of meanings; absent: it came after this SDK.
#[inline]
fn meaning<T: Copy>(all: &[T], number: u32) -> Option<T> {
    let place = usize::try_from(number).ok()?;
    all.get(place).copied()
}

#[inline]
fn some_unless_zero(number: u64) -> Option<u64> {
    (number != 0).then_some(number)
}

pub(crate) fn workload(page: &WorkloadColumns, row: usize) -> Result<Workload, String> {
    let flags = cell(&page.workload_flags, row, "workload-flags")?;
    Ok(Workload {
        id: cell(&page.id, row, "id")?,
        generation: cell(&page.generation, row, "generation")?,
        good_generation: some_unless_zero(cell(&page.good_generation, row, "good-generation")?),
        quarantined_generation: some_unless_zero(cell(
            &page.quarantined_generation,
            row,
            "quarantined-generation",
        )?),
        template_id: cell(&page.template_id, row, "template-id")?,
        good_template_id: some_unless_zero(cell(&page.good_template_id, row, "good-template-id")?),
        generation_since: cell(&page.generation_since, row, "generation-since")?,
        kind: cell(&page.kind, row, "kind")?,
        is_gone: flags & GONE != 0,
    })
}

/// Reads a task, with when those of its page have to go, and whether the kernel has forgotten it.
#[inline]
pub(crate) fn task(
    page: &TaskColumns,
    deadlines: &[u64],
    row: usize,
) -> Result<(Task, bool), String> {
    let flags = cell(&page.task_flags, row, "task-flags")?;
    let exit_code = cell(&page.exit_code, row, "exit-code")?;
    let state = cell(&page.task_state, row, "task-state")?;
    let health = cell(&page.health, row, "health")?;
    let task = Task {
        id: cell(&page.id, row, "id")?,
        workload: cell(&page.workload, row, "workload")?,
        generation: cell(&page.generation, row, "generation")?,
        template: cell(&page.template, row, "template")?,
        template_id: cell(&page.template_id, row, "template-id")?,
        slot: cell(&page.slot, row, "slot")?,
        agent: cell(&page.agent, row, "agent")?,
        state: meaning(&TaskState::ALL, state).unwrap_or(TaskState::Other(state)),
        health: meaning(&Check::ALL, health).unwrap_or_default(),
        is_ready: flags & READY != 0,
        is_stop_asked: flags & STOP_ASKED != 0,
        is_ended_by_hand: flags & BY_HAND != 0,
        is_out_of_memory: flags & OUT_OF_MEMORY != 0,
        is_agent_lost: flags & AGENT_LOST != 0,
        is_port_taken: flags & PORT_TAKEN != 0,
        is_machine_unfit: flags & MACHINE_UNFIT != 0,
        state_since: cell(&page.state_since, row, "state-since")?,
        healthy_since: some_unless_zero(cell(&page.healthy_since, row, "healthy-since")?),
        deadline: deadlines.get(row).copied().and_then(some_unless_zero),
        exit_code: (exit_code >= 0).then_some(exit_code),
        attempts: cell(&page.attempts, row, "attempts")?,
    };
    Ok((task, flags & TASK_GONE != 0))
}

/// Reads an agent, with what it has of each of these resources.
#[inline]
pub(crate) fn agent(
    page: &AgentColumns,
    others: &[(String, ResourceColumns)],
    row: usize,
) -> Result<Agent, String> {
    let mut supplies = BTreeMap::new();
    for (name, columns) in others {
        let supply = Supply {
            total: cell(&columns.total, row, "total")?,
            free: cell(&columns.free, row, "free")?,
        };
        if supply != Supply::default() {
            supplies.insert(name.clone(), supply);
        }
    }
    let state = cell(&page.agent_state, row, "agent-state")?;
    Ok(Agent {
        id: cell(&page.agent, row, "agent")?,
        state: meaning(&AgentState::ALL, state).unwrap_or(AgentState::Other(state)),
        since: cell(&page.agent_since, row, "agent-since")?,
        deadline: some_unless_zero(cell(&page.agent_deadline, row, "agent-deadline")?),
        free_cpus: cell(&page.free_cpus, row, "free-cpus")?,
        free_memory: cell(&page.free_memory, row, "free-memory")?,
        free_disk: cell(&page.free_disk, row, "free-disk")?,
        others: supplies,
    })
}

/// Reads an offer, with what those of its page are for.
#[inline]
pub(crate) fn offer(
    page: &OfferColumns,
    demands: &OfferDemandColumns,
    row: usize,
) -> Result<Offer, String> {
    Ok(Offer {
        id: cell(&page.offer, row, "offer")?,
        key: cell(&page.key, row, "key")?,
        workload: cell(&demands.workload, row, "workload")?,
        generation: cell(&demands.generation, row, "generation")?,
        template: cell(&demands.template, row, "template")?,
        agent: cell(&page.agent, row, "agent")?,
        count: cell(&page.count, row, "count")?,
    })
}

/// Reads where tasks can be reached.
pub(crate) fn endpoints(rows: EndpointColumns) -> impl Iterator<Item = Endpoint> {
    let places = rows.task.into_iter().zip(rows.address);
    let ports = rows.port_name.into_iter().zip(rows.port);
    let endpoint = |((task, address), (name, port))| Endpoint {
        task,
        address,
        name,
        port,
    };
    places.zip(ports).map(endpoint)
}

/// Reads a refusal, with what those of its page are about.
pub(crate) fn refusal(
    page: &RefusalColumns,
    details: &RefusalDetailColumns,
    row: usize,
) -> Result<Refusal, String> {
    let wish = cell(&details.operation, row, "operation")?;
    let code = cell(&details.code, row, "code")?;
    Ok(Refusal {
        group: cell(&page.group, row, "group")?,
        subject: cell(&page.subject, row, "subject")?,
        reason: page
            .reason
            .get(row)
            .cloned()
            .ok_or_else(|| missing("reason", row))?,
        wish: meaning(&RefusedWish::ALL, wish).unwrap_or_default(),
        code: meaning(&RefusalCode::ALL, code).unwrap_or_default(),
        slot: cell(&details.slot, row, "slot")?,
    })
}

/// Reads what waits for an answer, and its arguments as JSON text.
pub(crate) fn calls(
    rows: CallColumns,
    arguments: impl Fn(u64) -> Option<String>,
) -> impl Iterator<Item = Call> {
    let places = rows.call.into_iter().zip(rows.call_since);
    let asked = rows.verb.into_iter().zip(rows.caller);
    let call = move |((id, since), (verb, caller))| Call {
        id,
        since,
        verb,
        arguments: arguments(id)
            .and_then(|text| serde_json::from_str(&text).ok())
            .unwrap_or_default(),
        caller,
    };
    places.zip(asked).map(call)
}

/// Reads what tasks have said.
pub(crate) fn messages(rows: MessageColumns) -> impl Iterator<Item = Message> {
    let names = rows.task.into_iter().zip(rows.message);
    let message = |((task, number), body): ((u64, u64), String)| Message {
        task,
        number,
        body: serde_json::from_str(&body).unwrap_or_default(),
    };
    names.zip(rows.body).map(message)
}

/// Puts rows into columns, for the stage of native tests.
pub(crate) fn of_messages(rows: &[Message]) -> MessageColumns {
    MessageColumns {
        task: rows.iter().map(|row| row.task).collect(),
        message: rows.iter().map(|row| row.number).collect(),
        body: rows.iter().map(|row| row.body.to_string()).collect(),
    }
}

/// Puts rows into columns, for the stage of native tests.
pub(crate) fn of_calls(rows: &[Call]) -> CallColumns {
    CallColumns {
        call: rows.iter().map(|row| row.id).collect(),
        call_since: rows.iter().map(|row| row.since).collect(),
        verb: rows.iter().map(|row| row.verb.clone()).collect(),
        caller: rows.iter().map(|row| row.caller.clone()).collect(),
    }
}

/// Puts rows into columns, for the stage of native tests.
pub(crate) fn of_workloads(rows: &[Workload]) -> WorkloadColumns {
    let flags = |row: &Workload| u32::from(row.is_gone) * GONE;
    WorkloadColumns {
        id: rows.iter().map(|row| row.id).collect(),
        generation: rows.iter().map(|row| row.generation).collect(),
        good_generation: rows
            .iter()
            .map(|row| row.good_generation.unwrap_or(0))
            .collect(),
        quarantined_generation: rows
            .iter()
            .map(|row| row.quarantined_generation.unwrap_or(0))
            .collect(),
        template_id: rows.iter().map(|row| row.template_id).collect(),
        good_template_id: rows
            .iter()
            .map(|row| row.good_template_id.unwrap_or(0))
            .collect(),
        generation_since: rows.iter().map(|row| row.generation_since).collect(),
        kind: rows.iter().map(|row| row.kind).collect(),
        workload_flags: rows.iter().map(flags).collect(),
    }
}

/// Puts rows into columns, for the stage of native tests; the flag says whether the kernel has
/// forgotten the task.
pub(crate) fn of_tasks(rows: &[(Task, bool)]) -> TaskColumns {
    let flags = |(row, is_gone): &(Task, bool)| {
        u32::from(row.is_ready) * READY
            + u32::from(row.is_stop_asked) * STOP_ASKED
            + u32::from(row.is_ended_by_hand) * BY_HAND
            + u32::from(row.is_out_of_memory) * OUT_OF_MEMORY
            + u32::from(*is_gone) * TASK_GONE
            + u32::from(row.is_agent_lost) * AGENT_LOST
            + u32::from(row.is_port_taken) * PORT_TAKEN
            + u32::from(row.is_machine_unfit) * MACHINE_UNFIT
    };
    let place = |found: Option<usize>| {
        found
            .and_then(|place| u32::try_from(place).ok())
            .unwrap_or(0)
    };
    let state = |(row, _): &(Task, bool)| match row.state {
        TaskState::Other(number) => number,
        known => place(TaskState::ALL.iter().position(|state| *state == known)),
    };
    TaskColumns {
        id: rows.iter().map(|(row, _)| row.id).collect(),
        workload: rows.iter().map(|(row, _)| row.workload).collect(),
        generation: rows.iter().map(|(row, _)| row.generation).collect(),
        template: rows.iter().map(|(row, _)| row.template).collect(),
        template_id: rows.iter().map(|(row, _)| row.template_id).collect(),
        slot: rows.iter().map(|(row, _)| row.slot).collect(),
        agent: rows.iter().map(|(row, _)| row.agent).collect(),
        task_state: rows.iter().map(state).collect(),
        health: rows
            .iter()
            .map(|(row, _)| place(Check::ALL.iter().position(|check| *check == row.health)))
            .collect(),
        task_flags: rows.iter().map(flags).collect(),
        state_since: rows.iter().map(|(row, _)| row.state_since).collect(),
        healthy_since: rows
            .iter()
            .map(|(row, _)| row.healthy_since.unwrap_or(0))
            .collect(),
        exit_code: rows
            .iter()
            .map(|(row, _)| row.exit_code.unwrap_or(-1))
            .collect(),
        attempts: rows.iter().map(|(row, _)| row.attempts).collect(),
    }
}

/// Puts rows into columns, for the stage of native tests.
pub(crate) fn of_agents(rows: &[Agent]) -> AgentColumns {
    let state = |row: &Agent| match row.state {
        AgentState::Ready => 0,
        AgentState::Draining => 1,
        AgentState::Unreachable => 2,
        AgentState::Gone => 3,
        AgentState::Other(number) => number,
    };
    AgentColumns {
        agent: rows.iter().map(|row| row.id).collect(),
        agent_state: rows.iter().map(state).collect(),
        agent_since: rows.iter().map(|row| row.since).collect(),
        agent_deadline: rows.iter().map(|row| row.deadline.unwrap_or(0)).collect(),
        free_cpus: rows.iter().map(|row| row.free_cpus).collect(),
        free_memory: rows.iter().map(|row| row.free_memory).collect(),
        free_disk: rows.iter().map(|row| row.free_disk).collect(),
    }
}

/// Puts what agents have of a resource into columns, for the stage of native tests.
pub(crate) fn of_resource(rows: &[Agent], name: &str) -> ResourceColumns {
    let supply = |row: &Agent| row.others.get(name).copied().unwrap_or_default();
    ResourceColumns {
        total: rows.iter().map(|row| supply(row).total).collect(),
        free: rows.iter().map(|row| supply(row).free).collect(),
    }
}

/// Puts rows into columns, for the stage of native tests.
pub(crate) fn of_offers(rows: &[Offer]) -> OfferColumns {
    OfferColumns {
        offer: rows.iter().map(|row| row.id).collect(),
        key: rows.iter().map(|row| row.key).collect(),
        agent: rows.iter().map(|row| row.agent).collect(),
        count: rows.iter().map(|row| row.count).collect(),
    }
}

/// Puts what offers are for into columns, for the stage of native tests.
pub(crate) fn of_offer_demands(rows: &[Offer]) -> OfferDemandColumns {
    OfferDemandColumns {
        workload: rows.iter().map(|row| row.workload).collect(),
        generation: rows.iter().map(|row| row.generation).collect(),
        template: rows.iter().map(|row| row.template).collect(),
    }
}

/// Puts rows into columns, for the stage of native tests.
pub(crate) fn of_endpoints(rows: &[&Endpoint]) -> EndpointColumns {
    EndpointColumns {
        task: rows.iter().map(|row| row.task).collect(),
        address: rows.iter().map(|row| row.address.clone()).collect(),
        port_name: rows.iter().map(|row| row.name.clone()).collect(),
        port: rows.iter().map(|row| row.port).collect(),
    }
}

/// Puts rows into columns, for the stage of native tests.
pub(crate) fn of_refusals(rows: &[Refusal]) -> RefusalColumns {
    RefusalColumns {
        group: rows.iter().map(|row| row.group).collect(),
        subject: rows.iter().map(|row| row.subject).collect(),
        reason: rows.iter().map(|row| row.reason.clone()).collect(),
    }
}

/// Puts what refusals are about into columns, for the stage of native tests.
pub(crate) fn of_refusal_details(rows: &[Refusal]) -> RefusalDetailColumns {
    RefusalDetailColumns {
        operation: rows.iter().map(|row| row.wish as u32).collect(),
        code: rows.iter().map(|row| row.code as u32).collect(),
        slot: rows.iter().map(|row| row.slot).collect(),
    }
}

#[cfg(test)]
#[path = "columns_tests.rs"]
mod tests;
