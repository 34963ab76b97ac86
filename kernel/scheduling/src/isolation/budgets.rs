//! Finds the largest consumer of a shared budget that a turn would exhaust.
//!
//! This runs before the turn commits. A rejected write would lose the messages that led to it.

use std::collections::{BTreeMap, BTreeSet};

use kelson_model::id::{TaskId, WorkloadId};
use kelson_model::quantity::Bytes;
use kelson_scheduler_api::{MAX_MESSAGES, MAX_WAITING_BYTES, Op, TurnOutcome, TurnRequest};
use kelson_state::record::{Seat, TaskMailbox};
use kelson_state::{BudgetUsage, State};

use crate::round::PlannedTurn;

/// The largest consumer of an exhausted budget.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Overuse {
    pub(super) workload: WorkloadId,
    kind: Budget,
    bytes: u64,
    budget: u64,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Budget {
    State,
    Messages,
}

impl Overuse {
    /// The workload to isolate so that the rest of an outcome fits.
    pub(super) fn detect(turn: &PlannedTurn, outcome: &TurnOutcome) -> Option<Self> {
        let state = &turn.view.state;
        let seat = state.seats.get(&turn.request.seat)?;
        state_overuse(state, seat, outcome, false).or_else(|| message_overuse(state, seat, outcome))
    }

    /// Why a workload must stay isolated. `seat` and `outcome` are as after its release.
    pub(super) fn after_release(
        state: &State,
        seat: &Seat,
        outcome: &TurnOutcome,
        workload: WorkloadId,
    ) -> Option<Self> {
        let messages = state.message_usage(seat);
        // The margin prevents a release that the next message would undo.
        let is_congested = messages.owners.values().sum::<u64>() > messages.budget / 2;
        let found = [
            state_overuse(state, seat, outcome, true),
            largest(&messages, Budget::Messages).filter(|_| is_congested),
        ];
        let mut found = found.into_iter().flatten();
        found.find(|it| it.workload == workload)
    }

    pub(super) fn error(self) -> String {
        let (bytes, budget) = (self.bytes, Bytes(self.budget));
        match self.kind {
            Budget::State => format!(
                "limits.state ({budget}) is exhausted, and this workload is the largest consumer \
                 with {bytes} bytes; raise the Framework's spec.limits.state or remove the workload"
            ),
            Budget::Messages => format!(
                "the budget for messages to tasks ({budget}) is exhausted, and this workload is \
                 the largest consumer with {bytes} bytes; its tasks must read their messages"
            ),
        }
    }
}

/// Whether a turn gave up on a workload near `limits.state`. Some SDKs do so instead of writing.
pub(super) fn may_withhold_writes(turn: &PlannedTurn, outcome: &TurnOutcome) -> bool {
    let (view, limits) = (&turn.view, &turn.request.limits);
    let seat = view.state.seats.get(&view.seat);
    let stored = seat.map_or(0, |it| it.pairs_size);
    stored.saturating_add(limits.state_writes.0) >= limits.state.0
        && outcome.operations.iter().any(|it| {
            matches!(&it.op, Op::SetStatus { workload, reason, .. }
                if reason == "NotScheduled" && !view.hidden.contains(workload))
        })
}

/// A throw-away copy of a turn in which no SDK withholds a write.
pub(super) fn with_ample_state(request: &TurnRequest) -> TurnRequest {
    let mut request = request.clone();
    let pairs = request.pairs.iter();
    let stored: u64 = pairs.map(|(key, value)| Seat::pair_bytes(key, value)).sum();
    let ample = stored.saturating_add(request.limits.state_writes.0.saturating_mul(2));
    request.limits.state.0 = request.limits.state.0.max(ample);
    request.is_throw_away = true;
    request
}

/// No workload is blamed if more bytes belong to the scheduler itself.
fn largest(usage: &BudgetUsage, kind: Budget) -> Option<Overuse> {
    let (owner, bytes) = usage.owners.iter().max_by_key(|(_, bytes)| **bytes)?;
    Some(Overuse {
        workload: owner.filter(|_| usage.can_exempt_more())?,
        kind,
        bytes: *bytes,
        budget: usage.budget,
    })
}

/// Replays the writes in commit order. A release also fails if the state merely stays too large.
fn state_overuse(
    state: &State,
    seat: &Seat,
    outcome: &TurnOutcome,
    is_release: bool,
) -> Option<Overuse> {
    let writes = outcome.writes.iter();
    let written = writes.filter_map(|it| Some(Seat::pair_bytes(&it.key, it.value.as_ref()?)));
    let written: u64 = written.sum();
    let budget = state.frameworks.get(&seat.id.framework)?.limits.state.0;
    if seat.pairs_size + written < budget || written == 0 && !is_release {
        return None;
    }
    let mut usage = state.state_usage(seat);
    let mut writes = Vec::from_iter(&outcome.writes);
    writes.sort_by_key(|it| it.group);
    let mut sizes: BTreeMap<&str, u64> = BTreeMap::new();
    let (mut total, mut is_exhausted) = (seat.pairs_size, false);
    for write in writes {
        let size = |value: Option<&[u8]>| value.map_or(0, |it| Seat::pair_bytes(&write.key, it));
        let after = size(write.value.as_deref());
        let stored = size(seat.pairs.get(&write.key).map(|it| &**it));
        let before = sizes.insert(&write.key, after).unwrap_or(stored);
        total = (total + after).saturating_sub(before);
        // The SDKs treat any write with no bytes left as a failure.
        is_exhausted |= after > 0 && after >= before && total >= usage.limit();
        let owner = Seat::key_owner(&write.key).filter(|it| !state.is_budget_exempt(seat, *it));
        let bytes = usage.owners.entry(owner).or_default();
        *bytes = (*bytes + after).saturating_sub(before);
    }
    is_exhausted |= is_release && total >= usage.limit();
    largest(&usage, Budget::State).filter(|_| is_exhausted)
}

/// Rejecting only the largest consumer's own messages is ordinary backpressure.
fn message_overuse(state: &State, seat: &Seat, outcome: &TurnOutcome) -> Option<Overuse> {
    let sends = outcome.operations.iter().filter_map(|it| match &it.op {
        Op::Send { task, body } => Some((it.group, *task, TaskMailbox::message_bytes(body))),
        _ => None,
    });
    let mut sends: Vec<_> = sends.collect();
    let sent: u64 = sends.iter().map(|(.., bytes)| bytes).sum();
    if sent == 0 || seat.waiting_size + sent <= MAX_WAITING_BYTES {
        return None;
    }
    sends.sort_by_key(|(group, ..)| *group);
    let mut usage = state.message_usage(seat);
    let mut counts: BTreeMap<TaskId, usize> = BTreeMap::new();
    let (mut total, mut rejected) = (seat.waiting_size, BTreeSet::new());
    for (_, id, bytes) in sends {
        let task = state.tasks.get(id);
        let task = task.filter(|it| *it.seat() == seat.id && !it.state().is_terminal());
        let waiting = seat.mailboxes.get(&id).map_or(0, |it| it.waiting.len());
        let count = counts.entry(id).or_insert(waiting);
        let Some(task) = task.filter(|_| *count < MAX_MESSAGES) else {
            continue;
        };
        if total + bytes > usage.limit() {
            rejected.insert(task.workload());
            continue;
        }
        *count += 1;
        total += bytes;
        let owner = Some(task.workload()).filter(|it| !state.is_budget_exempt(seat, *it));
        *usage.owners.entry(owner).or_default() += bytes;
    }
    largest(&usage, Budget::Messages).filter(|it| rejected.iter().any(|id| *id != it.workload))
}
