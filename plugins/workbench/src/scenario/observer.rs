//! Wraps the sandbox to observe turns, inject refusals and run the preemptor's turns.

use std::sync::Arc;

use kelson_model::framework::{Description, Limits};
use kelson_model::id::{AgentId, Digest, TaskId};
use kelson_plugin_host::WasmHost;
use kelson_scheduler_api::{
    ComponentLoadError, Demand, ForkTurns, NOT_OFFERED, Op, Problem, SchedulerHost, SeatId,
    StateWrite, TurnError, TurnOutcome, TurnRequest,
};
use parking_lot::{Mutex, MutexGuard};

use super::preemptor;

/// The agent of a launch that must be rejected, as if its agent had just disappeared.
const INVALID_AGENT: AgentId = AgentId(u32::MAX as u64);
/// The task of any other operation that must be rejected.
const INVALID_TASK: TaskId = TaskId(u64::MAX);

/// The observations and pending injections of one run.
#[derive(Debug, Clone, Default)]
pub(crate) struct Observations {
    pub(crate) turns: u64,
    pub(crate) fuel: u64,
    /// Whether the last turn has run out of fuel.
    pub(crate) is_out_of_fuel: bool,
    /// The number of turns that exceeded the entry size.
    pub(crate) full: u64,
    /// The number of launches that did not match their offers.
    pub(crate) unoffered: u64,
    /// The size of the largest gang.
    pub(crate) together: u32,
    /// How many launches are still to be refused.
    pub(crate) refusals: u32,
    /// How many kills, forgets and task messages are still to be refused.
    pub(crate) other_refusals: [u32; 3],
    /// The tasks whose kill was refused.
    pub(crate) spared: Vec<TaskId>,
    /// The validation errors of each specification checked.
    pub(crate) problems: Vec<Vec<Problem>>,
    /// Writes to inject into the next turn.
    pub(crate) writes: Vec<StateWrite>,
    /// Transcript lines that have not been collected yet.
    pub(crate) lines: Vec<String>,
}

impl Observations {
    /// Invalidates an operation on a task, and so its group, if a refusal is due.
    fn inject_refusal(&mut self, op: &mut Op) {
        let [kills, forgets, sends] = &mut self.other_refusals;
        let (due, task) = if let Op::Kill { task, .. } = op {
            self.spared.extend((*kills > 0).then_some(*task));
            (kills, task)
        } else if let Op::Forget { task } = op {
            (forgets, task)
        } else if let Op::Send { task, .. } = op {
            (sends, task)
        } else {
            return;
        };
        if let Some(left) = due.checked_sub(1) {
            (*due, *task) = (left, INVALID_TASK);
        }
    }
}

/// A scheduler host that observes the sandbox.
pub(crate) struct ObservedHost {
    host: Arc<WasmHost>,
    seen: Mutex<Observations>,
}

impl ObservedHost {
    pub(super) fn new(host: Arc<WasmHost>) -> Self {
        let seen = Mutex::default();
        Self { host, seen }
    }

    pub(crate) fn seen(&self) -> MutexGuard<'_, Observations> {
        self.seen.lock()
    }
}

impl SchedulerHost for ObservedHost {
    fn turn(&self, request: &TurnRequest) -> Result<TurnOutcome, TurnError> {
        if preemptor::owns_turn(request) {
            return Ok(preemptor::turn(request));
        }
        if request.is_throw_away {
            return self.host.turn(request);
        }
        let (outcome, mut seen) = (self.host.turn(request), self.seen());
        seen.is_out_of_fuel = matches!(outcome, Err(TurnError::OutOfFuel { .. }));
        let mut outcome = outcome?;
        outcome.writes.append(&mut seen.writes);
        seen.turns += 1;
        seen.fuel = seen.fuel.saturating_add(outcome.fuel);
        seen.full += u64::from(outcome.is_full);
        let demand = outcome
            .demand
            .iter()
            .flatten()
            .chain(&outcome.demand_changes);
        seen.together = demand.map(Demand::min_count).fold(seen.together, u32::max);
        let refused = request.refusals.iter();
        let refused = refused.map(|row| format!("refused: {}", row.reason));
        seen.lines.extend(refused);
        for operation in &mut outcome.operations {
            // Messages are not redelivered, so the scheduler could not retry.
            if request.messages.is_empty() {
                seen.inject_refusal(&mut operation.op);
            }
            if let Op::Launch { agent, .. } = &mut operation.op {
                seen.unoffered += u64::from(*agent == NOT_OFFERED);
                if let Some(left) = seen.refusals.checked_sub(1) {
                    (seen.refusals, *agent) = (left, INVALID_AGENT);
                }
            } else if let Op::Note { workload, text } = &operation.op {
                let name = request.view.name(*workload).unwrap_or_default();
                seen.lines.push(format!("{name} notes: {text}"));
            }
        }
        Ok(outcome)
    }

    fn load(
        &self,
        digest: &Digest,
        bytes: &[u8],
        limits: &Limits,
    ) -> Result<Description, ComponentLoadError> {
        self.host.load(digest, bytes, limits)
    }

    fn unload(&self, component: &Digest) {
        self.host.unload(component);
    }

    fn validate(&self, digest: &Digest, kind: &str, spec: &str) -> Result<Vec<Problem>, TurnError> {
        self.host.validate(digest, kind, spec)
    }

    fn query(&self, request: &TurnRequest, verb: &str, about: &str) -> Result<String, TurnError> {
        self.host.query(request, verb, about)
    }

    fn drop_instance(&self, seat: &SeatId) {
        self.host.drop_instance(seat);
    }

    fn fork(&self) -> Box<dyn ForkTurns + '_> {
        self.host.fork()
    }
}
