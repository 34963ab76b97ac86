//! A scheduler that keeps the slots of its workloads filled, and replaces a task now and then. As
//! in a sandbox, it remembers what it was shown until its instance is dropped.
//!
//! *What must hold:* what it remembers and is shown is what there is, whoever has led meanwhile.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Mutex;

use kelson_model::framework::{Description, KindDescription, Limits};
use kelson_model::id::{Digest, TaskId};
use kelson_model::object::{DesiredObject, ObjectKey};
use kelson_model::task::{StopReason, TaskState};
use kelson_scheduler_api::{
    Demand, ForkTurns, LoadFault, Op, Operation, Placement, Problem, SchedulerHost, SeatId,
    TaskRow, TurnFault, TurnOutcome, TurnRequest, WorkloadRow,
};
use serde_json::json;

use crate::support::{NoFork, talker};
use kelson_kernel_runtime::simulation::context;

const KIND: &str = "Kept";
/// Each has a workload, and so a seat.
const NAMESPACES: [&str; 2] = ["one", "other"];
/// Slots of a workload.
const SLOTS: u32 = 3;
/// All tasks: as many as the agents have room for.
pub(super) const TASKS: usize = NAMESPACES.len() * SLOTS as usize;
/// How many fit an agent.
pub(super) const FITTING: usize = 3;
/// In one turn of so many a task is asked to end.
const RESTLESS: u64 = 12;

/// What it is to keep running.
pub(super) fn workloads() -> Vec<DesiredObject> {
    let resources = json!({"cpus": "0.3", "memory": "1Ki", "disk": "0"});
    let workload = |namespace: &str| DesiredObject {
        spec: json!({"run": {"command": "true"}, "resources": resources}).into(),
        ..talker::workload(ObjectKey::new(KIND, namespace.parse().unwrap(), "kept"))
    };
    NAMESPACES.map(workload).into()
}

/// The sandbox of one member.
#[derive(Default)]
pub(super) struct Keeper {
    instances: Mutex<BTreeMap<SeatId, Tasks>>,
}

type Tasks = BTreeMap<TaskId, TaskRow>;

/// Those that have not ended, and how they do.
fn living<'a>(tasks: impl Iterator<Item = &'a TaskRow>) -> Vec<(TaskId, TaskState, bool)> {
    let living = tasks.filter(|task| !task.state.is_terminal());
    living
        .map(|task| (task.id, task.state, task.is_stop_asked))
        .collect()
}

fn decide(request: &TurnRequest, workload: &WorkloadRow, tasks: &Tasks) -> TurnOutcome {
    let (ended, living): (Vec<&TaskRow>, Vec<&TaskRow>) =
        tasks.values().partition(|task| task.state.is_terminal());
    let taken: BTreeSet<u32> = living.iter().map(|task| task.slot).collect();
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
    let oldest = living.first().filter(|task| !task.is_stop_asked);
    let oldest = oldest.filter(|_| request.seed.is_multiple_of(RESTLESS));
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

impl SchedulerHost for Keeper {
    fn load(&self, _: &Digest, _: &[u8], _: &Limits) -> Result<Description, LoadFault> {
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
    fn validate(&self, _: &Digest, _: &str, _: &str) -> Result<Vec<Problem>, TurnFault> {
        Ok(Vec::new())
    }
    fn turn(&self, request: &TurnRequest) -> Result<TurnOutcome, TurnFault> {
        let all = request.view.all_rows();
        let mut instances = self.instances.lock().unwrap();
        let known = instances.entry(request.seat.clone()).or_insert_with(|| {
            context::count("restored");
            all.tasks.iter().map(|row| (row.id, row.clone())).collect()
        });
        for row in &request.changed.tasks {
            known.insert(row.id, row.clone());
        }
        known.retain(|_, row| !row.is_gone);
        assert_eq!(
            living(known.values()),
            living(all.tasks.iter()),
            "{} was not shown all in turn {}",
            request.seat,
            request.turn_no
        );
        let workload = all.workloads.first();
        Ok(workload.map_or_else(TurnOutcome::default, |workload| {
            decide(request, workload, known)
        }))
    }
    fn query(&self, _: &TurnRequest, _: &str, _: &str) -> Result<String, TurnFault> {
        Ok(String::new())
    }
    fn drop_instance(&self, seat: &SeatId) {
        self.instances.lock().unwrap().remove(seat);
    }
    fn fork(&self) -> Box<dyn ForkTurns + '_> {
        Box::new(NoFork)
    }
}
