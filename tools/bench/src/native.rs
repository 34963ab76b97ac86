//! The built-in scheduler without its sandbox: the same code, compiled natively. It gets the same
//! rows and columns, through the SDK's harness for native tests.
//!
//! *Caveats:* it supports only what happens until all tasks of new Services run; any other
//! operation is an error. A seat's state is not stored.

use std::collections::BTreeMap;
use std::collections::btree_map::Entry;

use anyhow::{Context as _, Error, Result, ensure};
use kelson_model::id::{AgentId, WorkloadId};
use kelson_model::object::{Health, RolloutState};
use kelson_model::task::{CheckState, TaskState};
use kelson_model::time::{ClusterTime, WallTime};
use kelson_plugin_service::Service;
use kelson_scheduler_api::demand::demand_changes;
use kelson_scheduler_api::{
    AgentRow, Availability, Demand, Op, Operation, Placement, SeatId, SeatRows, TaskRow,
    TurnOutcome, TurnRequest, WorkloadRow,
};
use kelson_sdk::testing::{Asked, Stage, Stated};
use kelson_sdk::{self as sdk, Runner};

/// As they cross the boundary, by number.
const HEALTHS: [Health; 4] = [
    Health::Healthy,
    Health::Progressing,
    Health::Degraded,
    Health::Suspended,
];
const ROLLOUTS: [RolloutState; 4] = [
    RolloutState::Progressing,
    RolloutState::Complete,
    RolloutState::RolledBack,
    RolloutState::Paused,
];

/// An instance for each seat.
#[derive(Debug, Default)]
pub struct Native {
    seats: BTreeMap<SeatId, (Runner<Service>, Stage)>,
}

impl Native {
    /// Runs a turn, as the host of the sandbox does. Every turn must commit.
    ///
    /// # Errors
    /// The scheduler fails, or requests an unsupported operation.
    pub fn turn(&mut self, request: &TurnRequest) -> Result<TurnOutcome> {
        let (runner, stage) = match self.seats.entry(request.seat.clone()) {
            Entry::Occupied(known) => known.into_mut(),
            Entry::Vacant(place) => {
                let (mut runner, mut stage) = (Runner::<Service>::default(), Stage::default());
                show_rows(&mut stage, request, &request.view.all_rows());
                runner.restore(&stage).map_err(Error::msg)?;
                stage.take();
                place.insert((runner, stage))
            }
        };
        show_rows(stage, request, &request.changed);
        let offers = (0..).zip(&request.offers).map(|(id, offer)| sdk::Offer {
            id,
            key: offer.key,
            workload: offer.workload.0,
            generation: offer.generation,
            template: offer.template,
            agent: number(offer.agent),
            count: offer.count,
        });
        stage.offers = offers.collect();
        let refusals = request.refusals.iter().map(|row| sdk::Refusal {
            group: row.group,
            subject: row.subject,
            reason: row.reason.clone(),
            ..sdk::Refusal::default()
        });
        stage.refusals = refusals.collect();
        let (now, turn_no) = (request.now.0, request.turn_no);
        let taken = runner.turn(&*stage, now, request.seed, turn_no);
        taken.map_err(Error::msg)?;
        outcome(request, stage.take())
    }
}

/// Shows these rows, and the specifications of the newest generations of workloads.
fn show_rows(stage: &mut Stage, request: &TurnRequest, rows: &SeatRows) {
    stage.wall = request.wall.0;
    stage.workloads = rows.workloads.iter().map(workload).collect();
    stage.tasks = rows
        .tasks
        .iter()
        .map(|row| (task(row), row.is_gone))
        .collect();
    stage.agents = rows.agents.iter().map(agent).collect();
    for WorkloadRow { id, generation, .. } in &rows.workloads {
        if let Entry::Vacant(place) = stage.specs.entry((id.0, *generation))
            && let Some(spec) = request.view.spec(*id, *generation)
        {
            place.insert(spec);
        }
        if let Entry::Vacant(place) = stage.names.entry(id.0)
            && let Some(name) = request.view.name(*id)
        {
            place.insert(name);
        }
    }
}

fn number(agent: AgentId) -> u32 {
    u32::try_from(agent.0).unwrap_or(u32::MAX)
}

fn workload(row: &WorkloadRow) -> sdk::Workload {
    let known = |number: u64| (number != 0).then_some(number);
    sdk::Workload {
        id: row.id.0,
        generation: row.generation,
        good_generation: known(row.good_generation),
        quarantined_generation: known(row.quarantined_generation),
        template_id: row.template_id,
        good_template_id: known(row.good_template_id),
        generation_since: row.generation_since.0,
        kind: row.kind,
        is_gone: row.is_gone,
    }
}

fn task(row: &TaskRow) -> sdk::Task {
    sdk::Task {
        id: row.id.0,
        workload: row.workload.0,
        generation: row.generation,
        template: row.template,
        template_id: row.template_id,
        slot: row.slot,
        agent: number(row.agent),
        state: match row.state {
            TaskState::Staging => sdk::TaskState::Staging,
            TaskState::Starting => sdk::TaskState::Starting,
            TaskState::Running => sdk::TaskState::Running,
            TaskState::Stopping => sdk::TaskState::Stopping,
            TaskState::Finished => sdk::TaskState::Finished,
            TaskState::Failed => sdk::TaskState::Failed,
            TaskState::Killed => sdk::TaskState::Killed,
            TaskState::Lost => sdk::TaskState::Lost,
        },
        health: match row.health {
            CheckState::Unknown => sdk::Check::Unknown,
            CheckState::Healthy => sdk::Check::Healthy,
            CheckState::Unhealthy => sdk::Check::Unhealthy,
        },
        is_ready: row.is_ready,
        is_stop_asked: row.is_stop_requested,
        is_ended_by_hand: row.is_stopped_manually,
        is_out_of_memory: row.is_out_of_memory,
        is_agent_lost: row.is_agent_lost,
        is_port_taken: row.is_port_taken,
        is_machine_unfit: row.is_node_unfit,
        state_since: row.state_since.0,
        healthy_since: row.healthy_since.map(|at| at.0),
        deadline: row.deadline.map(|at| at.0),
        exit_code: row.exit_code,
        attempts: row.attempts,
    }
}

fn agent(row: &AgentRow) -> sdk::Agent {
    sdk::Agent {
        id: number(row.id),
        state: match row.state {
            Availability::Ready => sdk::AgentState::Ready,
            Availability::Draining => sdk::AgentState::Draining,
            Availability::Unreachable => sdk::AgentState::Unreachable,
            Availability::Gone => sdk::AgentState::Gone,
        },
        since: row.since.0,
        deadline: row.deadline.map(|at| at.0),
        free_cpus: row.free.cpus.0,
        free_memory: row.free.memory.0,
        free_disk: row.free.disk.0,
        // No agent of a bench has anything else.
        others: BTreeMap::new(),
    }
}

/// The requested operations, in the order in which the SDK submits them.
fn outcome(request: &TurnRequest, asked: Asked) -> Result<TurnOutcome> {
    let ends = asked.kills.len() + asked.forgets.len() + asked.quarantined.len();
    let words = asked.notes.len() + asked.replies.len() + asked.sent.len();
    ensure!(
        ends + words == 0 && !asked.is_full,
        "only what starts new tasks is known here: {asked:?}"
    );
    let alone = |op: Op| Operation { group: 0, op };
    let good = asked.good.into_iter().map(|(workload, generation)| {
        alone(Op::SetGoodGeneration {
            workload: WorkloadId(workload),
            generation,
        })
    });
    let mut operations: Vec<Operation> = good.collect();
    for launch in asked.launches {
        let offer = request.offers.get(usize::try_from(launch.offer)?);
        let op = Op::Launch {
            workload: WorkloadId(launch.workload),
            generation: launch.generation,
            template: launch.template,
            slot: launch.slot,
            agent: offer.context("no such offer")?.agent,
            environment: launch.environment,
            resources: launch.resources,
        };
        let group = launch.group;
        operations.push(Operation { group, op });
    }
    for reported in asked.statuses {
        let op = Op::SetStatus {
            workload: WorkloadId(reported.workload),
            generation: reported.generation,
            health: meaning(&HEALTHS, reported.health)?,
            rollout: meaning(&ROLLOUTS, reported.rollout)?,
            reason: reported.reason,
            message: reported.message,
        };
        if !request.view.is_status_unchanged(&op) {
            operations.push(alone(op));
        }
    }
    let wanted = asked
        .demand
        .map(|rows| rows.iter().map(demand_of).collect());
    let changes = wanted.map(|rows: Vec<Demand>| demand_changes(&request.view.demand(), &rows));
    Ok(TurnOutcome {
        operations,
        demand_changes: changes.unwrap_or_default(),
        wake_at: asked.wake_at.map(ClusterTime),
        wake_at_wall: asked.wake_at_wall.map(WallTime),
        ..TurnOutcome::default()
    })
}

fn meaning<T: Copy>(all: &[T], number: u32) -> Result<T> {
    let place = usize::try_from(number)?;
    all.get(place).copied().context("a number without meaning")
}

fn demand_of(row: &Stated) -> Demand {
    Demand {
        key: row.key,
        workload: WorkloadId(row.workload),
        generation: row.generation,
        template: row.template,
        count: row.count,
        placement: match row.placement {
            1 => Placement::Pack,
            _ => Placement::Spread,
        },
        priority: 0,
        agent: row.agent.map(|agent| AgentId(agent.into())),
        choices: row.choices,
        together: None,
        spares_others: row.spares_others,
    }
}

#[cfg(test)]
mod tests {
    #![expect(clippy::unwrap_used, reason = "tests")]
    use kelson_model::id::Digest;
    use kelson_scheduler_api::demand::demand_after;
    use kelson_scheduling::round::{RoundMemory, plan_round};
    use kelson_sim_components::Components;

    use super::*;
    use crate::crowd::Crowd;

    #[test]
    fn it_asks_for_what_the_same_scheduler_asks_for_in_its_sandbox() {
        let host = Components::new().unwrap().host;
        let component = kelson_plugins_bundle::component("service").unwrap();
        let digest = Digest::of(component);
        let description = host.load(&digest, component, &Crowd::limits()).unwrap();
        let mut crowd = Crowd::new(4, 2, 3, digest, description).unwrap();
        let (mut memory, mut native) = (RoundMemory::default(), Native::default());
        let mut launches = 0;
        for _ in 0..10 {
            let round = plan_round(&crowd.state, &mut memory, crowd.state.time);
            for turn in round.turns {
                let outcome = host.turn(&turn.request).unwrap();
                let natively = native.turn(&turn.request).unwrap();
                assert_eq!(natively.operations, outcome.operations);
                assert_eq!(natively.wake_at, outcome.wake_at);
                let held = turn.request.view.demand();
                let after = |outcome: &TurnOutcome| {
                    let (whole, changes) = (outcome.demand.as_deref(), &outcome.demand_changes);
                    demand_after(&held, whole, changes).unwrap()
                };
                assert_eq!(after(&natively), after(&outcome));
                let launched = outcome.operations.iter();
                let launched = launched.filter(|one| matches!(one.op, Op::Launch { .. }));
                launches += launched.count();
                crowd.put(turn.commit(outcome, &memory)).unwrap();
                memory.turn_succeeded(&turn, &crowd.state);
            }
        }
        assert_eq!(launches, 6);
    }
}
