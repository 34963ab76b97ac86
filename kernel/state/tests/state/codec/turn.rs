//! A turn with all its fields set.

use std::collections::BTreeMap;

use kelson_model::id::{AgentId, Index, TaskId, WorkloadId};
use kelson_model::object::{Health, RolloutState};
use kelson_model::task::StopReason;
use kelson_model::time::{ClusterTime, WallTime};
use kelson_scheduler_api::{CallAnswer, Demand, GangSpec, Op, Operation, Placement, StateWrite};
use kelson_state::command::CommitTurn;

use super::samples::digest;
use crate::support::world::seat;

/// The overrides of a launch.
pub(super) fn environment() -> BTreeMap<String, String> {
    [("PEERS", "10.0.0.1:20001"), ("RANK", "3")]
        .map(|(name, value)| (name.to_owned(), value.to_owned()))
        .into()
}

pub(super) fn turn() -> CommitTurn {
    let (workload, generation) = (WorkloadId(400), 7);
    let launch = |slot: u32, agent: u64| Op::Launch {
        workload,
        generation,
        template: 1,
        slot,
        agent: AgentId(agent),
        environment: BTreeMap::new(),
        resources: BTreeMap::new(),
    };
    let ops = [
        launch(0, 17),
        launch(1, 4),
        Op::Launch {
            workload,
            generation,
            template: 1,
            slot: 3,
            agent: AgentId(4),
            environment: environment(),
            resources: [("cpus".to_owned(), 250), ("gpus".to_owned(), 0)].into(),
        },
        Op::Kill {
            task: TaskId(90_000),
            reason: StopReason::ScaledDown,
        },
        launch(2, 2000),
        Op::Forget { task: TaskId(5) },
        Op::SetStatus {
            workload,
            generation,
            health: Health::Degraded,
            rollout: RolloutState::RolledBack,
            reason: "RolledBack".to_owned(),
            message: "it went back".to_owned(),
        },
        Op::SetGoodGeneration {
            workload,
            generation,
        },
        Op::Quarantine {
            workload,
            generation: 8,
            reason: "it failed".to_owned(),
        },
        Op::Note {
            workload,
            text: "it went back".to_owned(),
        },
        Op::Reply {
            call: Index(990),
            answer: CallAnswer {
                is_done: true,
                text: "[1]".to_owned(),
            },
        },
        Op::Send {
            task: TaskId(7),
            body: "[2]".to_owned(),
        },
    ];
    let demand = |key: u64, priority: i32| Demand {
        key,
        workload,
        generation,
        template: 1,
        count: 12,
        placement: Placement::Pack,
        priority,
        agent: (priority > 0).then_some(AgentId(17)),
        choices: if priority > 0 { 16 } else { 0 },
        together: (priority < 0).then_some(GangSpec {
            min: 8,
            until: ClusterTime(90_000),
        }),
        spares_others: priority > 0,
    };
    CommitTurn {
        seat: seat("shop/checkout"),
        turn_no: 44,
        component: digest(),
        cursor: Index(1001),
        common_cursor: Index(998),
        operations: (0..)
            .zip(ops)
            .map(|(place, op)| Operation {
                group: place % 3,
                op,
            })
            .collect(),
        writes: vec![
            StateWrite {
                group: 1,
                key: "k".to_owned(),
                value: Some(vec![0, 255, 128]),
            },
            StateWrite {
                group: 0,
                key: "gone".to_owned(),
                value: None,
            },
            StateWrite {
                group: 0,
                key: "k".to_owned(),
                value: Some(Vec::new()),
            },
        ],
        demand: Some(vec![demand(1, 5), demand(2, -5)]),
        demand_changes: vec![demand(3, i32::MIN)],
        wake_at: Some(ClusterTime(80_000)),
        wake_at_wall: Some(WallTime(1_700_000_400_000)),
        heard: Index(999),
    }
}
