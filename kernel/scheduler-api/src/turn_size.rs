//! How much a turn may say: the bytes that its entry takes, counted from above as its wishes come.
//!
//! What a turn may say and what an entry of the log holds are one number. Whoever collects wishes
//! counts them here, so that a turn that is complete always fits its entry. In an entry most rows
//! take far less (`kernel/state/src/codec/turn.rs`): the prices are what they take where nothing is
//! alike, and are held against that form.

use crate::outcome::{Demand, Op, Operation, StateWrite};

/// Bytes that one turn may say.
pub const TURN_BYTES: u64 = 252 * 1024;
/// Bytes of an entry that are left for what is not said by the scheduler: seat, component, cursor,
/// principal.
pub const ENTRY_HEAD_BYTES: u64 = 4 * 1024;

/// What one row counts, beside its texts, keys and values.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Price {
    /// A task that is started.
    Launch,
    /// A task that is ended.
    Kill,
    /// A task that is dropped.
    Forget,
    /// How a workload does.
    SetStatus,
    /// A generation that is good.
    SetGoodGeneration,
    /// A generation that is given up.
    Quarantine,
    /// An event for people.
    Note,
    /// A row of demand.
    Demand,
    /// A write of the seat's own pairs.
    Write,
}

impl Price {
    /// All prices, in the order in which the treaty tells them.
    pub const ALL: [Price; 9] = [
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

    /// Bytes of one row: every number at its longest, the lengths of its texts, and a run of its
    /// own.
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

/// What a variable of a launch counts, beside the launch; without a value, how much it takes of a
/// resource.
pub fn variable_bytes(name: &str, value: &str) -> u64 {
    u64::from(Price::Write.bytes())
        .saturating_add(length(name))
        .saturating_add(length(value))
}

/// What is said before a launch counts; nothing of any other operation.
fn bytes_before(operation: &Operation) -> u64 {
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

/// What an operation counts; of a launch, without what is said before it.
pub fn operation_bytes(operation: &Operation) -> u64 {
    let (price, texts) = match &operation.op {
        Op::Launch { .. } => (Price::Launch, 0),
        Op::Kill { .. } => (Price::Kill, 0),
        Op::Forget { .. } => (Price::Forget, 0),
        Op::SetStatus {
            reason, message, ..
        } => (
            Price::SetStatus,
            length(reason).saturating_add(length(message)),
        ),
        Op::SetGoodGeneration { .. } => (Price::SetGoodGeneration, 0),
        Op::Quarantine { reason, .. } => (Price::Quarantine, length(reason)),
        Op::Note { text, .. } => (Price::Note, length(text)),
        // Neither takes more than a note.
        Op::Reply { answer, .. } => (Price::Note, length(&answer.text)),
        Op::Send { body, .. } => (Price::Note, length(body)),
    };
    u64::from(price.bytes()).saturating_add(texts)
}

/// What these rows of demand count: one of tasks that start together as much as a write beside it.
pub fn demand_bytes(rows: &[Demand]) -> u64 {
    let bytes = |row: &Demand| {
        let together = row.together.map_or(0, |_| Price::Write.bytes());
        u64::from(Price::Demand.bytes() + together)
    };
    rows.iter().map(bytes).sum()
}

/// What a write of this key and value counts.
pub fn write_bytes(key: &str, value: Option<&[u8]>) -> u64 {
    let value = value.map_or(0, |value| u64::try_from(value.len()).unwrap_or(u64::MAX));
    u64::from(Price::Write.bytes())
        .saturating_add(length(key))
        .saturating_add(value)
}

/// What a whole outcome counts.
pub fn outcome_bytes(
    operations: &[Operation],
    writes: &[StateWrite],
    demand: Option<&[Demand]>,
    demand_changes: &[Demand],
) -> u64 {
    let said = operations
        .iter()
        .map(|operation| operation_bytes(operation).saturating_add(bytes_before(operation)))
        .sum::<u64>();
    let written = writes
        .iter()
        .map(|write| write_bytes(&write.key, write.value.as_deref()))
        .sum::<u64>();
    said.saturating_add(written)
        .saturating_add(demand.map_or(0, demand_bytes))
        .saturating_add(demand_bytes(demand_changes))
}
