//! Tests of tasks that are drained or preempted.

use kelson_sdk::{Agent, AgentState};

use super::world::{Behavior, World, spec};

/// Drains these agents, so that they accept no more tasks.
pub(super) fn drain(world: &mut World, agents: &[u32]) {
    let row = |id: &u32| Agent {
        id: *id,
        state: AgentState::Draining,
        since: world.now,
        deadline: None,
        free_cpus: 0,
        free_memory: 0,
        free_disk: 0,
        others: std::collections::BTreeMap::new(),
    };
    world.stage.agents = agents.iter().map(row).collect();
    for agent in agents {
        world.capacity[usize::try_from(*agent).unwrap()] = 0;
    }
    (world.max_live, world.min_served) = (0, usize::MAX);
}

fn places(world: &World) -> Vec<u32> {
    let mut places: Vec<u32> = world.live().map(|task| task.agent).collect();
    places.sort_unstable();
    places
}

#[test]
fn tasks_leave_a_drained_agent_one_by_one_without_losing_availability() {
    let mut world = World::new(&[2, 3]);
    world.commit(100, &spec(3, 1, 0));
    world.run();
    assert_eq!(places(&world), [0, 0, 1]);
    drain(&mut world, &[0]);
    world.turn();
    let message = &world.reported().message;
    let told = "3 of 3 healthy, 2 of them to be moved";
    assert!(message.starts_with(told), "{message}");
    world.run();
    assert_eq!(places(&world), [1, 1, 1]);
    assert_eq!((world.max_live, world.min_served), (4, 3));
    assert_eq!(world.reported().message, "3 of 3 healthy");
}

#[test]
fn drains_of_several_agents_and_a_rollout_share_one_budget() {
    for is_rolling in [false, true] {
        for (surge, unavailable) in [(1, 0), (0, 1), (2, 1)] {
            let mut world = World::new(&[2, 2, 6]);
            world.commit(100, &spec(6, surge, unavailable));
            world.run();
            if is_rolling {
                world.commit(200, &spec(6, surge, unavailable));
                world.turn();
            }
            drain(&mut world, &[0, 1]);
            world.capacity[2] = 8;
            world.run();
            assert_eq!(places(&world), [2; 6]);
            let (surge, away) = (surge as usize, unavailable as usize);
            // A stopping task exists until it exits, but no longer serves.
            assert!(world.max_live <= 6 + surge, "{}", world.max_live);
            assert!(world.min_served >= 6 - away, "{}", world.min_served);
        }
    }
}

#[test]
fn a_task_without_a_destination_stays_and_is_reported() {
    let mut world = World::new(&[2, 0]);
    world.commit(100, &spec(2, 1, 0));
    world.run();
    drain(&mut world, &[0]);
    let end = world.now + 600_000;
    world.run_until(end);
    assert_eq!(places(&world), [0, 0]);
    let message = &world.reported().message;
    assert!(message.contains("no offers for 1 task"), "{message}");
    world.capacity[1] = 2;
    world.run();
    assert_eq!(places(&world), [1, 1]);
    assert_eq!(world.min_served, 2);
}

#[test]
fn earlier_failures_do_not_let_more_tasks_move_at_once() {
    let mut world = World::new(&[8, 8]);
    world.behavior.insert(100, Behavior::Crashes);
    world.commit(100, &spec(4, 1, 0));
    let end = world.now + 5000;
    world.run_until(end);
    world.behavior.clear();
    world.run();
    let mut away = places(&world);
    away.dedup();
    world.capacity.push(8);
    drain(&mut world, &away);
    world.run();
    let stayed = places(&world).into_iter().filter(|it| away.contains(it));
    assert_eq!(stayed.count(), 0);
    assert_eq!((world.max_live, world.min_served), (5, 4));
}

/// Gives tasks on an agent a preemption deadline.
fn preempt(world: &mut World, agent: u32, count: usize) {
    let deadline = Some(world.now + 10_000);
    let there = world.tasks.values_mut().filter(|task| task.agent == agent);
    for task in there.take(count) {
        task.deadline = deadline;
        world.changed.insert(task.id);
    }
    (world.max_live, world.min_served) = (0, usize::MAX);
}

#[test]
fn a_preempted_task_is_replaced_first_if_there_is_capacity() {
    let mut world = World::new(&[2, 3]);
    world.commit(100, &spec(3, 1, 0));
    world.run();
    assert_eq!(places(&world), [0, 0, 1]);
    // No other task is placed there meanwhile.
    world.capacity[0] = 0;
    preempt(&mut world, 0, 1);
    world.run();
    assert_eq!(places(&world), [0, 1, 1]);
    assert_eq!((world.max_live, world.min_served), (4, 3));
}

#[test]
fn preempted_tasks_stop_immediately_within_the_budget() {
    let mut world = World::new(&[3]);
    world.commit(100, &spec(3, 0, 1));
    world.run();
    world.capacity[0] = 0;
    preempt(&mut world, 0, 2);
    let end = world.now + 5000;
    world.run_until(end);
    assert_eq!(places(&world), [0, 0]);
    assert_eq!(world.min_served, 2);
}
