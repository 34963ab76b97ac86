//! Months of a cluster: agents join, are drained, become unreachable, return and are removed;
//! namespaces gain and lose limits and reservations; leaders change; turns abort, are lost and are
//! proposed twice; and one scheduler is hostile. The invariants are checked at each step.

use std::collections::BTreeSet;

use kelson_model::agent::{AgentDescription, AgentState, Devices};
use kelson_model::id::{AgentId, TaskId, WorkloadId};
use kelson_model::object::Namespace;
use kelson_model::quantity::Millis;
use kelson_model::request::{DeclareGone, DrainAgent, ResumeAgent};
use kelson_model::resources::Resources;
use kelson_model::task::{StopReason, TaskState};
use kelson_model::time::ClusterTime;
use kelson_scheduler_api::{Demand, GangSpec, NOT_OFFERED, Op, Operation};
use kelson_scheduling::round::{PlannedTurn, RoundMemory, overlooked_seats};
use kelson_state::command::{Command, CommitTurn, SetAgentState};
use kelson_state::{EVICTION_NOTICE, Reply, State};
use proptest::prelude::*;
use serde_json::{Value, json};

use crate::allocator::namespaces::{declare, declaring};
use crate::eviction::quotas::{look, settle_after};
use crate::leader::{Leader, trapped};
use crate::support::world::{
    alone, demand, launch, service_in, spec, through_snapshot, volume_agent,
};

/// Each has a Service and a scheduler. The tasks of the third are a gang, and the last scheduler is
/// hostile.
const PATHS: [&str; 4] = ["a", "a/b", "a/b/c", "liar"];
const HOUR: u64 = 3_600_000;

/// An agent of four ports, on which each resource is the first to run out for some mix of tasks.
fn host(cpus: u32) -> AgentDescription {
    let gpus = (0..=cpus % 2).map(|id| id.to_string()).collect();
    let devices = Devices::from([("gpus".to_owned(), gpus)]);
    let all = json!({"cpus": cpus.to_string(), "memory": "3Gi", "disk": "1Gi", "tapes": "3"});
    let all: Resources = serde_json::from_value(all).unwrap();
    AgentDescription {
        resources: all.with_devices(&devices),
        devices,
        ..volume_agent(0, 0)
    }
}

/// The Service of a namespace. Shares of gpus are of one size: others may be refused where they are
/// launched in another order than they were offered.
fn web(place: usize, instances: u32) -> Value {
    let (mut resources, ports) = match place {
        0 => (json!({"memory": "1Gi", "disk": "448Mi"}), 1),
        1 => (
            json!({"memory": "64Mi", "disk": "64Mi", "gpus": "0.5", "tapes": "1"}),
            2,
        ),
        2 => (json!({"memory": "1Gi", "gpus": "0.5", "tapes": "1"}), 0),
        _ => (json!({"memory": "64Mi"}), 0),
    };
    resources["cpus"] = json!("1");
    let mut web = spec("a", instances.into());
    web["resources"] = resources;
    web["ports"] = (0..ports)
        .map(|port| json!({"name": format!("p{port}")}))
        .collect();
    web
}

/// About what so many tasks take of one resource, which a number picks.
fn some_of(pick: usize, tasks: u32) -> Value {
    match pick % 5 {
        0 => json!({"cpus": tasks.to_string()}),
        1 => json!({"memory": format!("{}Mi", tasks * 512)}),
        2 => json!({"disk": format!("{}Mi", tasks * 128)}),
        3 => json!({"gpus": tasks.div_ceil(3).to_string()}),
        _ => json!({"tapes": tasks.to_string()}),
    }
}

/// Checks, by the tasks themselves, that no agent has given more than it has, and that no limit is
/// exceeded around a namespace in which some have just started. That no port or device is given
/// twice is checked after every entry.
fn check_holdings(state: &State, namespace: &Namespace) {
    let live = || state.tasks.iter().filter(|it| !it.state().is_terminal());
    for agent in state.agents.values() {
        let (has, mut held) = (&agent.description, Resources::default());
        for task in live().filter(|task| task.agent() == agent.id) {
            held = held.plus(task.resources());
            let is_its = |port: &u16| (has.ports.first..=has.ports.last).contains(port);
            assert!(task.port_numbers().iter().all(is_its), "{agent:?}");
        }
        assert!(has.resources.fits(&held), "{held} on {agent:?}");
    }
    for path in namespace.ancestors() {
        let within = live().filter(|it| it.object().namespace.ancestors().any(|one| one == path));
        let held = within.fold(Resources::default(), |sum, it| sum.plus(it.resources()));
        assert_eq!(state.usage_of(path), held, "{path}");
        let beyond = state
            .declared(path)
            .and_then(|it| it.limit.exceeded_by(&held));
        assert_eq!(beyond, None, "{path} holds {held}");
    }
}

/// What happens between two moments in which schedulers answer.
#[derive(Debug, Clone)]
struct Step {
    what: u8,
    /// Picks the agent or namespace that it happens to.
    whom: usize,
    amount: u32,
    /// Decides which turns go wrong, and which resource is meant.
    luck: usize,
    /// How long it is until the next.
    hours: u64,
}

fn steps() -> impl Strategy<Value = Vec<Step>> {
    let step = (0..12_u8, 0..64_usize, 1..9_u32, 0..64_usize, 0..48_u64);
    let step = step.prop_map(|(what, whom, amount, luck, hours)| Step {
        what,
        whom,
        amount,
        luck,
        hours,
    });
    prop::collection::vec(step, 40..80)
}

struct Scene {
    leader: Leader,
    /// How many tasks each namespace wants.
    wanted: [u32; 4],
}

impl Scene {
    fn new() -> Self {
        let mut leader = Leader::new();
        for cpus in 5..8 {
            leader.world.attach(host(cpus));
        }
        for (place, path) in PATHS.into_iter().enumerate() {
            leader.world.serve(&service_in(path, "web"), web(place, 4));
        }
        Self {
            leader,
            wanted: [4; 4],
        }
    }

    fn happen(&mut self, step: &Step) {
        let world = &mut self.leader.world;
        let agents: Vec<AgentId> = world.state.agents.keys().copied().collect();
        let agent = agents[step.whom % agents.len()];
        let (place, amount) = (step.whom % PATHS.len(), step.amount);
        let path = PATHS[place];
        let becomes = |state: AgentState| {
            Command::SetAgentState(SetAgentState {
                agent,
                incarnation: 1,
                session: None,
                state,
                is_leaving: false,
            })
        };
        let command = match step.what {
            0 => Command::ResumeAgent(ResumeAgent { agent }),
            1 => Command::DrainAgent(DrainAgent {
                agent,
                reason: String::new(),
                deadline: Some(Millis(HOUR)),
            }),
            2 => becomes(AgentState::Unreachable),
            3 => becomes(AgentState::Ready),
            4 => Command::DeclareGone(DeclareGone { agent }),
            5 => {
                world.attach(host(amount));
                return;
            }
            6 => {
                let limit = some_of(step.luck, amount);
                let limit = json!({"limit": limit, "enforceLimit": step.hours < 24});
                return declare(world, path, limit);
            }
            7 => {
                let each = some_of(step.luck, amount);
                let kept = json!([{"name": "db", "agents": 1 + amount % 2, "resources": each}]);
                return declare(world, path, json!({"weight": amount, "reservations": kept}));
            }
            8 => {
                let manifest = declaring(path);
                if world.state.objects.contains_key(&manifest) {
                    world.commit(Vec::new(), vec![manifest]);
                }
                let agents = world.state.agents.values();
                let mut kept = agents.flat_map(|agent| &agent.reservations);
                assert!(!kept.any(|one| one.namespace.as_str() == path));
                return;
            }
            9 => {
                self.wanted[place] = amount;
                world.serve(&service_in(path, "web"), web(place, amount));
                return;
            }
            10 => {
                let live = world.state.tasks_on(agent);
                let live = live.filter(|task| !task.state().is_terminal());
                let first = live.map(|task| task.id()).min();
                if let Some(task) = first {
                    world.report_state(task, TaskState::Finished);
                }
                return;
            }
            _ => {
                self.leader.memory = RoundMemory::default();
                return;
            }
        };
        // Some of it is refused: a reachable agent cannot be declared gone.
        world.apply(command);
    }

    /// Lets schedulers answer until none is asked any more.
    fn answer(&mut self, luck: usize) {
        for round in 0..100 {
            let planned = self.leader.plan();
            if planned.turns.is_empty() {
                let (world, memory) = (&self.leader.world, &self.leader.memory);
                let overlooked = overlooked_seats(&world.state, memory, &planned, world.now);
                assert_eq!(overlooked, [] as [String; 0]);
                return;
            }
            for (place, turn) in planned.turns.iter().enumerate() {
                let now = self.leader.world.now;
                let is_liar = turn.request.seat.namespace.as_str() == "liar";
                match (luck + round + place) % 8 {
                    0 => self.leader.memory.turn_aborted(turn, &trapped(), now),
                    1 => self.leader.memory.turn_lost(turn),
                    _ if is_liar => self.lie(turn, luck),
                    2 => self.take(turn, true),
                    _ => self.take(turn, false),
                }
            }
        }
        panic!("there is no end of rounds");
    }

    /// Takes as much of the offers as it wants, and demands the rest. A turn that is proposed twice
    /// counts once.
    fn take(&mut self, turn: &PlannedTurn, is_twice: bool) {
        let (id, offers) = (&turn.request.seat, &turn.request.offers);
        let state = &self.leader.world.state;
        let path = id.namespace.as_str();
        let place = PATHS.iter().position(|known| *known == path).unwrap();
        let object = self.leader.world.object(&service_in(path, "web"));
        let (workload, generation) = (object.workload.unwrap(), object.generation);
        let offered: u32 = offers.iter().map(|offer| offer.count).sum();
        let before = &state.seats[id].demand;
        assert!(
            offered == 0 || offered >= before[0].min_count(),
            "{id}: a part"
        );

        let live = state.live_tasks_of(workload);
        let slots: BTreeSet<u32> = live.map(|task| task.slot()).collect();
        let staying = state.live_tasks_of(workload);
        let staying = staying.filter(|task| task.stop().is_none());
        let staying: Vec<TaskId> = staying.map(|task| task.id()).collect();
        let wanted = usize::try_from(self.wanted[place]).unwrap();
        let missing = wanted.saturating_sub(staying.len());
        let places = offers.iter();
        let places = places.flat_map(|offer| (0..offer.count).map(move |_| offer));
        let free = (0..).filter(|slot| !slots.contains(slot));
        let launches = places.take(missing).zip(free);
        let launches = launches
            .map(|(offer, slot)| alone(launch(workload, offer.generation, slot, offer.agent)));
        let mut operations: Vec<Operation> = launches.collect();
        let launched = operations.len();
        let surplus = staying.into_iter().skip(wanted);
        let reason = StopReason::ScaledDown;
        operations.extend(surplus.map(|task| alone(Op::Kill { task, reason })));

        let left = u32::try_from(missing - launched).unwrap();
        let together = GangSpec {
            min: left,
            until: ClusterTime(u64::MAX),
        };
        let row = Demand {
            together: (place == 2).then_some(together),
            ..demand(1, workload, generation, left)
        };
        let rows: Vec<Demand> = (left > 0).then_some(row).into_iter().collect();
        if operations.is_empty() && **before == rows {
            return self.leader.nothing(turn);
        }
        let again = operations.clone();
        self.leader.count(turn, |request| {
            request.operations = operations;
            request.demand = Some(rows);
        });
        if is_twice {
            let again = CommitTurn {
                turn_no: turn.request.turn_no,
                operations: again,
                ..self.leader.world.turn(id)
            };
            let reply = self.leader.world.apply(Command::CommitTurn(again));
            assert!(matches!(reply, Reply::Void { .. }), "{reply:?}");
        }
        let state = &self.leader.world.state;
        assert_eq!(*state.seats[id].refusals, []);
        if launched > 0 {
            check_holdings(state, &id.namespace);
        }
    }

    /// Demands the impossible, launches without an offer, and stops tasks that are not its own.
    fn lie(&mut self, turn: &PlannedTurn, luck: usize) {
        let world = &self.leader.world;
        let own = world.workload(&service_in("liar", "web"));
        let gang = GangSpec {
            min: 2000,
            until: ClusterTime(u64::MAX),
        };
        let rows = vec![
            Demand {
                choices: u32::MAX,
                priority: i32::MAX,
                ..demand(1, own, 1, u32::MAX)
            },
            Demand {
                together: Some(gang),
                ..demand(2, own, 1, u32::MAX)
            },
            demand(3, WorkloadId(u64::MAX), u64::MAX, 1),
        ];
        let kill = Op::Kill {
            task: TaskId(1),
            reason: StopReason::Removed,
        };
        let operations = match luck % 2 {
            0 => vec![alone(launch(own, 1, 0, NOT_OFFERED)), alone(kill)],
            _ => Vec::new(),
        };
        let seat = &world.state.seats[&turn.request.seat];
        if operations.is_empty() && seat.refusals.is_empty() && *seat.demand == rows {
            return self.leader.nothing(turn);
        }
        self.leader.count(turn, |request| {
            request.operations = operations;
            request.demand = Some(rows);
        });
        assert_eq!(self.leader.world.live_in("liar"), 0);
    }

    /// Lets agents carry out their orders, enforces limits, and advances by hours.
    fn pass(&mut self, hours: u64) {
        let world = &mut self.leader.world;
        let live = world.state.tasks.iter();
        let live = live.filter(|task| {
            let agent = &world.state.agents[&task.agent()];
            agent.state == AgentState::Ready && !task.state().is_terminal()
        });
        let moves = live.filter_map(|task| match task.stop() {
            Some(_) => Some((task.id(), TaskState::Killed)),
            None => (!task.is_ready()).then_some((task.id(), TaskState::Running)),
        });
        let moves: Vec<(TaskId, TaskState)> = moves.collect();
        for (task, state) in moves {
            world.report_state(task, state);
        }
        // A namespace may have to wait for the agents of another one, and no longer.
        for _ in PATHS {
            if look(world) > 0 {
                settle_after(world, EVICTION_NOTICE.0);
            }
        }
        assert_eq!(look(world), 0, "there is no end of notices");
        settle_after(world, hours * HOUR);
    }
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(8))]

    #[test]
    fn over_months_no_seat_starves_or_exceeds_capacity_or_its_limit(
        steps in steps()
    ) {
        let mut scene = Scene::new();
        for step in &steps {
            scene.happen(step);
            scene.answer(step.luck);
            scene.pass(step.hours);
        }
        let state = &scene.leader.world.state;
        prop_assert!(through_snapshot(state) == *state);
    }
}
