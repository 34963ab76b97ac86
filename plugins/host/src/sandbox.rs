//! The host-side state of one instance: its input tables, its outcome and its resource accounting.

use std::collections::BTreeSet;

use kelson_model::framework::Limits;
use kelson_scheduler_api::turn_size::TURN_BYTES;

use crate::call_error::ApiViolation;
use crate::clock::Clock;
use crate::cpu_limit::CpuLimit;
use crate::log::Log;
use crate::memory::MemoryLimit;
use crate::meter::Meter;
use crate::outcome::Outcome;
use crate::question::Question;
use crate::slot_rows::SlotRows;
use crate::state::State;
use crate::tables::{Tables, UnknownValues};
use crate::workload_demand::WorkloadDemand;

/// Which export is being called.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Call {
    /// Code of the component that runs before any export.
    Start,
    /// `ask`.
    Ask(Question),
    /// `restore`.
    Restore,
    /// `turn`.
    Turn,
}

impl Call {
    /// The name for error messages. For `ask`, it is that of the question.
    pub(crate) fn name(self) -> &'static str {
        match self {
            Self::Start => "start",
            Self::Ask(question) => question.name(),
            Self::Restore => "restore",
            Self::Turn => "turn",
        }
    }
}

/// The size of a turn's output. Once a limit is reached the turn is full: further output is
/// dropped, and the earlier output still counts.
#[derive(Debug, Default)]
pub(crate) struct OutputSize {
    bytes: u64,
    /// The groups with recorded output.
    groups: BTreeSet<u32>,
    /// Those that also have dropped output. They are discarded entirely.
    truncated: BTreeSet<u32>,
    /// A description of the limit that was reached.
    full: Option<String>,
}

impl OutputSize {
    /// The remaining bytes of output.
    pub(crate) fn remaining(&self) -> u64 {
        match self.full {
            Some(_) => 0,
            None => TURN_BYTES.saturating_sub(self.bytes),
        }
    }

    /// Why the turn is full, if it is.
    pub(crate) fn full(&self) -> Option<&str> {
        self.full.as_deref()
    }

    /// Counts the bytes if they fit, and returns whether they do.
    pub(crate) fn try_add(&mut self, group: u32, bytes: u64) -> bool {
        let output_size = self.bytes.saturating_add(bytes);
        if self.full.is_none() && output_size <= TURN_BYTES {
            self.bytes = output_size;
            self.groups.insert(group);
            return true;
        }
        let before = self.bytes;
        self.mark_full(group, || {
            format!(
                "the outcome exceeds {TURN_BYTES} bytes, the limit per turn: {before} are used \
                 and this call adds {bytes}; defer the rest to the next turn (see \
                 outcome.bytes-left)"
            )
        });
        false
    }

    /// Marks the turn as full because of `limit`, and the group as truncated.
    pub(crate) fn mark_full(&mut self, group: u32, limit: impl FnOnce() -> String) {
        self.full.get_or_insert_with(limit);
        if group != 0 && self.groups.contains(&group) {
            self.truncated.insert(group);
        }
    }

    /// Whether a group is discarded because only part of it was recorded.
    pub(crate) fn is_truncated(&self, group: u32) -> bool {
        self.truncated.contains(&group)
    }
}

/// The data of one store.
pub(crate) struct Sandbox {
    pub(crate) call: Call,
    /// The limits that a Framework can set.
    pub(crate) limits: Limits,
    pub(crate) tables: Tables,
    /// All rows delivered so far, if the guest can call `tables.slot-plan`.
    pub(crate) slot_rows: Option<SlotRows>,
    /// The demand that `outcome.sync-demand` maintains.
    pub(crate) demand: WorkloadDemand,
    pub(crate) unknown: UnknownValues,
    pub(crate) outcome: Outcome,
    pub(crate) state: State,
    pub(crate) clock: Clock,
    pub(crate) output_size: OutputSize,
    pub(crate) log: Log,
    pub(crate) memory: MemoryLimit,
    pub(crate) meter: Meter,
    pub(crate) cpu: CpuLimit,
}

impl Sandbox {
    /// Replaces the inputs of the last call.
    pub(crate) fn set_tables(&mut self, tables: Tables) {
        let finished = std::mem::replace(&mut self.tables, tables);
        if let Some(slot_rows) = &mut self.slot_rows {
            slot_rows.finish_call(finished.rows);
        }
    }

    /// Makes the data of an instance that has not been called yet: everything is empty.
    pub(crate) fn new(limits: &Limits) -> Self {
        Self {
            call: Call::Start,
            limits: limits.clone(),
            tables: Tables::default(),
            slot_rows: None,
            demand: WorkloadDemand::default(),
            unknown: UnknownValues(false),
            outcome: Outcome::default(),
            state: State::default(),
            clock: Clock::default(),
            output_size: OutputSize::default(),
            log: Log::default(),
            memory: MemoryLimit::new(limits.memory.0),
            meter: Meter::default(),
            cpu: CpuLimit::default(),
        }
    }

    /// Checks that a turn is running, since only a turn may produce output.
    pub(crate) fn require_turn(&self, function: &'static str) -> Result<(), ApiViolation> {
        match self.call {
            Call::Turn => Ok(()),
            Call::Start | Call::Ask(_) | Call::Restore => Err(ApiViolation::Misplaced { function }),
        }
    }
}
