//! A scheduler instance: prepares the inputs of each call and collects its results.

use std::sync::Arc;
use std::time::Duration;

use kelson_model::framework::{Limits, LogLevel};
use kelson_model::id::Digest;
use kelson_model::time::ClusterTime;
use kelson_scheduler_api::{Op, SeatRows, TurnError, TurnOutcome, TurnRequest};
use wasmtime::Engine;

use crate::clock::Clock;
use crate::component::Code;
use crate::guest::{Export, Guest};
use crate::limits;
use crate::outcome::Outcome;
use crate::question::{Question, UNKNOWN, query_arguments};
use crate::sandbox::{Call, OutputSize, Sandbox};
use crate::slot_rows::SlotRows;
use crate::state::State;
use crate::tables::{Tables, UnknownValues};
use crate::text;

/// The resource budget of one call.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Budget {
    /// Base fuel, before the per-row allowance.
    pub(crate) fuel: u64,
    /// CPU time.
    pub(crate) cpu: Duration,
}

impl Budget {
    fn with_rows(self, rows: usize) -> Self {
        let rows = u64::try_from(rows).unwrap_or(u64::MAX);
        Self {
            fuel: self
                .fuel
                .saturating_add(rows.saturating_mul(limits::FUEL_PER_ROW)),
            cpu: self.cpu.saturating_add(
                limits::CPU_TIME_PER_ROW.saturating_mul(u32::try_from(rows).unwrap_or(u32::MAX)),
            ),
        }
    }
}

/// A scheduler instance. It must not be called again after a failure.
pub(crate) struct Instance {
    guest: Guest,
    limits: Limits,
    /// The rows that it was restored from. They count towards the budget of its first turn.
    restored_rows: usize,
    /// Whether its last turn was truncated, which leaves its state inconsistent with the kernel's.
    pub(crate) is_full: bool,
}

impl Instance {
    /// Creates a fresh instance.
    pub(crate) fn start(
        engine: &Engine,
        code: &Code,
        limits: &Limits,
        budget: Budget,
    ) -> Result<Self, TurnError> {
        let mut sandbox = Sandbox::new(limits);
        sandbox.slot_rows = code.plans_slots().then(SlotRows::default);
        Ok(Self {
            guest: Guest::start(engine, code, sandbox, budget)?,
            limits: limits.clone(),
            restored_rows: 0,
            is_full: false,
        })
    }

    /// Sets whether it receives enum values and flags that the scheduler API does not list.
    pub(crate) fn show_unknown(&mut self, shows: bool) {
        self.guest.sandbox().unknown = UnknownValues(shows);
    }

    /// How many bytes of memory it holds.
    pub(crate) fn memory(&mut self) -> usize {
        self.guest.sandbox().memory.used()
    }

    /// Asks a question about the framework.
    fn ask(
        &mut self,
        question: Question,
        arguments: &str,
        budget: Budget,
    ) -> Result<String, TurnError> {
        let call = Call::Ask(question);
        let (answer, _) = self.guest.call(Export::Ask(question, arguments), budget)?;
        let answer = answer.map_err(|message| failed(call, &message))?;
        let (bytes, max) = (answer.len(), limits::ANSWER_BYTES);
        if bytes > max {
            let reason = format!("has {bytes} bytes, more than {max}");
            return Err(unreadable(question, &reason));
        }
        Ok(answer)
    }

    /// Requests the framework's description.
    pub(crate) fn describe(&mut self, budget: Budget) -> Result<String, TurnError> {
        self.ask(Question::Describe, "{}", budget)
    }

    /// Asks about one specification and parses the answer. Returns `None` if the scheduler does not
    /// support the question.
    pub(crate) fn ask_optional<T>(
        &mut self,
        question: Question,
        arguments: &str,
        read: fn(&str) -> Result<T, String>,
        budget: Budget,
    ) -> Result<Option<T>, TurnError> {
        let answer = self.ask(question, arguments, budget);
        // Discard these logs, so that they are not attributed to a failure on the next
        // specification.
        self.take_logs();
        match answer {
            Ok(answer) => (read(&answer).map(Some))
                .map_err(|reason| unreadable(question, &format!("cannot be read: {reason}"))),
            Err(TurnError::Failed { message, .. }) if message == UNKNOWN => Ok(None),
            Err(failure) => Err(failure),
        }
    }

    /// Fills its cache from all rows as of the request.
    pub(crate) fn restore(
        &mut self,
        request: &TurnRequest,
        budget: Budget,
    ) -> Result<(), TurnError> {
        self.prepare_inputs(request, request.view.all_rows());
        let rows = self.guest.sandbox().tables.row_count();
        let (answer, fuel) = self.guest.call(Export::Restore, budget.with_rows(rows))?;
        self.clear();
        self.restored_rows = rows;
        tracing::debug!(seat = %request.seat, rows, fuel, "restored a scheduler's instance");
        answer
            .map(drop)
            .map_err(|message| failed(Call::Restore, &message))
    }

    /// Runs one turn.
    pub(crate) fn turn(
        &mut self,
        request: &TurnRequest,
        budget: Budget,
    ) -> Result<TurnOutcome, TurnError> {
        self.prepare_inputs(request, request.changed.clone());
        let sandbox = self.guest.sandbox();
        sandbox.tables.offers = request.offers.clone();
        sandbox.tables.refusals = request.refusals.clone();
        sandbox.tables.calls = request.calls.clone();
        sandbox.tables.messages = request.messages.clone();
        sandbox.outcome = Outcome::new(&request.offers, request.limits.operations);
        sandbox.output_size = OutputSize::default();
        let rows = sandbox.tables.row_count() + std::mem::take(&mut self.restored_rows);
        let export = Export::Turn(request.now.0, request.seed, request.turn_no);
        let (answer, fuel) = self.guest.call(export, budget.with_rows(rows))?;
        answer.map_err(|message| failed(Call::Turn, &message))?;
        let sandbox = self.guest.sandbox();
        let outcome = std::mem::take(&mut sandbox.outcome);
        let state = std::mem::take(&mut sandbox.state);
        let size = std::mem::take(&mut sandbox.output_size);
        let mut outcome = TurnOutcome {
            operations: outcome.operations,
            writes: state.into_writes(),
            demand: outcome.demand,
            demand_changes: outcome.demand_changes,
            wake_at: outcome.wake_at,
            wake_at_wall: outcome.wake_at_wall,
            log: Vec::new(),
            fuel,
            is_full: size.full().is_some(),
        };
        self.is_full = outcome.is_full;
        if let Some(limit) = size.full() {
            truncate_outcome(&mut outcome, &size, limit, request.now)?;
        }
        let log = self.guest.sandbox().log.take();
        outcome.log.splice(0..0, log);
        self.clear();
        Ok(outcome)
    }

    /// Takes the log lines of an aborted call.
    pub(crate) fn take_logs(&mut self) -> Vec<(LogLevel, String)> {
        self.guest.sandbox().log.take()
    }

    /// Runs a read-only query, which sees all rows.
    pub(crate) fn query(
        &mut self,
        request: &TurnRequest,
        command: &str,
        arguments: &str,
        budget: Budget,
    ) -> Result<String, TurnError> {
        self.prepare_inputs(request, request.view.all_rows());
        let budget = budget.with_rows(self.guest.sandbox().tables.row_count());
        let answer = self.ask(
            Question::Query,
            &query_arguments(command, arguments),
            budget,
        )?;
        serde_json::from_str::<serde::de::IgnoredAny>(&answer)
            .map_err(|error| unreadable(Question::Query, &format!("is not JSON: {error}")))?;
        Ok(answer)
    }

    fn prepare_inputs(&mut self, request: &TurnRequest, rows: SeatRows) {
        let sandbox = self.guest.sandbox();
        sandbox.memory.set_view(Some(Arc::clone(&request.view)));
        sandbox.set_tables(Tables {
            rows,
            view: Some(Arc::clone(&request.view)),
            config: Some(Arc::clone(&request.config)),
            ..Tables::default()
        });
        sandbox.state = State::new(request.pairs.clone(), &request.limits);
        sandbox.clock = Clock::from_request(request);
    }

    /// Clears the call's data, so that an idle instance holds no view of the state.
    fn clear(&mut self) {
        let sandbox = self.guest.sandbox();
        sandbox.memory.set_view(None);
        sandbox.set_tables(Tables::default());
        sandbox.state = State::default();
        sandbox.clock = Clock::default();
        sandbox.outcome = Outcome::default();
    }
}

/// Makes the outcome of a full turn consistent: drops incomplete groups and requests another turn.
/// Ungrouped state writes are also dropped, because they could record dropped operations as done.
/// If nothing remains, the turn is aborted, since its first output exceeds any turn.
fn truncate_outcome(
    outcome: &mut TurnOutcome,
    size: &OutputSize,
    limit: &str,
    now: ClusterTime,
) -> Result<(), TurnError> {
    outcome
        .operations
        .retain(|operation| !size.is_truncated(operation.group));
    outcome
        .writes
        .retain(|write| write.group != 0 && !size.is_truncated(write.group));
    let is_empty = outcome.operations.is_empty()
        && outcome.writes.is_empty()
        && outcome.demand.is_none()
        && outcome.demand_changes.is_empty();
    if is_empty {
        let message = text::message(limit, limits::MESSAGE_BYTES);
        return Err(TurnError::Malformed { message });
    }
    outcome.wake_at = Some(now);
    let line =
        format!("the turn is full; repeat the remaining operations in the next turn: {limit}");
    outcome.log.push((LogLevel::Warn, line));
    Ok(())
}

/// The error for a malformed answer.
fn unreadable(question: Question, reason: &str) -> TurnError {
    let message = format!("the answer to {} {reason}", question.name());
    TurnError::Malformed {
        message: text::message(&message, limits::MESSAGE_BYTES),
    }
}

fn failed(call: Call, message: &str) -> TurnError {
    TurnError::Failed {
        call: call.name(),
        message: text::message(message, limits::MESSAGE_BYTES),
    }
}

/// An instance that has run turns, with the inputs that its state reflects.
pub(crate) struct WarmInstance {
    pub(crate) instance: Instance,
    component: Digest,
    config: Arc<str>,
    last_turn: u64,
    /// Whether the last turn requested nothing that needs a new turn number to take effect.
    was_idle: bool,
}

impl WarmInstance {
    /// Wraps an instance that has just run `request`.
    pub(crate) fn new(instance: Instance, request: &TurnRequest, outcome: &TurnOutcome) -> Self {
        Self {
            instance,
            component: request.component.clone(),
            config: Arc::clone(&request.config),
            last_turn: request.turn_no,
            was_idle: outcome.writes.is_empty() && outcome.operations.iter().all(is_note),
        }
    }

    /// Whether it is an instance of this component.
    pub(crate) fn is_of(&self, component: &Digest) -> bool {
        self.component == *component
    }

    /// Whether its state equals that of an instance restored for `request`.
    ///
    /// The turn must be the next one. A turn that changed nothing writes no entry and consumes no
    /// number, so its number may repeat.
    pub(crate) fn is_reusable_for(&self, request: &TurnRequest) -> bool {
        let is_next = request.turn_no == self.last_turn.saturating_add(1)
            || (self.was_idle && request.turn_no == self.last_turn);
        is_next
            && self.component == request.component
            && self.instance.limits == request.limits
            && self.config == request.config
    }
}

fn is_note(operation: &kelson_scheduler_api::Operation) -> bool {
    matches!(operation.op, Op::Note { .. })
}

#[cfg(test)]
mod tests {
    #![expect(clippy::unwrap_used, reason = "tests")]
    use kelson_model::id::TaskId;
    use kelson_scheduler_api::{Operation, StateWrite};

    use super::*;

    fn write(group: u32) -> StateWrite {
        StateWrite {
            group,
            key: format!("k{group}"),
            value: None,
        }
    }

    #[test]
    fn the_cpu_limit_exceeds_the_fuel_for_any_number_of_rows() {
        let turn = Budget {
            fuel: limits::TURN_FUEL,
            cpu: limits::TURN_CPU_LIMIT,
        };
        let restore = Budget {
            fuel: limits::RESTORE_FUEL,
            cpu: limits::RESTORE_CPU_LIMIT,
        };
        for rows in [0, 1_000_000] {
            for budget in [turn, restore].map(|budget| budget.with_rows(rows)) {
                // A core consumes two thousand units per microsecond.
                let fuel = Duration::from_micros(budget.fuel / 2000);
                assert!(budget.cpu > fuel * 3, "{rows}: {budget:?}");
            }
        }
    }

    #[test]
    fn ungrouped_state_writes_are_dropped_from_a_full_turn() {
        let mut size = OutputSize::default();
        for group in [0, 1, 2] {
            assert!(size.try_add(group, 10));
        }
        size.mark_full(2, || "too much".to_owned());
        let mut outcome = TurnOutcome {
            operations: vec![Operation {
                group: 0,
                op: Op::Forget { task: TaskId(1) },
            }],
            writes: vec![write(0), write(1), write(2)],
            ..TurnOutcome::default()
        };
        let now = ClusterTime(7);
        truncate_outcome(&mut outcome, &size, "too much", now).unwrap();
        assert_eq!(outcome.writes, [write(1)]);
        assert_eq!((outcome.operations.len(), outcome.wake_at), (1, Some(now)));
        // Nothing is left of a turn that wrote nothing but state.
        let mut alone = TurnOutcome {
            writes: vec![write(0)],
            ..TurnOutcome::default()
        };
        let void = truncate_outcome(&mut alone, &size, "too much", now);
        assert!(matches!(void, Err(TurnError::Malformed { .. })));
    }
}
