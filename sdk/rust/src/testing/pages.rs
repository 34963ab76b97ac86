//! From rows to columns, as the kernel shows them.

use std::collections::BTreeMap;

use crate::columns::{
    AGENT_LOST, AgentColumns, BY_HAND, CallColumns, DeviceColumns, EndpointColumns, GONE,
    MACHINE_UNFIT, MessageColumns, OUT_OF_MEMORY, OfferColumns, OfferDemandColumns, PORT_TAKEN,
    READY, RefusalColumns, RefusalDetailColumns, ResourceColumns, STOP_ASKED, TASK_GONE,
    TaskColumns, WorkloadColumns,
};
use crate::rows::{
    Agent, AgentState, Call, Check, Endpoint, Message, Offer, Refusal, Task, TaskState, Workload,
};

pub(crate) fn of_messages(rows: &[Message]) -> MessageColumns {
    MessageColumns {
        task: rows.iter().map(|row| row.task).collect(),
        message: rows.iter().map(|row| row.number).collect(),
        body: rows.iter().map(|row| row.body.to_string()).collect(),
    }
}

/// The devices of these agents, and their ids.
pub(crate) fn of_devices(
    gpus: &BTreeMap<u32, Vec<u64>>,
    agents: &[u32],
    name: &str,
) -> (DeviceColumns, Vec<String>) {
    let (mut agent, mut free, mut ids) = (Vec::new(), Vec::new(), Vec::new());
    for asked in agents.iter().filter(|_| name == "gpus") {
        for (place, left) in gpus.get(asked).into_iter().flatten().enumerate() {
            agent.push(*asked);
            free.push(*left);
            ids.push(place.to_string());
        }
    }
    (DeviceColumns { agent, free }, ids)
}

pub(crate) fn of_calls(rows: &[Call]) -> CallColumns {
    CallColumns {
        call: rows.iter().map(|row| row.id).collect(),
        call_since: rows.iter().map(|row| row.since).collect(),
        verb: rows.iter().map(|row| row.verb.clone()).collect(),
        caller: rows.iter().map(|row| row.caller.clone()).collect(),
    }
}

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

/// The flag says whether the kernel has forgotten the task.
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

pub(crate) fn of_resource(rows: &[Agent], name: &str) -> ResourceColumns {
    let supply = |row: &Agent| row.others.get(name).copied().unwrap_or_default();
    ResourceColumns {
        total: rows.iter().map(|row| supply(row).total).collect(),
        free: rows.iter().map(|row| supply(row).free).collect(),
    }
}

pub(crate) fn of_offers(rows: &[Offer]) -> OfferColumns {
    OfferColumns {
        offer: rows.iter().map(|row| row.id).collect(),
        key: rows.iter().map(|row| row.key).collect(),
        agent: rows.iter().map(|row| row.agent).collect(),
        count: rows.iter().map(|row| row.count).collect(),
    }
}

pub(crate) fn of_offer_demands(rows: &[Offer]) -> OfferDemandColumns {
    OfferDemandColumns {
        workload: rows.iter().map(|row| row.workload).collect(),
        generation: rows.iter().map(|row| row.generation).collect(),
        template: rows.iter().map(|row| row.template).collect(),
    }
}

pub(crate) fn of_endpoints(rows: &[&Endpoint]) -> EndpointColumns {
    EndpointColumns {
        task: rows.iter().map(|row| row.task).collect(),
        address: rows.iter().map(|row| row.address.clone()).collect(),
        port_name: rows.iter().map(|row| row.name.clone()).collect(),
        port: rows.iter().map(|row| row.port).collect(),
    }
}

pub(crate) fn of_refusals(rows: &[Refusal]) -> RefusalColumns {
    RefusalColumns {
        group: rows.iter().map(|row| row.group).collect(),
        subject: rows.iter().map(|row| row.subject).collect(),
        reason: rows.iter().map(|row| row.reason.clone()).collect(),
    }
}

pub(crate) fn of_refusal_details(rows: &[Refusal]) -> RefusalDetailColumns {
    RefusalDetailColumns {
        operation: rows.iter().map(|row| row.wish as u32).collect(),
        code: rows.iter().map(|row| row.code as u32).collect(),
        slot: rows.iter().map(|row| row.slot).collect(),
    }
}
