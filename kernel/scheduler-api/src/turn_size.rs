//! Computes an upper bound on the size of a turn's log entry as its operations arrive.
//!
//! The output limit of a turn is the size limit of an entry. The host counts each operation here,
//! so a completed turn always fits. Most rows encode far smaller
//! (`kernel/state/src/codec/turn.rs`): these costs assume that nothing compresses, and are tested
//! against that encoding.

use crate::outcome::{Demand, Op, Operation, StateWrite};

/// Maximum size of a turn's output.
pub const TURN_BYTES: u64 = 252 * 1024;
/// The bytes of an entry reserved for the kernel's fields: seat, component, cursor and principal.
pub const ENTRY_HEAD_BYTES: u64 = 4 * 1024;

/// The fixed cost of one row, excluding its strings, keys and values.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum RowCost {
    /// Launching a task.
    Launch,
    /// Stopping a task.
    Kill,
    /// Forgetting a task.
    Forget,
    /// Setting a workload's status.
    SetStatus,
    /// Declaring a generation good.
    SetGoodGeneration,
    /// Quarantining a generation.
    Quarantine,
    /// Emitting an event.
    Note,
    /// A row of demand.
    Demand,
    /// A write of the seat's own pairs.
    Write,
}

impl RowCost {
    /// All costs, in the order of the scheduler API.
    pub const ALL: [RowCost; 9] = [
        Self::Launch,
        Self::Kill,
        Self::Forget,
        Self::SetStatus,
        Self::SetGoodGeneration,
        Self::Quarantine,
        Self::Note,
        Self::Demand,
        Self::Write,
    ];

    /// The worst-case size of one row: maximal integers, string lengths and its own run header.
    pub fn bytes(self) -> u32 {
        match self {
            Self::Demand => 56,
            Self::Launch => 48,
            Self::Kill | Self::Forget => 20,
            Self::SetStatus => 36,
            Self::SetGoodGeneration | Self::Quarantine => 32,
            Self::Note => 24,
            Self::Write => 16,
        }
    }
}

fn length(text: &str) -> u64 {
    u64::try_from(text.len()).unwrap_or(u64::MAX)
}

/// The cost of a launch's variable or, with an empty value, of a resource override.
pub fn variable_bytes(name: &str, value: &str) -> u64 {
    u64::from(RowCost::Write.bytes())
        .saturating_add(length(name))
        .saturating_add(length(value))
}

/// The cost of a launch's variables and resource overrides; 0 for other operations.
fn override_bytes(operation: &Operation) -> u64 {
    let Op::Launch {
        environment,
        resources,
        ..
    } = &operation.op
    else {
        return 0;
    };
    let variables = environment.iter();
    let variables = variables.map(|(name, value)| variable_bytes(name, value));
    let sizes = resources.keys().map(|name| variable_bytes(name, ""));
    variables.chain(sizes).sum()
}

/// The cost of an operation, excluding a launch's overrides.
pub fn operation_bytes(operation: &Operation) -> u64 {
    let (cost, string_bytes) = match &operation.op {
        Op::Launch { .. } => (RowCost::Launch, 0),
        Op::Kill { .. } => (RowCost::Kill, 0),
        Op::Forget { .. } => (RowCost::Forget, 0),
        Op::SetStatus {
            reason, message, ..
        } => (
            RowCost::SetStatus,
            length(reason).saturating_add(length(message)),
        ),
        Op::SetGoodGeneration { .. } => (RowCost::SetGoodGeneration, 0),
        Op::Quarantine { reason, .. } => (RowCost::Quarantine, length(reason)),
        Op::Note { text, .. } => (RowCost::Note, length(text)),
        // Neither takes more than a note.
        Op::Reply { answer, .. } => (RowCost::Note, length(&answer.text)),
        Op::Send { body, .. } => (RowCost::Note, length(body)),
    };
    u64::from(cost.bytes()).saturating_add(string_bytes)
}

/// The cost of demand rows. A gang row additionally costs as much as a write.
pub fn demand_bytes(rows: &[Demand]) -> u64 {
    let bytes = |row: &Demand| {
        let together = row.together.map_or(0, |_| RowCost::Write.bytes());
        u64::from(RowCost::Demand.bytes() + together)
    };
    rows.iter().map(bytes).sum()
}

/// The cost of writing this key and value.
pub fn write_bytes(key: &str, value: Option<&[u8]>) -> u64 {
    let value = value.map_or(0, |value| u64::try_from(value.len()).unwrap_or(u64::MAX));
    u64::from(RowCost::Write.bytes())
        .saturating_add(length(key))
        .saturating_add(value)
}

/// The cost of a whole outcome.
pub fn outcome_bytes(
    operations: &[Operation],
    writes: &[StateWrite],
    demand: Option<&[Demand]>,
    demand_changes: &[Demand],
) -> u64 {
    let operation_total = operations
        .iter()
        .map(|operation| operation_bytes(operation).saturating_add(override_bytes(operation)))
        .sum::<u64>();
    let written = writes
        .iter()
        .map(|write| write_bytes(&write.key, write.value.as_deref()))
        .sum::<u64>();
    operation_total
        .saturating_add(written)
        .saturating_add(demand.map_or(0, demand_bytes))
        .saturating_add(demand_bytes(demand_changes))
}
