//! Converts pages of columns into rows.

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

pub(crate) const GONE: u32 = 1;
pub(crate) const READY: u32 = 1;
pub(crate) const STOP_ASKED: u32 = 2;
pub(crate) const BY_HAND: u32 = 4;
pub(crate) const OUT_OF_MEMORY: u32 = 8;
pub(crate) const TASK_GONE: u32 = 16;
pub(crate) const AGENT_LOST: u32 = 32;
pub(crate) const PORT_TAKEN: u32 = 64;
pub(crate) const MACHINE_UNFIT: u32 = 128;

/// Reads one cell, or reports the column that is too short.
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

/// Maps a number to a variant; `None` if it is newer than this SDK.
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

/// Reads a task with its deadline, and whether the kernel has forgotten it.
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

/// Reads an agent, with its supply of these resources.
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

/// Reads an offer, with the demand that it answers.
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

/// Reads a refusal, with its details.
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

/// Reads the pending calls, whose arguments are JSON strings.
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

/// Reads the messages from tasks.
pub(crate) fn messages(rows: MessageColumns) -> impl Iterator<Item = Message> {
    let names = rows.task.into_iter().zip(rows.message);
    let message = |((task, number), body): ((u64, u64), String)| Message {
        task,
        number,
        body: serde_json::from_str(&body).unwrap_or_default(),
    };
    names.zip(rows.body).map(message)
}

#[cfg(test)]
#[path = "columns_tests.rs"]
mod tests;
