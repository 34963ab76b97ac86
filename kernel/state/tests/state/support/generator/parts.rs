//! The parts of random commands, picked from what the state has.

use std::collections::BTreeMap;

use kelson_model::agent::AgentDescription;
use kelson_model::capability::Capability;
use kelson_model::id::{AgentId, Index, TaskId, VolumeId, WorkloadId};
use kelson_model::object::{DesiredObject, Health, ObjectKey, RolloutState};
use kelson_model::restart::{RestartStage, Restarts};
use kelson_model::task::{Exit, StopReason, TaskState};
use kelson_model::time::ClusterTime;
use kelson_scheduler_api::{Op, Operation, SeatId, StateWrite};
use kelson_state::State;
use kelson_state::command::{CommitTurn, InstallFramework, RecordStatuses};
use serde_json::{Value, json};

use super::Step;
use crate::support::world::{
    component, demand, desired, install, kind, ns, seat, spec, status, volume_agent, with_ports,
    with_volume,
};

/// One of these; `None` if there is none.
pub(super) fn choose<T: Clone>(items: impl Iterator<Item = T>, pick: u16) -> Option<T> {
    let items: Vec<T> = items.collect();
    let place = usize::from(pick).checked_rem(items.len())?;
    items.get(place).cloned()
}

pub(super) const NAMESPACES: [&str; 2] = ["a", "b"];

pub(super) fn key(pick: u16) -> ObjectKey {
    let namespace = NAMESPACES[usize::from(pick) % 2];
    let kind = if namespace == "b" { "Flock" } else { "Service" };
    ObjectKey::new(kind, ns(namespace), ["x", "y"][usize::from(pick / 2) % 2])
}

pub(super) fn some_spec(pick: u16) -> Value {
    let command = ["a", "b", "c"][usize::from(pick) % 3];
    let instances = u64::from(pick / 3) % 3;
    match pick / 9 % 8 {
        5 => {
            let mut spec = spec(command, instances);
            spec["autoscale"] = json!({"min": instances, "max": 4, "concurrency": 10});
            spec
        }
        6 => {
            let mut spec = with_ports(
                spec(command, instances),
                json!([{"name": "p", "containerPort": 80, "servicePort": 80}]),
            );
            spec["run"]["image"] = json!(command);
            spec["network"] = json!({"aliases": [command]});
            spec
        }
        7 => {
            let mut spec = with_volume(spec(command, instances), 1);
            spec["volumes"][0]["backup"] = json!({"store": "offsite"});
            spec
        }
        0 => spec(command, instances),
        4 => {
            let mut spec = spec(command, instances);
            spec["priority"] = json!(-1);
            spec
        }
        3 => with_volume(spec(command, instances), u64::from(pick % 5) * 100),
        1 => with_ports(
            spec(command, instances),
            json!([{"name": "p"}, {"name": "q"}]),
        ),
        _ => with_ports(
            spec(command, instances),
            json!([{"name": "p", "port": 20_001}]),
        ),
    }
}

pub(super) fn an_agent(state: &State, pick: u16) -> AgentId {
    choose(state.agents.keys().copied(), pick).unwrap_or(AgentId(7))
}

pub(super) fn a_task(state: &State, pick: u16) -> TaskId {
    choose(state.tasks.ids(), pick).unwrap_or(TaskId(7))
}

pub(super) fn a_volume(state: &State, pick: u16) -> VolumeId {
    choose(state.volumes.keys().copied(), pick).unwrap_or(VolumeId(7))
}

pub(super) fn a_workload(state: &State, pick: u16) -> WorkloadId {
    choose(state.workloads.keys().copied(), pick).unwrap_or(WorkloadId(7))
}

pub(super) fn framework_of(pick: u16) -> InstallFramework {
    match pick % 4 {
        0 | 1 => {
            let mut services = install(["1", "2"][usize::from(pick % 2)]);
            services.description.kinds[0].schema = json!({
                "$ref": "urn:kelson:template",
                "x-kelson-autoscale": true,
                "x-kelson-restart-in-place": pick.is_multiple_of(2),
            });
            services
        }
        // Two define one kind: the second waits until the first is removed.
        _ => {
            let name = ["mine", "yours"][usize::from(pick % 2)];
            let mut flocks = install(["m", "n"][usize::from(pick / 4 % 2)]);
            flocks.key = ObjectKey::new("Framework", ns("b"), name);
            flocks.is_built_in = false;
            flocks.description.kinds = vec![kind("Flock", &[""])];
            flocks
        }
    }
}

fn an_op(
    state: &State,
    seat: &SeatId,
    (kind, group, first, second): (u8, u8, u16, u16),
) -> Operation {
    // Mostly its own, on an agent that exists.
    let is_unusual = first % 11 == 0;
    let own = state
        .workloads
        .iter()
        .filter(|(_, key)| is_unusual || key.namespace == seat.namespace);
    let workload =
        choose(own.map(|(id, _)| *id), first).unwrap_or_else(|| a_workload(state, first));
    let own = state
        .tasks
        .iter()
        .filter(|task| is_unusual || task.seat() == seat);
    let task = choose(own.map(|task| task.id()), second).unwrap_or_else(|| a_task(state, second));
    let newest = state
        .object_of(workload)
        .map_or(1, |object| object.generation);
    let generation = newest.saturating_sub(u64::from(second % 7 == 0));
    let op = match kind {
        0..=3 | 9.. => Op::Launch {
            workload,
            generation,
            template: u32::from(second % 17 == 0),
            slot: u32::from(second % 4),
            agent: an_agent(state, second / 4),
            environment: BTreeMap::new(),
            // Some use less than their template requests, and some ask for more.
            resources: match second % 5 {
                0 => [("cpus".to_owned(), u64::from(first % 1500))].into(),
                _ => BTreeMap::new(),
            },
        },
        4 => Op::Kill {
            task,
            reason: StopReason::ALL[usize::from(second) % 4],
        },
        5 => Op::Forget { task },
        6 => Op::SetStatus {
            workload,
            generation,
            health: Health::Progressing,
            rollout: RolloutState::Progressing,
            reason: String::new(),
            message: format!("{}", second % 3),
        },
        7 => Op::SetGoodGeneration {
            workload,
            generation,
        },
        8 => Op::Quarantine {
            workload,
            generation,
            reason: "it failed".to_owned(),
        },
    };
    Operation {
        group: u32::from(group),
        op,
    }
}

pub(super) fn a_turn(state: &State, step: &Step) -> CommitTurn {
    let [first, second, third, _] = step.pick;
    let id: SeatId = choose(state.seats.keys().cloned(), first).unwrap_or_else(|| seat("a"));
    let next = state.seats.get(&id).map_or(1, |seat| seat.turn_no + 1);
    let active_framework = state
        .frameworks
        .get(&id.framework)
        .and_then(|framework| framework.component.clone());
    let writes = step.ops.iter().filter(|op| op.2 % 3 == 0);
    let operations = step.ops.iter().map(|op| an_op(state, &id, *op)).collect();
    CommitTurn {
        seat: id,
        turn_no: next + u64::from(second % 13 == 0),
        component: active_framework
            .filter(|_| second % 11 != 0)
            .unwrap_or_else(|| component("unknown")),
        cursor: state.index,
        common_cursor: Index(0),
        operations,
        writes: writes
            .map(|(_, group, key, size)| StateWrite {
                group: u32::from(*group),
                key: format!("k{}", key % 4),
                value: (size % 5 > 0).then(|| vec![1; usize::from(size % 700)]),
            })
            .collect(),
        demand: (third % 3 > 0)
            .then(|| vec![demand(1, a_workload(state, third), 1, u32::from(third % 7))]),
        demand_changes: (third % 4 == 0)
            .then(|| demand(2, a_workload(state, second), 1, u32::from(third % 3)))
            .into_iter()
            .collect(),
        wake_at: (third % 5 == 0).then(|| ClusterTime(state.time.0 + u64::from(third))),
        wake_at_wall: None,
        heard: Index(0),
    }
}

pub(super) fn a_status(state: &State, step: &Step) -> RecordStatuses {
    let [first, second, third, _] = step.pick;
    let agent = an_agent(state, first);
    let incarnation = state
        .agents
        .get(&agent)
        .map_or(1, |agent| agent.incarnation)
        .saturating_sub(u64::from(second % 17 == 0));
    let states = [
        TaskState::Starting,
        TaskState::Running,
        TaskState::Running,
        TaskState::Stopping,
        TaskState::Finished,
        TaskState::Failed,
        TaskState::Killed,
        TaskState::Lost,
    ];
    let statuses = step.ops.iter().map(|(kind, sequence, task, _)| {
        let own = state.tasks_on(agent).map(|task| task.id());
        let task = choose(own, *task).unwrap_or_else(|| a_task(state, *task));
        let seen = state.tasks.get(task).map_or(0, |task| task.sequence());
        let mut status = status(
            task,
            seen + u64::from(*sequence),
            states[usize::from(*kind) % states.len()],
        );
        if third % 7 == 0 && status.state.is_terminal() {
            status.exit = Some(Exit {
                signal: Some(9),
                ..Exit::default()
            });
        }
        if third % 4 == 1 {
            let count = u32::from(*sequence);
            status.restarts = Some(Restarts {
                count,
                streak: count,
                stage: [
                    RestartStage::Proposed,
                    RestartStage::Accepted,
                    RestartStage::Declined,
                ][usize::from(second) % 3],
                reason: "crashed".to_owned(),
            });
        }
        status
    });
    RecordStatuses {
        agent,
        incarnation,
        statuses: statuses.collect(),
    }
}

/// A node that has every capability.
pub(super) fn a_node(number: u16, cpus: u64) -> AgentDescription {
    let mut node = volume_agent(cpus, 1024);
    node.name = format!("node{number}");
    node.address = format!("192.0.2.{}", number + 1);
    node.attributes
        .extend(Capability::ALL.iter().map(|it| it.advertised()));
    node
}

/// The objects that a commit writes, and those that it prunes.
pub(super) fn a_commit(state: &State, step: &Step) -> (Vec<DesiredObject>, Vec<ObjectKey>) {
    if step.pick[3].is_multiple_of(6) {
        // The framework from git is installed and removed with its object.
        let mine = framework_of(2).key;
        return match state.objects.contains_key(&mine) {
            true => (Vec::new(), vec![mine]),
            false => (vec![desired(&mine, json!({}))], Vec::new()),
        };
    }
    let (mut objects, mut prune) = (Vec::<DesiredObject>::new(), Vec::new());
    for (_, _, what, how) in &step.ops {
        let key = key(*what);
        if objects.iter().any(|it| it.key == key) || prune.contains(&key) {
            continue;
        }
        if how % 4 == 0 {
            prune.push(key);
        } else {
            objects.push(desired(&key, some_spec(*how)));
        }
    }
    (objects, prune)
}
