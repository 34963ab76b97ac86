//! Finds the workload that makes a scheduler fail.
//!
//! *Flow:* a turn is a function of its request, so a failed one can be rerun on throw-away
//! instances with the specifications and messages of some workloads hidden. Bisection finds the
//! culprit among n workloads in at most 2 log n + 4 such probes, without help from the SDK.
//! *Guarantees:* probes change nothing. No workload is blamed if the scheduler also fails with all
//! of them hidden, or only on a call. *Caveats:* during a probation the new component is blamed
//! instead, and rolled back.

mod budgets;
mod retries;

use std::sync::Arc;

use kelson_model::feature::Feature;
use kelson_model::id::WorkloadId;
use kelson_scheduler_api::turn_size::TURN_BYTES;
use kelson_scheduler_api::{Op, SchedulerHost, TurnError, TurnOutcome, TurnRequest};
use kelson_state::command::IsolateWorkload;
use kelson_state::record::WorkloadFailure;

use self::budgets::{may_withhold_writes, with_ample_state};
use crate::round::{PlannedTurn, RoundMemory, changes_state, is_stalled};
use crate::view::{StateView, objects_of};

pub use self::budgets::Overuse;
pub use self::retries::{Retries, Retry, outdated};

type TurnResult = Result<TurnOutcome, TurnError>;

/// Why a turn needs a diagnosis.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Symptom {
    /// It aborted, or asked for more than a turn holds.
    Failure,
    /// It is one of many in a row that achieved nothing.
    Stall,
    /// It exhausts a shared budget. `None`: it may have withheld the writes that would.
    Budget(Option<Overuse>),
}

impl Symptom {
    /// The symptom of a turn, if it has one and its seat can isolate a workload.
    pub fn detect(turn: &PlannedTurn, result: &TurnResult, memory: &RoundMemory) -> Option<Self> {
        let (state, seat) = (&turn.view.state, &turn.request.seat);
        let symptom = match memory.has_stalled(seat) {
            true => Self::Stall,
            false => Self::Failure,
        };
        let probation = state.probations.get(&seat.framework);
        // Only aborted turns roll a component back.
        let is_rolled_back =
            result.is_err() && probation.is_some_and(|it| it.counts_failures_in(&seat.namespace));
        let can_isolate = state.has(Feature::WorkloadIsolation)
            && turn.view.hidden.len() < IsolateWorkload::MAX_PER_SEAT
            && !is_rolled_back;
        if !can_isolate {
            return None;
        }
        let outcome = result.as_ref().ok();
        if let Some(overuse) = outcome.and_then(|it| Overuse::detect(turn, it)) {
            return Some(Self::Budget(Some(overuse)));
        }
        if symptom.shows(&turn.request, result) {
            return Some(symptom);
        }
        may_withhold_writes(turn, outcome?).then_some(Self::Budget(None))
    }

    fn shows(self, request: &TurnRequest, result: &TurnResult) -> bool {
        match result {
            Ok(it) => it.is_full || self == Self::Stall && is_stalled(request, it),
            Err(_) => true,
        }
    }
}

/// Finds a workload that causes the symptom, and returns the command that isolates it. Blocks.
pub fn diagnose(
    host: &dyn SchedulerHost,
    turn: &PlannedTurn,
    symptom: Symptom,
) -> Option<IsolateWorkload> {
    let (state, request) = (&turn.view.state, &turn.request);
    if let Symptom::Budget(known) = symptom {
        let probed = || Overuse::detect(turn, &host.turn(&with_ample_state(request)).ok()?);
        let overuse = known.or_else(probed)?;
        return command(turn, overuse.workload, overuse.error(), true);
    }
    let workloads = objects_of(state, &request.seat).filter_map(|(_, it)| it.workload);
    let mut all: Vec<_> = workloads
        .filter(|it| !turn.view.hidden.contains(it))
        .collect();
    all.sort_unstable();
    let with_only = |shown: &[WorkloadId]| {
        let hidden = all.iter().filter(|it| shown.binary_search(it).is_err());
        probe(host, turn, hidden.copied())
    };
    let fails = |result: &TurnResult| symptom.shows(request, result);
    if all.is_empty() {
        return None;
    }
    let whole = with_only(&all);
    if !fails(&whole) || fails(&with_only(&[])) {
        return None;
    }
    let (mut suspects, mut result) = (all.as_slice(), whole.clone());
    while suspects.len() > 1 {
        let (left, right) = suspects.split_at(suspects.len() / 2);
        (suspects, result) = (left, with_only(left));
        if !fails(&result) {
            // If neither half fails alone, they exceed a limit together: follow the costlier.
            let fuel = |result: &TurnResult| result.as_ref().map_or(0, |it| it.fuel);
            let other = with_only(right);
            if fails(&other) || fuel(&other) >= fuel(&result) {
                (suspects, result) = (right, other);
            }
        }
    }
    let workload = *suspects.first()?;
    if !fails(&result) {
        if whole.is_ok() || fails(&probe(host, turn, [workload].into_iter())) {
            return None;
        }
        result = whole;
    }
    let error = error_of(request, &result, workload)?;
    // A scheduler may discard the backlog of a hidden workload. A retry would then succeed, and the
    // workload would complete without those messages.
    command(turn, workload, error, !result.is_ok_and(|it| !it.is_full))
}

fn command(
    turn: &PlannedTurn,
    workload: WorkloadId,
    error: String,
    is_retried: bool,
) -> Option<IsolateWorkload> {
    let (state, request) = (&turn.view.state, &turn.request);
    let failure = WorkloadFailure {
        generation: state.object_of(workload)?.generation,
        component: request.component.clone(),
        error,
        is_retried,
    };
    Some(IsolateWorkload {
        seat: request.seat.clone(),
        workload,
        failure: Some(failure),
    })
}

/// Reruns a turn without its calls, and with these workloads hidden.
fn probe(
    host: &dyn SchedulerHost,
    turn: &PlannedTurn,
    hidden: impl Iterator<Item = WorkloadId>,
) -> TurnResult {
    let mut view = StateView::clone(&turn.view);
    view.hidden.extend(hidden);
    let mut request = turn.request.clone();
    request.messages.retain(|message| {
        let task = view.state.tasks.get(message.task);
        task.is_none_or(|it| !view.hidden.contains(&it.workload()))
    });
    request.calls.clear();
    request.changed = view.visible_rows(std::mem::take(&mut request.changed));
    view.fill_state(&mut request);
    request.view = Arc::new(view);
    request.is_throw_away = true;
    host.turn(&request)
}

/// Describes how a probe of a workload failed. A full turn that makes progress is no failure.
fn error_of(request: &TurnRequest, result: &TurnResult, shown: WorkloadId) -> Option<String> {
    let outcome = match result {
        Ok(outcome) => outcome,
        Err(fault) => return Some(fault.to_string()),
    };
    // Hiding the other workloads is what changes their statuses.
    let is_noise = |op: &Op| matches!(op, Op::SetStatus { workload, .. } if *workload != shown);
    let is_blocked = outcome.is_full
        && outcome.operations.iter().all(|it| is_noise(&it.op))
        && outcome.demand_changes.is_empty()
        && !changes_state(request, outcome);
    (is_blocked || is_stalled(request, outcome)).then(|| {
        format!(
            "turns make no progress: one step exceeds the fuel of a turn, its size ({TURN_BYTES} \
             bytes), limits.stateWrites ({}) or limits.operations ({}); split large state into \
             smaller values",
            request.limits.state_writes, request.limits.operations
        )
    })
}
