//! Recorded turns. They are no part of a state, and their form may change with each version.

use std::sync::Arc;

use kelson_scheduler_api::{
    AgentRow, Availability, CallRow, Demand, Endpoint, Offer, SeatRows, TaskRow, TurnOutcome,
    WorkloadRow,
};

use super::error::FormError;
use super::reader::Reader;
use super::recording::{Held, RecordedTurn};
use super::schema::{Columns, Form, Way};
use super::writer::Writer;
use crate::version::CLUSTER_VERSION;

/// A value as a piece of its own; no bytes, which nobody reads as one, where it has no form.
pub(crate) fn bytes_of(value: &impl Form) -> Vec<u8> {
    let mut to = Writer::new(CLUSTER_VERSION);
    value.put(&mut to);
    to.finish().unwrap_or_default()
}

/// Reads such a piece.
pub(crate) fn value_of<T: Form>(bytes: &[u8]) -> Result<T, FormError> {
    let mut from = Reader::new(bytes, CLUSTER_VERSION);
    let value = T::take(&mut from)?;
    from.end().map(|()| value)
}

form!(RecordedTurn {
    seat,
    component,
    limits,
    config,
    turn_no,
    now,
    wall,
    seed,
    changed,
    offers,
    refusals,
    calls,
    messages,
    is_first,
    pairs,
    answers,
    is_restored,
    outcome,
    fault,
});
form!(TurnOutcome {
    operations as Columns, writes as Columns, demand as Columns, demand_changes as Columns, wake_at,
    wake_at_wall, log as Nothing, fuel, is_full,
});
form!(SeatRows {
    workloads,
    tasks,
    agents
});
form!(WorkloadRow {
    id,
    generation,
    good_generation,
    quarantined_generation,
    template_id,
    good_template_id,
    generation_since,
    kind,
    is_gone,
});
form!(TaskRow {
    id,
    workload,
    generation,
    template,
    template_id,
    slot,
    agent,
    state,
    health,
    is_ready,
    is_stop_asked,
    is_ended_by_hand,
    is_out_of_memory,
    is_agent_lost,
    is_port_taken,
    is_machine_unfit,
    is_gone,
    state_since,
    healthy_since,
    deadline,
    exit_code,
    attempts,
});
form!(AgentRow { id, state, since, deadline, total, free, attributes as Name });
form!(Offer {
    key,
    workload,
    generation,
    template,
    agent,
    count
});
form!(CallRow { id, since, verb as Name, caller as Name, arguments });
form!(Endpoint { address as Name, ports as Name });
numbers!(Availability, "availability" { 0 = Ready, 1 = Draining, 2 = Unreachable, 3 = Gone });

impl Form for Held {
    fn put(&self, to: &mut Writer) {
        Columns::put(&self.0, to);
    }
    fn take(from: &mut Reader<'_>) -> Result<Self, FormError> {
        <Columns as Way<Arc<Vec<Demand>>>>::take(from).map(Self)
    }
}
