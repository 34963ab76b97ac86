//! Workloads of random priorities and sizes that all want more than there is, until nothing moves
//! any more.

use std::collections::{BTreeMap, BTreeSet};

use kelson_model::id::{AgentId, TaskId, WorkloadId};
use kelson_model::task::TaskState;
use kelson_model::time::ClusterTime;
use kelson_scheduler_api::{Demand, GangSpec, Operation, SeatId};
use kelson_scheduling::preemption::PreemptionPlanner;
use kelson_state::command::{Command, ProcessAgentDeadlines};
use proptest::prelude::*;
use serde_json::json;

use crate::allocator::priorities::{allow, ranked};
use crate::leader::Leader;
use crate::support::world::{alone, demand, launch, service_in};

/// A workload of a namespace of its own.
#[derive(Debug, Clone)]
struct WorkloadSpec {
    priority: i32,
    count: u32,
    cpus: u32,
    /// Its disruption budget, if it has one.
    most: Option<u32>,
    preempts: bool,
    /// Whether its tasks are a gang.
    is_gang: bool,
    /// The second in which it is created.
    comes: u32,
}

fn workload_specs() -> impl Strategy<Value = Vec<WorkloadSpec>> {
    let priority = prop_oneof![Just(-5), Just(0), 1..4_i32];
    let most = prop_oneof![Just(None), (0..3_u32).prop_map(Some)];
    let how = (any::<bool>(), any::<bool>());
    let spec = (priority, 1..6_u32, 1..4_u32, most, how, 0..30_u32);
    let spec = spec.prop_map(|(priority, count, cpus, most, how, comes)| WorkloadSpec {
        priority,
        count,
        cpus,
        most,
        preempts: how.0,
        is_gang: how.1,
        comes,
    });
    prop::collection::vec(spec, 2..6)
}

fn namespace(place: usize) -> String {
    format!("n{place}")
}

/// A cluster with schedulers that take whatever they are offered, and agents that obey.
struct Scene {
    leader: Leader,
    lookout: PreemptionPlanner,
    workload_specs: Vec<WorkloadSpec>,
    slots: u32,
    /// The tasks that were ever chosen as victims.
    notified: BTreeSet<TaskId>,
    /// The most tasks of each workload that have served at a time.
    peaks: BTreeMap<WorkloadId, u32>,
}

impl Scene {
    fn place_of(&self, workload: WorkloadId) -> usize {
        let key = &self.leader.world.state.workloads[&workload];
        key.namespace.as_str()[1..].parse().unwrap()
    }

    /// Lets every seat take what it is offered, until none is offered anything.
    fn take(&mut self) {
        for _ in 0..50 {
            let round = self.leader.plan();
            if round.turns.is_empty() {
                return;
            }
            for turn in &round.turns {
                let seat = &turn.request.seat;
                let key = service_in(seat.namespace.as_str(), "web");
                let workload = self.leader.world.workload(&key);
                let mut operations: Vec<Operation> = Vec::new();
                for offer in &turn.request.offers {
                    for _ in 0..offer.count {
                        self.slots += 1;
                        operations.push(alone(launch(workload, 1, self.slots, offer.agent)));
                    }
                }
                let state = &self.leader.world.state;
                let live = state.live_tasks_of(workload);
                let live = live.filter(|task| task.stop().is_none()).count() + operations.len();
                let spec = &self.workload_specs[self.place_of(workload)];
                let left = spec.count.saturating_sub(u32::try_from(live).unwrap());
                let together = GangSpec {
                    min: left,
                    until: ClusterTime(0),
                };
                let rows = vec![Demand {
                    together: spec.is_gang.then_some(together),
                    ..demand(1, workload, 1, left)
                }];
                if operations.is_empty() && *state.seats[seat].demand == rows {
                    self.leader.nothing(turn);
                } else {
                    self.leader.count(turn, |spec| {
                        spec.operations = operations;
                        spec.demand = Some(rows);
                    });
                }
            }
        }
        panic!("there is no end of rounds");
    }

    /// Preempts, and checks the victims against the rules.
    fn preempt_for_demand(&mut self) -> Result<(), TestCaseError> {
        let serving = self.serving();
        for (workload, count) in &serving {
            let peak = self.peaks.entry(*workload).or_default();
            *peak = (*peak).max(*count);
        }
        for preempt in self
            .lookout
            .plan(&self.leader.world.state, self.leader.world.now)
        {
            let seat = preempt.seat.clone();
            let least = self.leader.world.state.seats[&seat].demand[0].min_count();
            let before = self.claimed_for(&seat);
            self.leader.world.done(Command::Preempt(preempt));
            let after = self.claimed_for(&seat);
            let is_whole = after == before || after >= least;
            prop_assert!(is_whole, "others go for {after} of {least}");
        }
        let world = &self.leader.world;
        for agent in world.state.agents.values() {
            let Some(claim) = &agent.claim else { continue };
            let workload = claim.workload.unwrap();
            let rank = world.state.priority_of(workload, claim.template);
            let preempts = self.workload_specs[self.place_of(workload)].preempts;
            for task in &claim.leaving {
                let task = world.seen(*task);
                let own = world.state.priority_of(task.workload(), task.template());
                prop_assert!(own < rank, "{own} is preempted for {rank}");
                prop_assert!(own.is_revocable() || preempts, "nobody allowed it");
                self.notified.insert(task.id());
            }
        }
        for (workload, after) in self.serving() {
            let spec = &self.workload_specs[self.place_of(workload)];
            let had = self.peaks[&workload].min(spec.count);
            let least = had.saturating_sub(spec.most.unwrap_or(had));
            let before = serving[&workload];
            let is_kept = spec.priority < 0 || after == before || after >= least;
            prop_assert!(
                is_kept,
                "{after} of {before} are left, and {least} have to be"
            );
        }
        Ok(())
    }

    /// The number of a seat's tasks for which agents preempt.
    fn claimed_for(&self, seat: &SeatId) -> u32 {
        let state = &self.leader.world.state;
        let claims = state.agents.values().filter_map(|it| it.claim.as_ref());
        let own = claims.filter(|claim| {
            let key = &state.workloads[&claim.workload.unwrap()];
            key.namespace == seat.namespace
        });
        own.map(|claim| claim.count).sum()
    }

    /// How many tasks of each workload serve and need not go.
    fn serving(&self) -> BTreeMap<WorkloadId, u32> {
        let state = &self.leader.world.state;
        let count = |workload: &WorkloadId| {
            let live = state.live_tasks_of(*workload);
            let stays = live.filter(|task| {
                task.is_ready() && task.stop().is_none() && state.eviction_deadline(*task).is_none()
            });
            u32::try_from(stays.count()).unwrap()
        };
        let all = state.workloads.keys();
        all.map(|workload| (*workload, count(workload))).collect()
    }

    /// Lets agents carry out their orders, and advances one second. Returns whether anything
    /// happened.
    fn pass(&mut self) -> bool {
        let world = &mut self.leader.world;
        let live = world.state.tasks.iter();
        let live = live.filter(|task| !task.state().is_terminal());
        let moves = live.filter_map(|task| match task.stop() {
            Some(_) => Some((task.id(), TaskState::Killed)),
            None => (!task.is_ready()).then_some((task.id(), TaskState::Running)),
        });
        let moves: Vec<(TaskId, TaskState)> = moves.collect();
        for (task, state) in &moves {
            world.report_state(*task, *state);
        }
        world.wait(1000);
        let due = world.state.agents_with_deadlines().filter(|agent| {
            let at = world.state.next_deadline(agent);
            at.is_some_and(|at| at <= world.now)
        });
        let agents: Vec<AgentId> = due.map(|agent| agent.id).collect();
        let is_quiet = moves.is_empty() && agents.is_empty();
        if !agents.is_empty() {
            world.done(Command::ProcessAgentDeadlines(ProcessAgentDeadlines {
                agents,
            }));
        }
        !is_quiet
    }
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(48))]

    #[test]
    fn only_lower_priorities_are_preempted_within_their_budgets_and_preemption_terminates(
        workload_specs in workload_specs(), agents in prop::collection::vec(2..8_u64, 1..4)
    ) {
        let mut leader = Leader::new();
        for cpus in agents {
            leader.world.agent(cpus, 65_536);
        }
        for (place, wanted) in workload_specs.iter().enumerate() {
            let spec = json!({"maxPriority": wanted.priority.max(0), "preempts": wanted.preempts});
            allow(&mut leader.world, &namespace(place), spec);
        }
        let mut scene = Scene {
            leader,
            lookout: PreemptionPlanner::default(),
            workload_specs: workload_specs.clone(),
            slots: 0,
            notified: BTreeSet::new(),
            peaks: BTreeMap::new(),
        };
        let mut quiet = 0;
        for second in 0..600 {
            for (place, wanted) in workload_specs.iter().enumerate() {
                if wanted.comes != second {
                    continue;
                }
                let mut spec = ranked(wanted.count, wanted.priority);
                spec["resources"]["cpus"] = json!(wanted.cpus.to_string());
                if let Some(most) = wanted.most {
                    spec["update"] = json!({"maxUnavailable": most});
                }
                scene.leader.world.serve(&service_in(&namespace(place), "web"), spec);
            }
            let before = scene.leader.world.state.last_task;
            scene.take();
            scene.preempt_for_demand()?;
            let has_moved = scene.pass() || scene.leader.world.state.last_task != before;
            quiet = if has_moved || second < 30 { 0 } else { quiet + 1 };
            if quiet > 90 {
                break;
            }
        }
        prop_assert!(quiet > 90, "it goes on and on");
        // Each task is preempted once, and each that took its place has a higher priority.
        let most: u32 = workload_specs.iter().map(|wanted| wanted.count).sum();
        let notified = u32::try_from(scene.notified.len()).unwrap();
        prop_assert!(notified <= most * u32::try_from(workload_specs.len()).unwrap(), "{notified} gave way");
    }
}
