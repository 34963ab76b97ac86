//! A test scheduler that keeps its workloads' slots filled and occasionally replaces a task. Like a
//! sandboxed one, it keeps its state until its instance is dropped.
//!
//! *Invariant:* its incremental view equals the real state across leader changes.

use std::collections::{BTreeMap, BTreeSet};

use kelson_model::framework::{Description, KindDescription, Limits};
use kelson_model::id::{Digest, TaskId};
use kelson_model::object::{DesiredObject, ObjectKey};
use kelson_model::task::{StopReason, TaskState};
use kelson_scheduler_api::{
    ComponentLoadError, Demand, ForkTurns, Op, Operation, Placement, Problem, SchedulerHost,
    SeatId, TaskRow, TurnError, TurnOutcome, TurnRequest, WorkloadRow,
};
use parking_lot::Mutex;
use serde_json::json;

use crate::support::{NoFork, text_host};
use kelson_kernel_runtime::simulation::context;

const KIND: &str = "Kept";
/// Each has a workload, and so a seat.
const NAMESPACES: [&str; 2] = ["one", "other"];
/// Slots of a workload.
const SLOTS: u32 = 3;
/// The total number of tasks, which exactly fills the agents.
pub(super) const TASKS: usize = NAMESPACES.len() * SLOTS as usize;
/// How many fit an agent.
pub(super) const TASKS_PER_AGENT: usize = 3;
/// One in this many turns kills a task.
const KILL_ODDS: u64 = 12;

/// The workloads to run.
pub(super) fn workloads() -> Vec<DesiredObject> {
    let resources = json!({"cpus": "0.3", "memory": "1Ki", "disk": "0"});
    let workload = |namespace: &str| DesiredObject {
        spec: json!({"run": {"command": "true"}, "resources": resources}).into(),
        ..text_host::workload(ObjectKey::new(KIND, namespace.parse().unwrap(), "kept"))
    };
    NAMESPACES.map(workload).into()
}

/// The sandbox of one member.
#[derive(Default)]
pub(super) struct SimScheduler {
    instances: Mutex<BTreeMap<SeatId, Tasks>>,
}

type Tasks = BTreeMap<TaskId, TaskRow>;

/// The live tasks and their states.
fn live<'a>(tasks: impl Iterator<Item = &'a TaskRow>) -> Vec<(TaskId, TaskState, bool)> {
    let live = tasks.filter(|task| !task.state.is_terminal());
    live.map(|task| (task.id, task.state, task.is_stop_requested))
        .collect()
}

fn decide(request: &TurnRequest, workload: &WorkloadRow, tasks: &Tasks) -> TurnOutcome {
    let (ended, live): (Vec<&TaskRow>, Vec<&TaskRow>) =
        tasks.values().partition(|task| task.state.is_terminal());
    let taken: BTreeSet<u32> = live.iter().map(|task| task.slot).collect();
    let mut free = (0..SLOTS).filter(|slot| !taken.contains(slot));
    let places = request.offers.iter();
    let places = places.flat_map(|offer| (0..offer.count).map(move |_| offer));
    let launches = places.zip(&mut free).map(|(offer, slot)| Op::Launch {
        workload: offer.workload,
        generation: offer.generation,
        template: offer.template,
        slot,
        agent: offer.agent,
        environment: BTreeMap::new(),
        resources: BTreeMap::new(),
    });
    let mut ops: Vec<Op> = launches.collect();
    ops.extend(ended.iter().map(|task| Op::Forget { task: task.id }));
    let oldest = live.first().filter(|task| !task.is_stop_requested);
    let oldest = oldest.filter(|_| request.seed.is_multiple_of(KILL_ODDS));
    ops.extend(oldest.map(|task| Op::Kill {
        task: task.id,
        reason: StopReason::Replaced,
    }));
    let demand = Demand {
        key: workload.id.0,
        workload: workload.id,
        generation: workload.generation,
        template: 0,
        count: u32::try_from(free.count()).unwrap(),
        placement: Placement::Spread,
        priority: 0,
        agent: None,
        choices: 0,
        together: None,
        spares_others: false,
    };
    let operations = ops.into_iter().map(|op| Operation { group: 0, op });
    TurnOutcome {
        operations: operations.collect(),
        demand: Some(Some(demand).filter(|it| it.count > 0).into_iter().collect()),
        ..TurnOutcome::default()
    }
}

impl SchedulerHost for SimScheduler {
    fn load(&self, _: &Digest, _: &[u8], _: &Limits) -> Result<Description, ComponentLoadError> {
        Ok(Description {
            name: "keeper".to_owned(),
            version: "1".to_owned(),
            kinds: vec![KindDescription {
                kind: KIND.to_owned(),
                schema: json!({}),
                templates: vec![String::new()],
                count: None,
            }],
            config_schema: None,
        })
    }
    fn unload(&self, _: &Digest) {}
    fn validate(&self, _: &Digest, _: &str, _: &str) -> Result<Vec<Problem>, TurnError> {
        Ok(Vec::new())
    }
    fn turn(&self, request: &TurnRequest) -> Result<TurnOutcome, TurnError> {
        let all = request.view.all_rows();
        let mut instances = self.instances.lock();
        let known = instances.entry(request.seat.clone()).or_insert_with(|| {
            context::count("restored");
            all.tasks.iter().map(|row| (row.id, row.clone())).collect()
        });
        for row in &request.changed.tasks {
            known.insert(row.id, row.clone());
        }
        known.retain(|_, row| !row.is_gone);
        assert_eq!(
            live(known.values()),
            live(all.tasks.iter()),
            "{} was not shown all in turn {}",
            request.seat,
            request.turn_no
        );
        let workload = all.workloads.first();
        Ok(workload.map_or_else(TurnOutcome::default, |workload| {
            decide(request, workload, known)
        }))
    }
    fn query(&self, _: &TurnRequest, _: &str, _: &str) -> Result<String, TurnError> {
        Ok(String::new())
    }
    fn drop_instance(&self, seat: &SeatId) {
        self.instances.lock().remove(seat);
    }
    fn fork(&self) -> Box<dyn ForkTurns + '_> {
        Box::new(NoFork)
    }
}
