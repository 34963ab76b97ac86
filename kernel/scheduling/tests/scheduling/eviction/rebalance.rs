//! Rebalance: which tasks would stand better elsewhere, and which stay.

use kelson_model::agent::AgentDescription;
use kelson_model::code::Code;
use kelson_model::id::{AgentId, TaskId};
use kelson_model::moves::Move;
use kelson_model::request::{DrainAgent, MoveTasks, ResumeAgent};
use kelson_model::task::{StopReason, TaskState};
use kelson_scheduling::rebalance::{RebalanceOptions, plan_moves};
use kelson_state::Reply;
use kelson_state::command::{Command, ProcessAgentDeadlines, RegisterAgent};
use serde_json::{Value, json};

use crate::allocator::namespaces::declare;
use crate::leader::{Leader, offered};
use crate::support::world::{World, service, spec, through_snapshot, volume_agent, with_volume};

const USUAL: RebalanceOptions = RebalanceOptions {
    max_moves: 20,
    consolidates: false,
};
const EMPTIES: RebalanceOptions = RebalanceOptions {
    consolidates: true,
    ..USUAL
};

/// An agent of four CPUs in a zone.
fn in_zone(zone: &str) -> AgentDescription {
    let mut description = volume_agent(4, 65_536);
    let zone = ("zone".to_owned(), zone.to_owned());
    description.attributes.extend([zone]);
    description
}

fn machines<const N: usize>(world: &mut World, zones: [&str; N]) -> [AgentId; N] {
    zones.map(|zone| world.attach(in_zone(zone)))
}

/// A Service of one-cpu tasks that may have one more than it wants while it changes.
fn moving(instances: usize, placement: Value) -> Value {
    let mut spec = spec("a", u64::try_from(instances).unwrap());
    spec["update"] = json!({"maxUnavailable": 0, "maxSurge": 1});
    spec["placement"] = placement;
    spec
}

/// Runs a healthy task of a Service on each of these agents.
fn run(world: &mut World, name: &str, wanted: Value, agents: &[AgentId]) {
    world.serve(&service(name), wanted);
    for (slot, agent) in (0..).zip(agents) {
        let task = world.launch(&service(name), slot, *agent);
        world.report_state(task, TaskState::Running);
    }
}

/// `web.0 agt_1 agt_2 Fuller`.
fn plan(world: &World, options: RebalanceOptions) -> Vec<String> {
    let moves = plan_moves(&world.state, options).into_iter();
    let line = |it: Move| format!("{} {} {} {}", it.name, it.from, it.to, it.reason);
    moves.map(line).collect()
}

#[test]
fn a_task_goes_where_its_constraint_holds_once_it_does_not_where_it_is() {
    let mut world = World::new();
    let [first, ..] = machines(&mut world, ["a", "b", "a"]);
    let in_a = json!({"constraints": [{"attribute": "zone", "is": "a"}]});
    run(&mut world, "web", moving(1, in_a), &[first]);
    assert_eq!(plan(&world, USUAL), [""; 0]);
    let reply = world.apply(Command::RegisterAgent(RegisterAgent {
        agent: Some(first),
        token: "token-1".to_owned(),
        incarnation: 2,
        description: in_zone("b"),
        cluster: String::new(),
    }));
    assert!(matches!(reply, Reply::Attached { .. }), "{reply:?}");
    assert_eq!(plan(&world, USUAL), ["web.0 agt_1 agt_3 Constraints"]);
    let message = &plan_moves(&world.state, USUAL)[0].message;
    assert_eq!(message, "`zone is a` does not hold on agt_1");
    assert_eq!(
        plan(
            &world,
            RebalanceOptions {
                max_moves: 0,
                ..USUAL
            }
        ),
        [""; 0]
    );
}

#[test]
fn a_resumed_agent_takes_tasks_immediately_and_a_shared_value_is_left_to_a_rebalance() {
    let mut world = World::new();
    let [agent, second, _] = machines(&mut world, ["a", "a", "b"]);
    let unique = json!({"constraints": [{"attribute": "zone", "unique": true}]});
    run(&mut world, "web", moving(2, unique), &[agent]);
    world.done(Command::DrainAgent(DrainAgent {
        agent,
        reason: String::new(),
        deadline: None,
    }));
    let task = world.launch(&service("web"), 1, second);
    world.report_state(task, TaskState::Running);
    world.done(Command::ResumeAgent(ResumeAgent { agent }));
    assert_eq!(world.the_agent(agent).claim, None);
    assert_eq!(plan(&world, USUAL), ["web.1 agt_2 agt_3 Constraints"]);
}

#[test]
fn replicas_that_share_a_zone_are_spread_unless_they_prefer_it() {
    let in_a = json!({"preferences": [{"attribute": "zone", "is": "a"}]});
    for (placement, planned) in [(json!({}), &["web.1 agt_2 agt_4 Zones"][..]), (in_a, &[])] {
        let mut world = World::new();
        let [first, second, ..] = machines(&mut world, ["a", "a", "a", "b"]);
        run(&mut world, "web", moving(2, placement), &[first, second]);
        assert_eq!(plan(&world, USUAL), planned);
    }
}

#[test]
fn zones_are_made_even_again_one_task_at_a_time() {
    let mut world = World::new();
    let [first] = machines(&mut world, ["a"]);
    let even = json!({"constraints": [{"attribute": "zone", "groupBy": 1}]});
    let mut web = moving(3, even);
    web["update"]["maxUnavailable"] = json!(3);
    run(&mut world, "web", web, &[first; 3]);
    assert_eq!(plan(&world, USUAL), [""; 0], "there is no other zone");
    machines(&mut world, ["b"]);
    assert_eq!(plan(&world, USUAL), ["web.2 agt_1 agt_2 Constraints"]);
}

#[test]
fn full_agents_are_relieved_until_they_are_not_much_fuller() {
    let mut world = World::new();
    let agents = machines(&mut world, ["a"; 3]);
    for name in ["w", "x", "y", "z"] {
        run(&mut world, name, moving(1, json!({})), &agents[..1]);
    }
    let moves = plan_moves(&world.state, USUAL);
    let first = "agt_1 is 100% full, and agt_2 0%";
    assert_eq!(moves[0].message, first);
    let planned = ["z.0 agt_1 agt_2 Fuller", "y.0 agt_1 agt_3 Fuller"];
    assert_eq!(plan(&world, USUAL), planned);
    for (name, to) in [("z", agents[1]), ("y", agents[2])] {
        let key = service(name);
        let workload = world.workload(&key);
        let old = world.state.live_tasks_of(workload).next().unwrap().id();
        let new = world.launch(&key, 0, to);
        world.report_state(new, TaskState::Running);
        world.kill(old, StopReason::Replaced);
        world.report_state(old, TaskState::Killed);
    }
    assert_eq!(plan(&world, USUAL), [""; 0]);
}

#[test]
fn of_a_service_no_more_move_at_a_time_than_its_update_allows() {
    for (away, count) in [(json!(0), 1), (json!("25%"), 2)] {
        let mut world = World::new();
        let agents = machines(&mut world, ["a"; 3]);
        let mut web = moving(4, json!({}));
        web["update"]["maxUnavailable"] = away;
        run(&mut world, "web", web, &[agents[0]; 4]);
        assert_eq!(plan(&world, USUAL).len(), count);
    }
}

#[test]
fn at_a_limit_a_task_that_may_stop_first_moves_if_no_other_would_take_its_quota() {
    let moves = |away: u32, limit: &str, is_wanted: bool| {
        let mut leader = Leader::new();
        let world = &mut leader.world;
        let agents = machines(world, ["a"; 2]);
        let mut api = moving(4, json!({}));
        api["update"] = json!({"maxUnavailable": away, "maxSurge": 1 - away});
        run(world, "api", api, &[agents[0]; 4]);
        declare(world, "default", json!({"limit": {"cpus": limit}}));
        if is_wanted {
            leader.wanting("default", 1);
        }
        plan(&leader.world, USUAL).len()
    };
    assert_eq!(moves(1, "4", false), 1);
    assert_eq!(moves(0, "4", false), 0, "its successor has to be beside it");
    assert_eq!(moves(1, "3", false), 0, "no successor would start");
    assert_eq!(moves(1, "4", true), 0, "another task would");
}

#[test]
fn a_workload_with_volumes_missing_tasks_or_no_move_policy_stays() {
    let full = |change: &dyn Fn(&mut Value)| {
        let mut world = World::new();
        let agents = machines(&mut world, ["a"; 2]);
        let mut web = moving(4, json!({}));
        change(&mut web);
        run(&mut world, "web", web, &[agents[0]; 4]);
        plan(&world, USUAL).len()
    };
    assert_eq!(full(&|_| {}), 1);
    assert_eq!(full(&|web| *web = with_volume(web.clone(), 1)), 0);
    assert_eq!(full(&|web| web["instances"] = json!(5)), 0);
    assert_eq!(full(&|web| web["update"] = json!({})), 0);
    let packed = json!({"strategy": "pack"});
    assert_eq!(full(&|web| web["placement"] = packed.clone()), 0);
}

#[test]
fn an_agent_is_emptied_where_all_that_it_runs_is_packed_and_has_a_place_on_others_in_use() {
    for (there, planned) in [(2, vec!["one.0 agt_1 agt_2 Emptied"]), (4, Vec::new())] {
        let mut world = World::new();
        let agents = machines(&mut world, ["a"; 3]);
        let packed = |instances| moving(instances, json!({"strategy": "pack"}));
        run(&mut world, "one", packed(1), &agents[..1]);
        run(&mut world, "many", packed(there), &vec![agents[1]; there]);
        assert_eq!(plan(&world, EMPTIES), planned);
        assert_eq!(plan(&world, USUAL), [""; 0]);
    }
}

/// The placement of tasks that are `with` or `without` a Service, by zone.
fn tied(rule: &str, name: &str) -> Value {
    let mut constraint = json!({"attribute": "zone"});
    constraint[rule] = json!(format!("Service/{name}"));
    json!({"constraints": [constraint]})
}

#[test]
fn of_two_workloads_that_keep_apart_one_moves_in_a_plan() {
    let mut world = World::new();
    let [a, b, _] = machines(&mut world, ["a", "b", "c"]);
    run(&mut world, "app", moving(1, tied("without", "db")), &[a]);
    run(&mut world, "db", moving(1, tied("without", "app")), &[b]);
    run(&mut world, "fill", spec("a", 6), &[a, a, a, b, b, b]);
    assert_eq!(plan(&world, USUAL), ["app.0 agt_1 agt_3 Fuller"]);
}

#[test]
fn no_task_moves_to_one_that_has_to_be_without_it() {
    for (named, moves) in [("other", 1), ("db", 0)] {
        let mut world = World::new();
        let [a, b] = machines(&mut world, ["a", "b"]);
        run(&mut world, "db", moving(1, json!({})), &[a]);
        run(&mut world, "fill", spec("a", 3), &[a; 3]);
        run(&mut world, "app", moving(1, tied("without", named)), &[b]);
        assert_eq!(plan(&world, USUAL).len(), moves);
    }
}

#[test]
fn the_last_task_that_another_has_to_be_with_stays() {
    let mut world = World::new();
    let [a, ..] = machines(&mut world, ["a", "b", "c"]);
    let mut app = moving(2, json!({}));
    app["update"]["maxUnavailable"] = json!(1);
    run(&mut world, "app", app, &[a; 2]);
    run(&mut world, "cache", moving(1, tied("with", "app")), &[a]);
    run(&mut world, "fill", spec("a", 1), &[a]);
    assert_eq!(plan(&world, USUAL), ["app.1 agt_1 agt_2 Fuller"]);
}

/// A leader with one agent, and a task there that was asked to move.
fn with_one_that_moves() -> (Leader, AgentId, TaskId) {
    let mut leader = Leader::new();
    let world = &mut leader.world;
    let [agent] = machines(world, ["a"]);
    run(world, "web", moving(1, json!({})), &[agent]);
    let task = world.state.last_task;
    world.done(Command::MoveTasks(MoveTasks { tasks: vec![task] }));
    assert!(through_snapshot(&world.state) == world.state);
    (leader, agent, task)
}

fn settle(world: &mut World, agent: AgentId) {
    let agents = vec![agent];
    world.done(Command::ProcessAgentDeadlines(ProcessAgentDeadlines {
        agents,
    }));
}

/// How many tasks fit the offers of the next round.
fn offers(leader: &mut Leader) -> u32 {
    let turns = leader.plan().turns;
    turns.iter().for_each(|turn| leader.nothing(turn));
    let offers = turns.iter().flat_map(offered);
    offers.map(|(_, count)| count).sum()
}

#[test]
fn nothing_moves_to_an_agent_that_a_task_is_leaving_and_a_late_move_is_cancelled() {
    let (mut leader, agent, task) = with_one_that_moves();
    assert!(
        leader
            .world
            .state
            .eviction_deadline(leader.world.seen(task))
            .is_some()
    );
    leader.wanting("other", 1);
    assert_eq!(offers(&mut leader), 0);
    leader.world.wait(599_999);
    settle(&mut leader.world, agent);
    assert_eq!(offers(&mut leader), 0);
    leader.world.wait(1);
    settle(&mut leader.world, agent);
    assert_eq!(
        leader
            .world
            .state
            .eviction_deadline(leader.world.seen(task)),
        None
    );
    assert_eq!(leader.world.task(task).stop, None);
    assert_eq!(offers(&mut leader), 1);
}

#[test]
fn an_agent_is_open_again_once_those_have_gone_that_were_to() {
    let (mut leader, agent, task) = with_one_that_moves();
    let world = &mut leader.world;
    world.kill(task, StopReason::Replaced);
    settle(world, agent);
    assert!(world.the_agent(agent).claim.is_some(), "it has not ended");
    world.report_state(task, TaskState::Killed);
    settle(world, agent);
    assert_eq!(world.the_agent(agent).claim, None);
    let again = Command::MoveTasks(MoveTasks { tasks: vec![task] });
    assert_eq!(world.refused(again).code, Code::NoSuchTask);
}
