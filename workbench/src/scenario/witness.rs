//! Stands between a simulated cluster and the sandbox: notes what turns come to, has operations
//! refused, and takes the turns of the intruder.

use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use kelson_model::framework::{Description, Limits};
use kelson_model::id::{AgentId, Digest, TaskId};
use kelson_plugin_host::WasmHost;
use kelson_scheduler_api::{
    Demand, ForkTurns, LoadFault, NOT_OFFERED, Op, Problem, SchedulerHost, SeatId, StateWrite,
    TurnFault, TurnOutcome, TurnRequest,
};

use super::intruder;

/// Where a launch goes that is to be refused, as one is whose agent has just gone.
const NOWHERE: AgentId = AgentId(u32::MAX as u64);
/// Whom any other operation is about that is to be refused.
const NOBODY: TaskId = TaskId(u64::MAX);

/// What was seen of the turns of one play.
#[derive(Debug, Clone, Default)]
pub(crate) struct Seen {
    pub(crate) turns: u64,
    pub(crate) fuel: u64,
    /// Whether the last turn has run out of fuel.
    pub(crate) is_out_of_fuel: bool,
    /// How many said more than an entry holds.
    pub(crate) full: u64,
    /// How many launches were not what their offers were for.
    pub(crate) unoffered: u64,
    /// The most tasks that were to start together.
    pub(crate) together: u32,
    /// How many launches are still to be refused.
    pub(crate) refusals: u32,
    /// The same of kills, of forgets and of messages to tasks.
    pub(crate) other_refusals: [u32; 3],
    /// The tasks whose kill was refused.
    pub(crate) spared: Vec<TaskId>,
    /// What it has found wrong with each specification that it was asked about.
    pub(crate) problems: Vec<Vec<Problem>>,
    /// What the next turn is to write beside its own.
    pub(crate) writes: Vec<StateWrite>,
    /// What is to be told of the turns since somebody took it.
    pub(crate) told: Vec<String>,
}

impl Seen {
    /// Has an operation on a task refused, and its group with it, if that is due.
    fn spoil(&mut self, op: &mut Op) {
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
            (*due, *task) = (left, NOBODY);
        }
    }
}

/// The sandbox, watched.
pub(crate) struct Witness {
    host: Arc<WasmHost>,
    seen: Mutex<Seen>,
}

impl Witness {
    pub(super) fn new(host: Arc<WasmHost>) -> Self {
        let seen = Mutex::default();
        Self { host, seen }
    }

    pub(crate) fn seen(&self) -> MutexGuard<'_, Seen> {
        self.seen.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl SchedulerHost for Witness {
    fn turn(&self, request: &TurnRequest) -> Result<TurnOutcome, TurnFault> {
        if intruder::takes(request) {
            return Ok(intruder::turn(request));
        }
        if request.is_throw_away {
            return self.host.turn(request);
        }
        let (outcome, mut seen) = (self.host.turn(request), self.seen());
        seen.is_out_of_fuel = matches!(outcome, Err(TurnFault::OutOfFuel { .. }));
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
        seen.together = demand.map(Demand::least).fold(seen.together, u32::max);
        let refused = request.refusals.iter();
        let refused = refused.map(|row| format!("refused: {}", row.reason));
        seen.told.extend(refused);
        for operation in &mut outcome.operations {
            // What was heard does not come again, so nobody could try once more.
            if request.messages.is_empty() {
                seen.spoil(&mut operation.op);
            }
            if let Op::Launch { agent, .. } = &mut operation.op {
                seen.unoffered += u64::from(*agent == NOT_OFFERED);
                if let Some(left) = seen.refusals.checked_sub(1) {
                    (seen.refusals, *agent) = (left, NOWHERE);
                }
            } else if let Op::Note { workload, text } = &operation.op {
                let name = request.view.name(*workload).unwrap_or_default();
                seen.told.push(format!("{name} notes: {text}"));
            }
        }
        Ok(outcome)
    }

    fn load(&self, digest: &Digest, bytes: &[u8], most: &Limits) -> Result<Description, LoadFault> {
        self.host.load(digest, bytes, most)
    }

    fn unload(&self, component: &Digest) {
        self.host.unload(component);
    }

    fn validate(&self, digest: &Digest, kind: &str, spec: &str) -> Result<Vec<Problem>, TurnFault> {
        self.host.validate(digest, kind, spec)
    }

    fn query(&self, request: &TurnRequest, verb: &str, about: &str) -> Result<String, TurnFault> {
        self.host.query(request, verb, about)
    }

    fn drop_instance(&self, seat: &SeatId) {
        self.host.drop_instance(seat);
    }

    fn fork(&self) -> Box<dyn ForkTurns + '_> {
        self.host.fork()
    }
}
