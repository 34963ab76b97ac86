//! Enforced limits: which tasks are evicted, which stay, and how that is reported.

use kelson_model::agent::AgentState;
use kelson_model::id::{AgentId, TaskId};
use kelson_model::object::ObjectKey;
use kelson_model::task::{StopReason, TaskState};
use kelson_scheduling::explain::explain_object;
use kelson_scheduling::quota::quotas_to_enforce;
use kelson_scheduling::round::RoundMemory;
use kelson_state::EVICTION_NOTICE;
use kelson_state::command::{Command, ProcessAgentDeadlines};
use kelson_state::report::task_row;
use serde_json::{Value, json};

use crate::allocator::namespaces::{declare, declaring};
use crate::allocator::priorities::ranked;
use crate::leader::{Leader, offered};
use crate::support::world::{World, service_in, spec, through_snapshot, with_volume};

/// A cluster of two agents.
fn cluster() -> (World, [AgentId; 2]) {
    let mut world = World::new();
    let agents = [(); 2].map(|()| world.agent(10, 4096));
    (world, agents)
}

/// Runs a healthy task of the Service of a namespace on each of these agents.
fn run<const N: usize>(
    world: &mut World,
    namespace: &str,
    spec: Value,
    agents: [AgentId; N],
) -> [TaskId; N] {
    let key = service_in(namespace, "web");
    world.serve(&key, spec);
    std::array::from_fn(|slot| {
        let task = world.launch(&key, u32::try_from(slot).unwrap(), agents[slot]);
        world.report_state(task, TaskState::Running);
        task
    })
}

fn enforced(cpus: u32) -> Value {
    json!({"limit": {"cpus": cpus.to_string()}, "enforceLimit": true})
}

/// Gives notice wherever the leader would, and returns how many entries that takes.
pub(crate) fn look(world: &mut World) -> usize {
    let wanted = quotas_to_enforce(&world.state);
    let count = wanted.len();
    for enforce in wanted {
        world.done(Command::EnforceQuota(enforce));
    }
    count
}

/// Lets time pass, and carries out what is due then.
pub(crate) fn settle_after(world: &mut World, millis: u64) {
    world.wait(millis);
    let due = world.state.agents_with_deadlines().filter(|agent| {
        let at = world.state.next_deadline(agent);
        at.is_some_and(|at| at <= world.now)
    });
    let agents: Vec<AgentId> = due.map(|agent| agent.id).collect();
    world.done(Command::ProcessAgentDeadlines(ProcessAgentDeadlines {
        agents,
    }));
}

/// The tasks that have notice.
fn notified(world: &World) -> Vec<TaskId> {
    let tasks = world.state.tasks.iter();
    let tasks = tasks.filter(|task| world.state.eviction_deadline(*task).is_some());
    tasks.map(|task| task.id()).collect()
}

/// The tasks that were asked to stop.
fn stopped(world: &World) -> Vec<TaskId> {
    let tasks = world.state.tasks.iter();
    let tasks = tasks.filter(|task| task.stop().is_some());
    tasks.map(|task| task.id()).collect()
}

fn why(world: &World, key: &ObjectKey, reason: &str) -> Option<String> {
    let lines = explain_object(&world.state, &RoundMemory::default(), key, world.now);
    let mut lines = lines.unwrap().into_iter();
    let line = lines.find(|line| line.reason == reason);
    line.map(|line| line.message)
}

fn last_event(world: &World, reason: &str) -> String {
    let events = world.state.events.iter();
    let last = events.rev().find(|event| event.reason == reason);
    last.unwrap().message.clone()
}

#[test]
fn tasks_over_an_enforced_limit_are_evicted_after_a_notice() {
    let (mut world, [agent, _]) = cluster();
    let world = &mut world;
    let [_, young] = run(world, "shop", spec("a", 2), [agent; 2]);
    declare(world, "shop", json!({"limit": {"cpus": "1"}}));
    assert!(!world.state.enforces_quotas());
    assert_eq!(look(world), 0);
    declare(world, "shop", enforced(1));
    assert!(world.state.enforces_quotas());
    assert_eq!(look(world), 1);
    assert_eq!(notified(world), [young]);
    assert_eq!(look(world), 0, "who has notice counts as gone");
    assert!(through_snapshot(&world.state) == world.state);
    assert_eq!(
        why(world, &service_in("shop", "web"), "BeyondLimit").unwrap(),
        "web.1 on agt_1 to be evicted for the quota of namespace shop; tasks still over it in 10s are stopped"
    );
    assert_eq!(
        why(world, &declaring("shop"), "Enforced").unwrap(),
        "1 task there to end"
    );
    assert!(last_event(world, "BeyondLimit").contains("for the quota of namespace shop"));
    let row = task_row(&world.state, world.seen(young));
    assert_eq!(
        row.message.unwrap(),
        "is evicted for the quota of namespace shop"
    );
    settle_after(world, EVICTION_NOTICE.0 - 1);
    assert!(stopped(world).is_empty());
    settle_after(world, 1);
    assert_eq!(stopped(world), [young]);
    let stop = world.task(young).stop.unwrap();
    assert_eq!(stop.reason, StopReason::Preempted);
    assert!(last_event(world, "TaskStopping").ends_with("exceeds its quota"));
    assert_eq!(world.the_agent(agent).claim, None);
    assert_eq!(look(world), 0, "who is ending counts as gone");
}

#[test]
fn the_lowest_priority_is_evicted_first_then_the_youngest_and_no_more_than_needed() {
    let (mut world, [one, other]) = cluster();
    let world = &mut world;
    let [low] = run(world, "shop/batch", ranked(1, -1), [one]);
    let [_, young] = run(world, "shop", spec("a", 2), [one, other]);
    run(world, "shop-2", ranked(1, -2), [one]);
    declare(world, "shop", enforced(1));
    look(world);
    assert_eq!(notified(world), [low, young]);

    // One that holds no disk is of no use, and the large one is enough without the small one.
    let with_disk = |disk: &str| {
        let mut web = spec("a", 1);
        web["resources"]["disk"] = json!(disk);
        web
    };
    let (mut world, [agent, _]) = cluster();
    let world = &mut world;
    let [large] = run(world, "data/large", with_disk("64Mi"), [agent]);
    run(world, "data/small", with_disk("1Mi"), [agent]);
    run(world, "data/none", spec("a", 1), [agent]);
    let limit = json!({"limit": {"disk": "8Mi"}, "enforceLimit": true});
    declare(world, "data", limit);
    look(world);
    assert_eq!(notified(world), [large]);
}

#[test]
fn a_victim_stays_if_the_limit_is_raised_or_no_longer_enforced() {
    let withdrawn = json!({"limit": {"cpus": "1"}});
    for (then, goes) in [(enforced(3), 0), (withdrawn, 0), (enforced(2), 1)] {
        let (mut world, [one, other]) = cluster();
        let world = &mut world;
        let [_, older, young] = run(world, "shop", spec("a", 3), [one, one, other]);
        declare(world, "shop", enforced(1));
        look(world);
        assert_eq!(notified(world), [older, young]);
        declare(world, "shop", then);
        settle_after(world, 0);
        assert_eq!(notified(world).is_empty(), goes == 0);
        settle_after(world, EVICTION_NOTICE.0);
        assert_eq!(stopped(world), vec![young; goes]);
        assert_eq!(world.state.agents_with_deadlines().count(), 0);
        assert_eq!(look(world), 0);
    }
}

#[test]
fn evictions_respect_the_disruption_budget_and_report_it() {
    for fails in [false, true] {
        let (mut world, [agent, _]) = cluster();
        let world = &mut world;
        let mut web = spec("a", 4);
        web["update"] = json!({"maxUnavailable": 1});
        let [old, _, _, young] = run(world, "shop", web, [agent; 4]);
        declare(world, "shop", enforced(1));
        look(world);
        assert_eq!(notified(world), [young]);
        if fails {
            world.report_state(old, TaskState::Failed);
        }
        settle_after(world, EVICTION_NOTICE.0);
        assert_eq!(stopped(world).is_empty(), fails);
        if !fails {
            world.report_state(young, TaskState::Killed);
        }
        assert_eq!(look(world), 0, "nothing is written in vain");
        assert_eq!(
            why(world, &declaring("shop"), "Spared").unwrap(),
            "2 cpus over the quota cannot be evicted: Service shop/web cannot lose more tasks, because of `update.maxUnavailable` or volumes"
        );
    }
}

#[test]
fn no_task_is_evicted_for_a_limit_that_volumes_alone_exceed() {
    let (mut world, [agent, _]) = cluster();
    let world = &mut world;
    let mut web = with_volume(ranked(1, -1), 64);
    web["resources"]["disk"] = json!("1Mi");
    run(world, "shop", web, [agent]);
    let limit = json!({"limit": {"disk": "8Mi"}, "enforceLimit": true});
    declare(world, "shop", limit);
    assert_eq!(look(world), 0);
    let explanation = why(world, &declaring("shop"), "Spared").unwrap();
    assert!(explanation.contains("volumes prevent it"), "{explanation}");
}

#[test]
fn an_agent_gives_notice_for_one_limit_at_a_time_and_takes_tasks_of_others_meanwhile() {
    let mut leader = Leader::new();
    let world = &mut leader.world;
    let agent = world.agent(10, 4096);
    let [first] = run(world, "shop", spec("a", 1), [agent]);
    let [second] = run(world, "data", spec("a", 1), [agent]);
    declare(world, "shop", enforced(0));
    look(world);
    declare(world, "data", enforced(0));
    assert_eq!(look(world), 0);
    leader.wanting("other", 1);
    let turns = leader.plan().turns;
    let offers: Vec<(AgentId, u32)> = turns.iter().flat_map(offered).collect();
    assert_eq!(offers, [(agent, 1)]);
    let world = &mut leader.world;
    settle_after(world, EVICTION_NOTICE.0);
    look(world);
    assert_eq!(
        (stopped(world), notified(world)),
        (vec![first], vec![second])
    );
}

#[test]
fn no_task_is_evicted_in_place_of_one_that_cannot_be_notified_yet() {
    let (mut world, [one, other]) = cluster();
    run(&mut world, "shop/b", ranked(1, -2), [one]);
    let [inner] = run(&mut world, "shop/a", ranked(1, -1), [other]);
    world.set_agent(other, AgentState::Unreachable);
    declare(&mut world, "shop", enforced(1));
    declare(&mut world, "shop/a", enforced(0));
    assert_eq!(look(&mut world), 0);
    world.set_agent(other, AgentState::Ready);
    assert_eq!(look(&mut world), 1);
    assert_eq!(look(&mut world), 0);
    assert_eq!(notified(&world), [inner]);
}
