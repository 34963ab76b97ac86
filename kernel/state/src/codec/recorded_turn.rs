//! The encoding of recorded turns. It is frozen: a change needs a new header in `recording.rs`, and
//! a decoder for the old one.

use std::sync::Arc;

use kelson_scheduler_api::{
    AgentRow, Availability, CallRow, Demand, Endpoint, Offer, SeatRows, TaskRow, TurnOutcome,
    WorkloadRow,
};

use super::recording::{RecordedDemand, RecordedTurn};
use crate::encoding::{CodecError, Columns, FieldCodec, Form, Reader, Writer};

/// The cluster version whose encodings recordings use. They do not store it, so it never rises.
const ENCODING_VERSION: u32 = 3;

/// Encodes a value on its own. On failure it returns an empty buffer, which never decodes.
pub(crate) fn encode_value(value: &impl Form) -> Vec<u8> {
    let mut to = Writer::new(ENCODING_VERSION);
    value.put(&mut to);
    to.finish().unwrap_or_default()
}

/// Decodes the output of `encode_value`.
pub(crate) fn decode_value<T: Form>(bytes: &[u8]) -> Result<T, CodecError> {
    let mut from = Reader::new(bytes, ENCODING_VERSION);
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
    failure,
});
form!(TurnOutcome {
    operations as Columns, writes as Columns, demand as Columns, demand_changes as Columns, wake_at,
    wake_at_wall, log as Omitted, fuel, is_full,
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
    is_stop_requested,
    is_stopped_manually,
    is_out_of_memory,
    is_agent_lost,
    is_port_taken,
    is_node_unfit,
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

impl Form for RecordedDemand {
    fn put(&self, to: &mut Writer) {
        Columns::put(&self.0, to);
    }
    fn take(from: &mut Reader<'_>) -> Result<Self, CodecError> {
        <Columns as FieldCodec<Arc<Vec<Demand>>>>::take(from).map(Self)
    }
}
