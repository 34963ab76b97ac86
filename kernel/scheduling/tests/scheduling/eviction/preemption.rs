//! Which tasks a higher priority preempts, and what becomes of their capacity.

use std::collections::BTreeSet;

use kelson_model::id::{AgentId, TaskId};
use kelson_model::object::ObjectKey;
use kelson_model::request::DrainAgent;
use kelson_model::task::{CheckState, StopReason, TaskState};
use kelson_model::time::ClusterTime;
use kelson_scheduler_api::{Demand, GangSpec};
use kelson_scheduling::explain::explain_object;
use kelson_scheduling::preemption::PreemptionPlanner;
use kelson_scheduling::round::RoundMemory;
use kelson_state::command::{Command, CommitTurn, Preempt, ProcessAgentDeadlines};
use kelson_state::report::task_row;
use serde_json::{Value, json};

use crate::allocator::priorities::{allow, ranked, want};
use crate::leader::{Leader, offered};
use crate::support::world::{
    World, counted, demand, seat, service_in, status, template, through_snapshot, with_volume,
};

/// Runs healthy tasks of one cpu on an agent.
pub(super) fn fill(
    world: &mut World,
    namespace: &str,
    spec: Value,
    agent: AgentId,
    count: u32,
) -> Vec<TaskId> {
    let key = service_in(namespace, "web");
    world.serve(&key, spec);
    let tasks: Vec<TaskId> = (0..count)
        .map(|slot| world.launch(&key, slot, agent))
        .collect();
    tasks
        .iter()
        .for_each(|task| world.report_state(*task, TaskState::Running));
    tasks
}

/// A Service with this disruption budget.
fn sparing(instances: u32, priority: i32, most: Value) -> Value {
    let mut spec = ranked(instances, priority);
    spec["update"] = json!({"maxUnavailable": most});
    spec
}

/// Preempts wherever the leader would.
pub(super) fn look(world: &mut World) -> usize {
    look_with(&mut PreemptionPlanner::default(), world)
}

/// The same, by a leader that remembers its earlier passes.
fn look_with(lookout: &mut PreemptionPlanner, world: &mut World) -> usize {
    let wanted = lookout.plan(&world.state, world.now);
    let count = wanted.len();
    for preempt in wanted {
        world.done(Command::Preempt(preempt));
    }
    count
}

pub(super) fn settle(world: &mut World, agent: AgentId) {
    let agents = vec![agent];
    world.done(Command::ProcessAgentDeadlines(ProcessAgentDeadlines {
        agents,
    }));
}

/// The victims on an agent.
pub(super) fn leaving(world: &World, agent: AgentId) -> Vec<TaskId> {
    let agent = world.the_agent(agent);
    let mut leaving = agent
        .claim
        .as_ref()
        .map_or_else(Vec::new, |claim| claim.leaving.clone());
    leaving.sort();
    leaving
}

/// The output of `why`, by reason.
fn why(world: &World, key: &ObjectKey, reason: &str) -> Option<String> {
    let lines = explain_object(&world.state, &RoundMemory::default(), key, world.now);
    let mut lines = lines.unwrap().into_iter();
    let line = lines.find(|line| line.reason == reason);
    line.map(|line| line.message)
}

/// A cluster in which `shop` comes first.
pub(super) fn urgent_shop() -> Leader {
    let mut leader = Leader::new();
    let spec = json!({"maxPriority": 100, "preempts": true});
    allow(&mut leader.world, "shop", spec);
    leader
}

#[test]
fn others_are_preempted_after_a_notice_and_the_capacity_goes_to_the_demand() {
    let mut leader = urgent_shop();
    let agent = leader.world.agent(2, 4096);
    let world = &mut leader.world;
    let [old, young] = fill(world, "data", ranked(2, 0), agent, 2)[..] else {
        panic!("not two tasks");
    };
    let workload = want(world, "shop", 1, 100);
    assert_eq!(look(world), 1);
    assert_eq!(leaving(world, agent), [young]);
    assert_eq!(look(world), 0, "nobody is asked twice");
    assert!(through_snapshot(&world.state) == world.state);
    let (data, shop) = (service_in("data", "web"), service_in("shop", "web"));
    assert_eq!(
        why(world, &data, "GivesWay").unwrap(),
        "web.1 on agt_1 to be preempted by Service shop/web, which has priority 100; remaining tasks are stopped in 10s"
    );
    assert_eq!(
        why(world, &shop, "MakesRoom").unwrap(),
        "1 task to start on agt_1 once tasks of Service data/web are preempted"
    );
    for (key, other) in [(&data, "shop"), (&shop, "data")] {
        let state = world.state.redacted_for(&key.namespace);
        let explanation = explain_object(&state, &RoundMemory::default(), key, world.now);
        let explanation = format!("{explanation:?}");
        assert!(
            explanation.contains("preempted") && !explanation.contains(other),
            "{explanation}"
        );
    }
    let row = task_row(&world.state, world.seen(young));
    assert_eq!(row.message.unwrap(), "is preempted by Service shop/web");
    let unnamed = "is preempted by an object of another namespace";
    let row = task_row(&world.state.with_reader(&data.namespace), world.seen(young));
    assert_eq!(row.message.unwrap(), unnamed);
    let event = world.state.events.iter().find(|it| it.reason == "GivesWay");
    assert!(event.unwrap().message.contains(unnamed), "{event:?}");
    world.wait(9999);
    settle(world, agent);
    assert_eq!(world.task(young).stop, None);
    world.wait(1);
    settle(world, agent);
    assert_eq!(
        world.task(young).stop.unwrap().reason,
        StopReason::Preempted
    );
    world.report_state(young, TaskState::Killed);
    // Its own Service wants the capacity back, and is not served first.
    want(world, "data", 1, 0);
    let turns = leader.plan().turns;
    let offers = turns.iter().filter(|turn| !offered(turn).is_empty());
    let [turn] = offers.collect::<Vec<_>>()[..] else {
        panic!("not one seat is offered room");
    };
    assert_eq!(
        (&turn.request.seat, &*offered(turn)),
        (&seat("shop"), &[(agent, 1)][..])
    );
    let world = &mut leader.world;
    world.launch(&shop, 0, agent);
    assert_eq!(world.the_agent(agent).claim, None);
    assert_eq!(world.state.live_tasks_of(workload).count(), 1);
    assert_eq!(world.task(old).stop, None);
}

#[test]
fn preempted_capacity_is_all_that_its_demand_is_offered_and_no_choice_for_others() {
    let mut leader = urgent_shop();
    let world = &mut leader.world;
    let full = world.agent(1, 4096);
    let task = fill(world, "data", ranked(1, 0), full, 1)[0];
    for (namespace, priority) in [("shop", 100), ("other", 0)] {
        want(world, namespace, 1, priority);
        world.choose(&seat(namespace), 3);
    }
    assert_eq!(look(world), 1);
    world.report_state(task, TaskState::Killed);
    let free = [0; 2].map(|_| world.agent(1, 4096));
    let turns = leader.plan().turns;
    let agents_of = |namespace: &str| -> BTreeSet<AgentId> {
        let turn = turns.iter().find(|it| it.request.seat == seat(namespace));
        let offers = offered(turn.unwrap()).into_iter();
        offers.map(|(agent, _)| agent).collect()
    };
    assert_eq!(agents_of("shop"), BTreeSet::from([full]));
    assert_eq!(agents_of("other"), BTreeSet::from(free));
}

#[test]
fn the_lowest_priority_goes_first_and_then_the_fewest_tasks() {
    let scene = |cpus: u64| {
        let mut world = urgent_shop().world;
        let agent = world.agent(6, 65_536);
        let revocable = fill(&mut world, "rest", ranked(1, -5), agent, 1);
        let mut large = ranked(1, 0);
        large["resources"]["cpus"] = json!("3");
        let large = fill(&mut world, "large", large, agent, 1);
        fill(&mut world, "small", ranked(2, 0), agent, 2);
        let mut wanted = ranked(1, 100);
        wanted["resources"]["cpus"] = json!(cpus.to_string());
        let workload = world.serve(&service_in("shop", "web"), wanted);
        let turn = CommitTurn {
            demand: Some(vec![demand(1, workload, 1, 1)]),
            ..world.turn(&seat("shop"))
        };
        counted(world.apply(Command::CommitTurn(turn)));
        look(&mut world);
        (leaving(&world, agent), revocable, large)
    };
    let (gone, revocable, _) = scene(1);
    assert_eq!(gone, revocable);
    for cpus in [2, 3] {
        let (gone, _, large) = scene(cpus);
        assert_eq!(
            gone, large,
            "one instead of several, and nobody who could stay"
        );
    }
}

#[test]
fn only_revocable_tasks_are_preempted_by_default() {
    let mut world = World::new();
    let agent = world.agent(2, 4096);
    allow(&mut world, "shop", json!({"maxPriority": 100}));
    fill(&mut world, "data", ranked(1, 0), agent, 1);
    let rest = fill(&mut world, "rest", ranked(1, -1), agent, 1);
    want(&mut world, "shop", 2, 100);
    look(&mut world);
    assert_eq!(leaving(&world, agent), rest);
    world.report_state(rest[0], TaskState::Killed);
    world.launch(&service_in("shop", "web"), 0, agent);
    want(&mut world, "shop", 1, 100);
    assert_eq!(look(&mut world), 0);
    let waits = why(&world, &service_in("shop", "web"), "NoRoom").unwrap();
    assert!(
        waits.ends_with("because no Namespace sets `preempts: true`"),
        "{waits}"
    );
    // Nor does a revocable task or an equal priority preempt.
    want(&mut world, "rest", 1, -1);
    want(&mut world, "other", 1, 0);
    assert_eq!(look(&mut world), 0);
}

#[test]
fn a_service_loses_no_more_tasks_than_its_disruption_budget() {
    for (most, gone) in [
        (json!(0), 0),
        (json!(1), 1),
        (json!("50%"), 2),
        (json!(9), 4),
    ] {
        let mut world = urgent_shop().world;
        let agents = [world.agent(2, 4096), world.agent(2, 4096)];
        let spec = sparing(4, 0, most.clone());
        fill(&mut world, "data", spec, agents[0], 2);
        let key = service_in("data", "web");
        for slot in [2, 3] {
            let task = world.launch(&key, slot, agents[1]);
            world.report_state(task, TaskState::Running);
        }
        want(&mut world, "shop", 4, 100);
        for _ in 0..3 {
            look(&mut world);
        }
        let all = agents.map(|agent| leaving(&world, agent).len());
        assert_eq!(all.iter().sum::<usize>(), gone, "{most}");
    }
}

#[test]
fn preemption_stops_at_the_limit_of_the_namespace() {
    let mut world = World::new();
    let limit = |world: &mut World, cpus: &str| {
        let spec = json!({"maxPriority": 100, "limit": {"cpus": cpus}});
        allow(world, "shop", spec);
    };
    limit(&mut world, "2");
    let agents = [world.agent(4, 4096), world.agent(4, 4096)];
    for (namespace, agent) in ["rest", "more"].into_iter().zip(agents) {
        fill(&mut world, namespace, ranked(4, -1), agent, 4);
    }
    let shop = service_in("shop", "web");
    for namespace in ["shop", "shop/checkout"] {
        want(&mut world, namespace, 4, 0);
    }
    let gone = |world: &World| -> usize {
        let gone = agents.map(|agent| leaving(world, agent).len());
        gone.iter().sum()
    };
    for _ in 0..3 {
        look(&mut world);
        assert_eq!(gone(&world), 2);
    }
    let waits = why(&world, &shop, "MakesRoom").unwrap();
    assert!(waits.starts_with("2 tasks to start"), "{waits}");
    limit(&mut world, "0");
    assert!(why(&world, &shop, "Limit").is_some());
    agents
        .into_iter()
        .for_each(|agent| settle(&mut world, agent));
    assert_eq!(gone(&world), 0);
}

#[test]
fn a_task_that_was_never_placed_is_not_unavailable_and_one_that_ended_is() {
    let mut world = urgent_shop().world;
    let agent = world.agent(4, 4096);
    fill(&mut world, "data", sparing(12, 0, json!("50%")), agent, 4);
    want(&mut world, "shop", 4, 100);
    look(&mut world);
    let gone = leaving(&world, agent);
    assert_eq!(gone.len(), 2);
    for (slot, task) in (0..).zip(gone) {
        world.report_state(task, TaskState::Killed);
        world.launch(&service_in("shop", "web"), slot, agent);
    }
    want(&mut world, "shop", 2, 100);
    assert_eq!(look(&mut world), 0);
}

#[test]
fn a_victim_stays_if_its_capacity_is_no_longer_needed() {
    let stays = |end: &dyn Fn(&mut World, AgentId)| {
        let mut world = urgent_shop().world;
        let agent = world.agent(1, 4096);
        let task = fill(&mut world, "data", ranked(1, 0), agent, 1)[0];
        want(&mut world, "shop", 1, 100);
        look(&mut world);
        assert!(world.state.eviction_deadline(world.seen(task)).is_some());
        let before = world.state.index;
        end(&mut world, agent);
        let due = world.state.next_deadline(&world.the_agent(agent));
        assert!(
            due.is_some_and(|at| at <= world.now),
            "it is noticed at once"
        );
        settle(&mut world, agent);
        assert_eq!(world.the_agent(agent).claim, None);
        assert_eq!(world.state.eviction_deadline(world.seen(task)), None);
        assert!(world.seen(task).changed() > before, "its scheduler is told");
        assert_eq!(world.task(task).stop, None);
    };
    stays(&|world, _| {
        want(world, "shop", 0, 100);
    });
    stays(&|world, agent| {
        world.done(Command::DrainAgent(DrainAgent {
            agent,
            reason: String::new(),
            deadline: None,
        }));
    });
}

#[test]
fn no_task_is_preempted_while_capacity_is_pending_or_for_a_crash_loop() {
    let mut world = urgent_shop().world;
    let agent = world.agent(2, 4096);
    let tasks = fill(&mut world, "data", ranked(2, 0), agent, 2);
    want(&mut world, "shop", 1, 100);
    world.kill(tasks[0], StopReason::ScaledDown);
    assert_eq!(look(&mut world), 0);
    world.report_state(tasks[0], TaskState::Killed);
    let key = service_in("shop", "web");
    for _ in 0..3 {
        assert_eq!(look(&mut world), 0, "there is room");
        let task = world.launch(&key, 0, agent);
        world.report_state(task, TaskState::Failed);
    }
    world.launch(&service_in("data", "web"), 2, agent);
    assert_eq!(look(&mut world), 0);
    // Another version may do better.
    let mut other = ranked(1, 100);
    other["run"]["command"] = json!("b");
    world.serve(&key, other);
    let generation = world.object(&key).generation;
    let mut rows = world.state.seats[&seat("shop")].demand.to_vec();
    rows[0].generation = generation;
    let turn = CommitTurn {
        demand: Some(rows),
        ..world.turn(&seat("shop"))
    };
    counted(world.apply(Command::CommitTurn(turn)));
    assert_eq!(look(&mut world), 1);
}

/// Changes the demand of `shop`.
fn restate(world: &mut World, change: impl FnOnce(&mut Demand)) {
    let mut rows = world.state.seats[&seat("shop")].demand.to_vec();
    change(&mut rows[0]);
    let turn = CommitTurn {
        demand: Some(rows),
        ..world.turn(&seat("shop"))
    };
    counted(world.apply(Command::CommitTurn(turn)));
}

/// Makes `shop` demand a gang of this size.
fn want_together(world: &mut World, count: u32) {
    restate(world, |row| {
        row.count = count;
        row.together = Some(GangSpec {
            min: count,
            until: ClusterTime(u64::MAX),
        });
    });
}

#[test]
fn no_task_is_preempted_for_a_non_preempting_demand_and_pending_victims_stay() {
    let mut world = urgent_shop().world;
    let agent = world.agent(1, 4096);
    fill(&mut world, "rest", ranked(1, -1), agent, 1);
    want(&mut world, "shop", 1, 100);
    assert_eq!(look(&mut world), 1);
    restate(&mut world, |row| row.spares_others = true);
    settle(&mut world, agent);
    assert_eq!(world.the_agent(agent).claim, None);
    assert_eq!(look(&mut world), 0);
    world.done(Command::Preempt(Preempt {
        seat: seat("shop"),
        key: 1,
        agents: vec![agent],
    }));
    assert_eq!(world.the_agent(agent).claim, None);
    let waits = why(&world, &service_in("shop", "web"), "NoRoom").unwrap();
    assert!(
        waits.ends_with("because the scheduler does not request preemption"),
        "{waits}"
    );
}

#[test]
fn tasks_are_preempted_for_a_whole_gang_and_free_capacity_is_reserved_until_it_suffices() {
    let mut leader = urgent_shop();
    let agents = [0; 2].map(|_| leader.world.agent(2, 4096));
    let world = &mut leader.world;
    let rest = fill(world, "rest", ranked(2, -1), agents[0], 2);
    // One without a disruption budget, beside which one task fits.
    fill(world, "data", sparing(1, 0, json!(0)), agents[1], 1);
    want(world, "shop", 4, 100);
    want_together(world, 4);
    assert_eq!(look(world), 0, "one of four would have no place");
    want_together(world, 3);
    assert_eq!(look(world), 1);
    assert_eq!(leaving(world, agents[0]), rest);
    let claims = agents.map(|agent| world.the_agent(agent).claim.clone().unwrap());
    assert_eq!(claims.map(|claim| claim.count), [2, 1]);
    assert_eq!(look(world), 0, "nobody is asked twice");
    assert!(through_snapshot(&world.state) == world.state);

    leader.wanting("other", 1);
    for turn in &leader.plan().turns {
        assert!(offered(turn).is_empty());
        leader.nothing(turn);
    }
    for task in rest {
        leader.world.report_state(task, TaskState::Killed);
    }
    leader.world.wait(200);
    let turns = leader.plan().turns;
    let offers = turns.iter().filter(|turn| !offered(turn).is_empty());
    let [turn] = offers.collect::<Vec<_>>()[..] else {
        panic!("not one seat is offered room");
    };
    assert_eq!(turn.request.seat, seat("shop"));
    assert_eq!(offered(turn), [(agents[0], 2), (agents[1], 1)]);
    for (slot, agent) in (0..).zip([agents[0], agents[0], agents[1]]) {
        leader.world.launch(&service_in("shop", "web"), slot, agent);
    }
    let claims = agents.map(|agent| leader.world.the_agent(agent).claim.clone());
    assert_eq!(claims, [None, None]);
}

#[test]
fn an_agent_with_capacity_reserved_for_a_gang_counts_once() {
    let mut world = urgent_shop().world;
    let agent = world.agent(2, 4096);
    let rest = fill(&mut world, "rest", ranked(1, -1), agent, 1);
    let reserved = json!([{"name": "db", "resources": {"memory": "1Gi"}}]);
    let spec = json!({"maxPriority": 100, "reservations": reserved});
    allow(&mut world, "shop", spec);
    want(&mut world, "shop", 2, 100);
    want_together(&mut world, 2);
    assert_eq!(look(&mut world), 1);
    assert_eq!(leaving(&world, agent), rest);
}

#[test]
fn a_victim_stays_if_the_whole_gang_would_not_fit() {
    let mut world = urgent_shop().world;
    let agents = [0; 2].map(|_| world.agent(1, 4096));
    let tasks = ["rest", "more"].map(|namespace| {
        let agent = agents[usize::from(namespace == "more")];
        fill(&mut world, namespace, ranked(1, -1), agent, 1)[0]
    });
    want(&mut world, "shop", 2, 100);
    want_together(&mut world, 2);
    assert_eq!(look(&mut world), 1);
    let gone = agents.map(|agent| leaving(&world, agent));
    assert_eq!(gone, tasks.map(|task| vec![task]));
    world.done(Command::DrainAgent(DrainAgent {
        agent: agents[1],
        reason: String::new(),
        deadline: None,
    }));
    world.wait(10_000);
    settle(&mut world, agents[0]);
    assert_eq!(world.the_agent(agents[0]).claim, None);
    assert_eq!(world.task(tasks[0]).stop, None);
}

#[test]
fn no_capacity_is_reserved_for_a_demand_that_preempts() {
    for is_made in [false, true] {
        let mut leader = urgent_shop();
        let agent = leader.world.agent(2, 4096);
        fill(&mut leader.world, "rest", ranked(2, -1), agent, 2);
        want(&mut leader.world, "shop", 1, 100);
        if is_made {
            assert_eq!(look(&mut leader.world), 1);
        }
        want_together(&mut leader.world, 2);
        leader.settle();
        leader.wanting("other", 1);
        leader.settle();
        assert_eq!(leader.memory.precedence_holder().is_none(), is_made);
    }
}

#[test]
fn victims_are_chosen_when_it_is_applied() {
    let mut world = urgent_shop().world;
    let agent = world.agent(1, 4096);
    fill(&mut world, "data", ranked(1, 0), agent, 1);
    want(&mut world, "shop", 1, 0);
    let ask = |key| {
        Command::Preempt(Preempt {
            seat: seat("shop"),
            key,
            agents: vec![AgentId(99), agent],
        })
    };
    for key in [1, 2] {
        world.done(ask(key));
        assert_eq!(world.the_agent(agent).claim, None);
    }
    want(&mut world, "shop", 1, 1);
    world.done(ask(1));
    assert_eq!(leaving(&world, agent).len(), 1);
}

#[test]
fn no_task_is_preempted_again_soon_for_a_demand_that_left_the_capacity_that_was_made() {
    let mut world = urgent_shop().world;
    let agent = world.agent(1, 4096);
    want(&mut world, "shop", 1, 100);
    let mut lookout = PreemptionPlanner::default();
    let mut rests = Vec::new();
    for _ in 0..7 {
        let task = fill(&mut world, "data", ranked(1, 0), agent, 1)[0];
        let mut minutes = 0;
        while look_with(&mut lookout, &mut world) == 0 {
            world.wait(60_000);
            settle(&mut world, agent);
            minutes += 1;
        }
        rests.push(minutes);
        world.report_state(task, TaskState::Killed);
        look_with(&mut lookout, &mut world);
        world.wait(100_000);
        settle(&mut world, agent);
        assert_eq!(world.the_agent(agent).claim, None);
    }
    assert_eq!(rests, [0, 2, 4, 8, 16, 32, 32]);
    fill(&mut world, "data", ranked(1, 0), agent, 1);
    assert_eq!(look_with(&mut lookout, &mut world), 0);
    want(&mut world, "shop", 2, 100);
    assert_eq!(look_with(&mut lookout, &mut world), 1, "git has changed it");
}

#[test]
fn one_pass_covers_many_demands_and_many_agents() {
    for (demands, tasks_each) in [(40, 1), (1, 330)] {
        let mut world = urgent_shop().world;
        let count = demands * tasks_each;
        let agents = Vec::from_iter((0..count).map(|_| world.agent(1, 4096)));
        for (number, agent) in agents.iter().enumerate() {
            fill(
                &mut world,
                &format!("low-{number}"),
                ranked(1, -1),
                *agent,
                1,
            );
        }
        for number in 0..demands {
            want(&mut world, &format!("high-{number}"), tasks_each, 0);
        }
        look(&mut world);
        let notified = agents.iter().filter(|it| leaving(&world, **it).len() == 1);
        // A command takes the cheapest 64 of the 256 agents that it evaluates.
        assert_eq!(notified.count(), if demands == 1 { 128 } else { 40 });
    }
}

#[test]
fn ten_thousand_hopeless_rows_of_one_seat_keep_no_other_waiting() {
    let mut world = urgent_shop().world;
    let agent = world.agent(1, 4096);
    let task = fill(&mut world, "data", ranked(1, -1), agent, 1)[0];
    let huge = world.serve(&service_in("a", "web"), template("a", 9000, 1));
    let turn = CommitTurn {
        demand: Some((0..10_000).map(|key| demand(key, huge, 1, 1)).collect()),
        ..world.turn(&seat("a"))
    };
    counted(world.apply(Command::CommitTurn(turn)));
    let mut lookout = PreemptionPlanner::default();
    assert_eq!(look_with(&mut lookout, &mut world), 0);
    want(&mut world, "b", 1, 0);
    look_with(&mut lookout, &mut world);
    assert_eq!(leaving(&world, agent), [task]);
}

#[test]
fn a_victim_stays_where_others_of_its_service_have_failed_meanwhile() {
    let mut world = urgent_shop().world;
    let agent = world.agent(3, 4096);
    let tasks = fill(&mut world, "data", sparing(3, 0, json!(1)), agent, 3);
    want(&mut world, "shop", 1, 100);
    look(&mut world);
    assert_eq!(leaving(&world, agent), [tasks[2]]);
    let mut sick = status(tasks[0], 2, TaskState::Running);
    (sick.health, sick.ready) = (CheckState::Unhealthy, false);
    world.report(sick);
    world.wait(10_000);
    settle(&mut world, agent);
    assert_eq!(world.task(tasks[2]).stop, None);
    assert_eq!(world.the_agent(agent).claim, None);
}

#[test]
fn a_workload_with_volumes_is_preempted_only_if_it_has_a_budget_or_is_revocable() {
    for (spec, gone) in [
        (ranked(2, 0), 0),
        (sparing(2, 0, json!(1)), 1),
        (ranked(2, -1), 2),
    ] {
        let mut world = urgent_shop().world;
        let agent = world.agent(2, 4096);
        fill(&mut world, "data", with_volume(spec, 1), agent, 2);
        want(&mut world, "shop", 2, 100);
        look(&mut world);
        assert_eq!(leaving(&world, agent).len(), gone);
    }
}

#[test]
fn a_victim_stays_if_the_free_capacity_beside_it_is_taken_meanwhile() {
    let mut world = urgent_shop().world;
    let agent = world.agent(3, 4096);
    let tasks = fill(&mut world, "data", ranked(2, 0), agent, 2);
    world.kill(tasks[0], StopReason::ScaledDown);
    let mut large = ranked(1, 100);
    large["resources"]["cpus"] = json!("3");
    let workload = world.serve(&service_in("shop", "web"), large);
    let turn = CommitTurn {
        demand: Some(vec![demand(1, workload, 1, 1)]),
        ..world.turn(&seat("shop"))
    };
    counted(world.apply(Command::CommitTurn(turn)));
    let mut lookout = PreemptionPlanner::default();
    assert_eq!(look_with(&mut lookout, &mut world), 1);
    settle(&mut world, agent);
    assert_eq!(leaving(&world, agent), [tasks[1]], "what ends is room");
    // A running turn takes what it was offered.
    let other = fill(&mut world, "other", ranked(1, 0), agent, 1)[0];
    world.wait(10_000);
    settle(&mut world, agent);
    assert_eq!(world.task(tasks[1]).stop, None);
    assert_eq!(world.the_agent(agent).claim, None);
    assert_eq!(look_with(&mut lookout, &mut world), 1, "it may ask again");
    assert_eq!(leaving(&world, agent), [tasks[1], other]);
}
