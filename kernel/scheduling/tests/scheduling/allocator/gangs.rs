//! Gang scheduling, and the capacity that is reserved for gangs and for large tasks.

use std::collections::BTreeMap;

use kelson_model::agent::AgentState;
use kelson_model::id::TaskId;
use kelson_model::task::TaskState;
use kelson_model::time::ClusterTime;
use kelson_scheduler_api::{Demand, GangSpec, Offer, Operation};
use kelson_scheduling::explain::explain_object;
use kelson_scheduling::round::{PlannedTurn, overlooked_seats};
use kelson_state::command::{Command, CommitTurn};
use proptest::prelude::*;
use serde_json::{Value, json};

use crate::allocator::priorities::{allow, ranked};
use crate::leader::Leader;
use crate::support::world::{counted, demand, launch, seat, service_in, template, volume_agent};

/// The size of the gang, and the time until which capacity may be reserved for it.
pub(crate) fn gang(min: u32, until: u64) -> Option<GangSpec> {
    Some(GangSpec {
        min,
        until: ClusterTime(until),
    })
}

/// Gives a namespace a workload that wants this many tasks of so many cpus.
pub(crate) fn want(
    leader: &mut Leader,
    namespace: &str,
    cpus: u64,
    count: u32,
    together: Option<GangSpec>,
) {
    want_such(
        leader,
        namespace,
        template("a", cpus * 1000, 1),
        count,
        together,
    );
}

/// Gives a namespace a workload with this specification that wants this many tasks.
pub(crate) fn want_such(
    leader: &mut Leader,
    namespace: &str,
    spec: Value,
    count: u32,
    together: Option<GangSpec>,
) {
    let key = service_in(namespace, "web");
    let workload = leader.world.serve(&key, spec);
    let row = Demand {
        together,
        ..demand(1, workload, 1, count)
    };
    let turn = CommitTurn {
        demand: Some(vec![row]),
        ..leader.world.turn(&seat(namespace))
    };
    counted(leader.world.apply(Command::CommitTurn(turn)));
}

/// The number of tasks that fit a turn's offers.
pub(crate) fn tasks(turn: &PlannedTurn) -> u32 {
    turn.request.offers.iter().map(|offer| offer.count).sum()
}

/// What one round offers, such as `a: 4`. No turn takes anything.
pub(crate) fn offers(leader: &mut Leader) -> String {
    let turns = leader.plan().turns;
    let mut offers = Vec::new();
    for turn in &turns {
        if tasks(turn) > 0 {
            let namespace = &turn.request.seat.namespace;
            offers.push(format!("{namespace}: {}", tasks(turn)));
        }
        leader.nothing(turn);
    }
    offers.join(", ")
}

/// Launches for all that a turn is offered, in one group.
pub(crate) fn launches(leader: &Leader, turn: &PlannedTurn) -> Vec<Operation> {
    let first = u32::try_from(leader.world.state.last_task.0).unwrap();
    let offers = turn.request.offers.iter();
    let places = offers.flat_map(|offer| (0..offer.count).map(move |_| offer));
    let operation = |(slot, offer): (u32, &Offer)| Operation {
        group: 1,
        op: launch(offer.workload, offer.generation, slot, offer.agent),
    };
    (first..).zip(places).map(operation).collect()
}

#[test]
fn a_gang_is_offered_places_for_all_or_for_none() {
    let mut leader = Leader::new();
    for _ in 0..3 {
        leader.world.agent(1, 1024);
    }
    want(&mut leader, "a", 1, 6, gang(4, 0));
    let turn = leader.one();
    assert_eq!(tasks(&turn), 0, "three have a place");
    leader.nothing(&turn);
    leader.world.agent(2, 1024);
    assert_eq!(offers(&mut leader), "a: 5", "as many as there is room for");
}

#[test]
fn fifty_tasks_on_ten_agents_start_in_one_entry_or_none_does() {
    for is_one_away in [false, true] {
        let mut leader = Leader::new();
        let agents = [0; 10].map(|_| leader.world.agent(5, 1024));
        want(&mut leader, "a", 1, 50, gang(50, 0));
        let turn = leader.one();
        assert_eq!((tasks(&turn), turn.request.offers.len()), (50, 10));
        if is_one_away {
            leader.world.set_agent(agents[3], AgentState::Unreachable);
        }
        let operations = launches(&leader, &turn);
        leader.count(&turn, |request| request.operations = operations);
        let started = if is_one_away { 0 } else { 50 };
        assert_eq!(leader.world.live_in("a"), started);
    }
}

/// Four agents of one CPU each, one of which has a task; `a` wants a gang of four, and then `b`
/// wants one task. Returns the task that blocks the gang.
fn one_in_the_way(leader: &mut Leader, until: u64) -> TaskId {
    let agents = [0; 4].map(|_| leader.world.agent(1, 1024));
    let busy = service_in("busy", "web");
    leader.world.serve(&busy, template("a", 1000, 1));
    let task = leader.world.launch(&busy, 0, agents[0]);
    want(leader, "a", 1, 4, gang(4, until));
    leader.settle();
    want(leader, "b", 1, 1, None);
    task
}

#[test]
fn free_capacity_is_reserved_for_a_gang_until_it_suffices() {
    let mut leader = Leader::new();
    let until = leader.world.now.0 + 5000;
    let task = one_in_the_way(&mut leader, until);
    assert_eq!(offers(&mut leader), "");
    leader.world.report_state(task, TaskState::Finished);
    assert_eq!(offers(&mut leader), "a: 4");
}

#[test]
fn reserved_capacity_is_released_when_the_gang_times_out() {
    let mut leader = Leader::new();
    let until = leader.world.now.0 + 5000;
    one_in_the_way(&mut leader, until);
    assert_eq!(offers(&mut leader), "");
    let round = leader.plan();
    assert!(round.turns.is_empty());
    assert_eq!(round.wake_at, Some(ClusterTime(until)));
    leader.world.now = ClusterTime(until);
    assert_eq!(offers(&mut leader), "b: 1");
}

#[test]
fn capacity_reserved_for_a_gang_is_not_offered_as_a_choice() {
    let mut leader = Leader::new();
    let until = leader.world.now.0 + 5000;
    let agents = [0; 3].map(|_| leader.world.agent(2, 1024));
    let busy = service_in("busy", "web");
    leader.world.serve(&busy, template("a", 1000, 1));
    leader.world.launch(&busy, 0, agents[0]);
    want(&mut leader, "a", 2, 3, gang(3, until));
    leader.settle();
    want(&mut leader, "b", 1, 1, None);
    leader.world.choose(&seat("b"), 3);
    assert_eq!(offers(&mut leader), "b: 1");
    leader.world.now = ClusterTime(until);
    assert_eq!(offers(&mut leader), "b: 2", "those that it has not left");
}

#[test]
fn a_gang_is_offered_what_it_needs_though_its_scheduler_wants_to_choose() {
    let mut leader = Leader::new();
    for _ in 0..4 {
        leader.world.agent(1, 1024);
    }
    want(&mut leader, "a", 1, 2, gang(2, 0));
    leader.world.choose(&seat("a"), 4);
    assert_eq!(offers(&mut leader), "a: 2");
}

#[test]
fn capacity_reserved_for_a_gang_is_available_to_a_higher_priority() {
    let mut leader = Leader::new();
    let until = leader.world.now.0 + 5000;
    one_in_the_way(&mut leader, until);
    assert_eq!(offers(&mut leader), "");
    allow(&mut leader.world, "urgent", json!({"maxPriority": 1}));
    want_such(&mut leader, "urgent", ranked(1, 1), 1, None);
    assert_eq!(offers(&mut leader), "urgent: 1");
}

#[test]
fn capacity_is_reserved_for_the_highest_priority_regardless_of_arrival() {
    let mut leader = Leader::new();
    let until = leader.world.now.0 + 5000;
    let task = one_in_the_way(&mut leader, until);
    assert_eq!(offers(&mut leader), "");
    for namespace in ["urgent", "other"] {
        allow(&mut leader.world, namespace, json!({"maxPriority": 1}));
    }
    want_such(&mut leader, "urgent", ranked(4, 1), 4, gang(4, until));
    leader.settle();
    want_such(&mut leader, "other", ranked(1, 1), 1, None);
    assert_eq!(offers(&mut leader), "");
    leader.world.report_state(task, TaskState::Finished);
    assert_eq!(offers(&mut leader), "urgent: 4");
}

#[test]
fn nothing_is_reserved_for_a_gang_larger_than_the_cluster() {
    let mut leader = Leader::new();
    for _ in 0..3 {
        leader.world.agent(1, 1024);
    }
    want(&mut leader, "a", 1, 4, gang(4, u64::MAX));
    leader.settle();
    want(&mut leader, "b", 1, 3, None);
    assert_eq!(offers(&mut leader), "b: 3");
}

#[test]
fn nothing_is_reserved_for_a_gang_whose_constraints_leave_it_too_few_places() {
    let constraints = [
        json!({"attribute": "machine", "is": "m0"}),
        json!({"attribute": "machine", "unique": true}),
        json!({"attribute": "machine", "cluster": true}),
    ];
    for constraint in constraints {
        let mut leader = Leader::new();
        for name in ["m0", "m1"] {
            let mut description = volume_agent(2, 1024);
            description.name = name.to_owned();
            leader.world.attach(description);
        }
        let mut spec = template("a", 1000, 1);
        spec["placement"] = json!({"constraints": [constraint]});
        want_such(&mut leader, "a", spec, 3, gang(3, u64::MAX));
        leader.settle();
        want(&mut leader, "b", 1, 4, None);
        assert_eq!(offers(&mut leader), "b: 4", "{constraint}");
    }
}

#[test]
fn an_agent_that_is_emptied_keeps_what_is_reserved_there_for_its_owner() {
    let mut leader = Leader::new();
    let agent = leader.world.agent(4, 1024);
    leader.world.agent(0, 1024);
    let resources = json!({"cpus": "2", "memory": "2Mi"});
    let reserved = json!({"name": "db", "agents": 1, "resources": resources});
    allow(
        &mut leader.world,
        "shop",
        json!({"reservations": [reserved]}),
    );
    let busy = service_in("busy", "web");
    leader.world.serve(&busy, template("a", 1000, 1));
    let tasks = [0, 1].map(|slot| leader.world.launch(&busy, slot, agent));
    leader.settle();
    leader.world.report_state(tasks[0], TaskState::Finished);
    want(&mut leader, "a", 2, 1, gang(1, u64::MAX));
    leader.settle();
    want(&mut leader, "b", 1, 1, None);
    assert_eq!(offers(&mut leader), "", "it is emptied");
    want(&mut leader, "shop", 1, 3, None);
    assert_eq!(offers(&mut leader), "shop: 2");
}

#[test]
fn why_reports_how_many_of_a_gang_fit_and_for_whom_capacity_is_reserved() {
    let mut leader = Leader::new();
    let until = leader.world.now.0 + 5000;
    one_in_the_way(&mut leader, until);
    offers(&mut leader);
    let reported = |namespace: &str| -> BTreeMap<String, String> {
        let (world, key) = (&leader.world, service_in(namespace, "web"));
        let lines = explain_object(&world.state, &leader.memory, &key, world.now).unwrap();
        let lines = lines.into_iter();
        lines.map(|line| (line.reason, line.message)).collect()
    };
    let (a, b) = (reported("a"), reported("b"));
    assert!(a["Gang"].ends_with("3 of 4 fit"), "{a:?}");
    assert!(
        a["RoomHeldBack"].contains("for it, for up to 5 s more"),
        "{a:?}"
    );
    assert!(
        b["RoomHeldBack"].contains("for Service a/web first"),
        "{b:?}"
    );
    let (world, key) = (&leader.world, service_in("b", "web"));
    let state = world.state.redacted_for(&key.namespace);
    let lines = explain_object(&state, &leader.memory, &key, world.now);
    let b = format!("{lines:?}");
    assert!(b.contains("of another namespace first"), "{b}");
}

#[test]
fn on_a_full_cluster_a_gang_gets_no_hint_for_a_single_task() {
    let mut leader = Leader::new();
    let agent = leader.world.agent(2, 1024);
    let busy = service_in("busy", "web");
    leader.world.serve(&busy, template("a", 2000, 1));
    leader.world.launch(&busy, 0, agent);
    want(&mut leader, "a", 1, 2, gang(2, 0));
    let (world, key) = (&leader.world, service_in("a", "web"));
    let lines = explain_object(&world.state, &leader.memory, &key, world.now).unwrap();
    let (reason, reported) = (&lines[0].reason, &lines[0].message);
    assert_eq!(reason, "Gang");
    assert!(reported.contains("0 of 2 fit; none of"), "{reported}");
    assert!(!reported.contains("would start"), "{reported}");
}

#[test]
fn why_names_the_limit_that_admits_only_part_of_a_gang() {
    let mut leader = Leader::new();
    leader.world.agent(8, 1024);
    allow(&mut leader.world, "a", json!({"limit": {"cpus": "4"}}));
    want(&mut leader, "a", 1, 6, gang(6, 0));
    let state = &leader.world.state;
    let why = kelson_scheduling::explain::explain_demand(state, &state.seats[&seat("a")].demand[0]);
    let message = "of its quota of 4 cpus, and they need 6 cpus";
    assert!(why.message.ends_with(message), "{}", why.message);
}

/// The longest time that a task of a scene runs, in steps.
const LONGEST: usize = 8;

/// Three agents of four cpus each, and schedulers that take whatever they are offered. `small`
/// always wants more tasks of one cpu.
struct Scene {
    leader: Leader,
    step: usize,
    /// How long tasks run, in turn.
    lives: Vec<usize>,
    /// What runs, and in which step it ends.
    running: Vec<(TaskId, usize)>,
}

impl Scene {
    fn new(lives: Vec<usize>) -> Self {
        let mut leader = Leader::new();
        for _ in 0..3 {
            leader.world.agent(4, 1024);
        }
        want(&mut leader, "small", 1, 12, None);
        let mut scene = Self {
            leader,
            step: 0,
            lives,
            running: Vec::new(),
        };
        scene.pass();
        scene
    }

    /// Advances one second, in which tasks end, and then lets every seat take its offers. Returns
    /// how many tasks each namespace has started.
    fn pass(&mut self) -> BTreeMap<String, u32> {
        self.step += 1;
        self.leader.world.wait(1000);
        let running = std::mem::take(&mut self.running).into_iter();
        let (over, running): (Vec<_>, Vec<_>) = running.partition(|(_, end)| *end <= self.step);
        self.running = running;
        for (task, _) in over {
            self.leader.world.report_state(task, TaskState::Finished);
        }
        let mut started = BTreeMap::new();
        for _ in 0..50 {
            let round = self.leader.plan();
            if round.turns.is_empty() {
                let (world, memory) = (&self.leader.world, &self.leader.memory);
                let overlooked = overlooked_seats(&world.state, memory, &round, world.now);
                assert_eq!(overlooked, [] as [String; 0]);
                return started;
            }
            for turn in &round.turns {
                if let count @ 1.. = self.take(turn) {
                    let namespace = turn.request.seat.namespace.to_string();
                    *started.entry(namespace).or_default() += count;
                }
            }
        }
        panic!("there is no end of rounds");
    }

    /// Launches all that a turn is offered, which must be enough to start with, and must fit.
    fn take(&mut self, turn: &PlannedTurn) -> u32 {
        let count = tasks(turn);
        if count == 0 {
            self.leader.nothing(turn);
            return 0;
        }
        let id = &turn.request.seat;
        let wanted = self.leader.world.state.seats[id].demand[0].min_count();
        assert!(count >= wanted, "{id} is offered {count} of {wanted}");
        let operations = launches(&self.leader, turn);
        let first = self.leader.world.state.last_task.0 + 1;
        self.leader.count(turn, |request| {
            request.operations = operations;
            request.demand = (*id != seat("small")).then(Vec::new);
        });
        let state = &self.leader.world.state;
        assert_eq!(*state.seats[id].refusals, []);
        for task in first..=state.last_task.0 {
            let place = usize::try_from(task).unwrap() % self.lives.len();
            let end = self.step + self.lives[place];
            self.running.push((TaskId(task), end));
        }
        count
    }
}

fn lives() -> impl Strategy<Value = Vec<usize>> {
    prop::collection::vec(1..=LONGEST, 1..20)
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(16))]

    #[test]
    fn gangs_start_whole_and_none_starves_behind_another_or_behind_small_tasks(
        gangs in prop::collection::vec((1u32..=6, 1u64..=2), 1..4),
        lives in lives(),
    ) {
        let mut scene = Scene::new(lives);
        for (namespace, (min, cpus)) in ["a", "b", "c"].into_iter().zip(&gangs) {
            want(&mut scene.leader, namespace, *cpus, *min, gang(*min, u64::MAX));
        }
        let mut waiting = gangs.len();
        // For each, one agent after the other is emptied; then nothing is reserved for a while.
        for _ in 0..gangs.len() * 5 * LONGEST {
            let started = scene.pass();
            waiting -= started.keys().filter(|namespace| *namespace != "small").count();
        }
        prop_assert_eq!(waiting, 0);
    }

    #[test]
    fn a_large_task_gets_an_agent_once_small_ones_were_faster_in_ten_rounds(lives in lives()) {
        let mut scene = Scene::new(lives);
        want(&mut scene.leader, "large", 4, 1, None);
        let (mut rounds, mut since) = (0, 0);
        loop {
            let started = scene.pass();
            if started.contains_key("large") {
                break;
            }
            // The first of them is where it was passed over for the first time, and after the last
            // one no small task is started on the agent that is emptied for it.
            rounds += usize::from(started.contains_key("small"));
            since += usize::from(rounds > 11);
            prop_assert!(since <= LONGEST + 1, "it waits after {} rounds", rounds);
        }
    }
}
