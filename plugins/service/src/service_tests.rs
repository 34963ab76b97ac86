#![expect(
    clippy::unwrap_used,
    clippy::expect_used,
    clippy::indexing_slicing,
    reason = "tests"
)]

use kelson_sdk::serde_json::json;
use kelson_sdk::testing::Asked;
use kelson_sdk::{Agent, AgentState, OPERATIONS, Refusal, TaskState};

use super::*;

#[path = "service_world.rs"]
mod world;

#[path = "eviction_tests.rs"]
mod moving;

#[path = "steps_tests.rs"]
mod in_steps;

#[path = "volume_tests.rs"]
mod volumes;

#[path = "groups_tests.rs"]
mod in_groups;

#[path = "actions_tests.rs"]
mod acting;

#[path = "desired_slots_tests.rs"]
mod fewer;

#[path = "scaling_tests.rs"]
mod scaling;

use world::{Behavior, World, member, spec, with};

/// The version of an action that is a gate.
const GATE: u64 = 30;
const HEALTHY: (u32, u32) = (0, 1);
const ROLLED_BACK: (u32, u32) = (2, 2);

#[test]
fn a_service_becomes_healthy_and_idle() {
    let mut world = World::new(&[2, 2]);
    world.commit(100, &spec(3, 1, 0));
    world.run();
    assert_eq!((world.reported().health, world.reported().rollout), HEALTHY);
    assert_eq!(world.rows[&1].good_generation, Some(1));
    assert_eq!(world.launched, 3);
    let agents: BTreeSet<u32> = world.live().map(|task| task.agent).collect();
    assert_eq!(agents.len(), 2, "spread");
    assert_eq!(
        world.turn(),
        Asked::default(),
        "nothing to do, nothing asked"
    );
}

#[test]
fn demand_carries_the_placement_strategy() {
    let mut world = World::new(&[0]);
    for (strategy, placement) in [("pack", 1), ("spread", 0)] {
        let said = format!(r#"{{"placement":{{"strategy":"{strategy}"}},"#);
        world.commit(100, &spec(2, 1, 0).replacen('{', &said, 1));
        world.turn();
        let demand = world.demand.iter().map(|row| (row.count, row.placement));
        assert_eq!(demand.collect::<Vec<_>>(), [(2, placement)], "{strategy}");
    }
}

#[test]
fn a_restored_instance_asks_for_nothing_new() {
    let mut world = World::new(&[8]);
    world.commit(100, &spec(3, 1, 0));
    world.run();
    world.forget_instance();
    let asked = world.turn();
    assert!(asked.launches.is_empty() && asked.kills.is_empty() && asked.forgets.is_empty());
    assert_eq!(
        asked.statuses.first(),
        Some(world.reported()),
        "the same again"
    );
}

/// Rollouts of five instances: the fields before and after, the new main version, and the total
/// task count.
fn changes() -> Vec<(Value, Value, u64, u32)> {
    let beside = |version| json!({"sidecars": [member("a", version), member("b", 20)]});
    let mut gated = beside(11);
    gated["actions"] = json!([member("smoke", GATE)]);
    let step = |share| json!({"share": share, "gates": ["smoke"]});
    gated["update"] = json!({"steps": [step(3), step(4)]});
    vec![
        (json!({}), json!({}), 200, 10),
        (beside(10), beside(10), 200, 30),
        (beside(10), beside(11), 100, 30),
        (json!({}), beside(10), 100, 20),
        (beside(10), json!({}), 100, 20),
        (beside(10), gated, 200, 32),
    ]
}

#[test]
fn a_rollout_respects_its_budgets_warm_or_restored() {
    for (surge, unavailable) in [(1, 0), (0, 1), (2, 0), (0, 3), (2, 2), (1, 1)] {
        for (before, after, version, tasks) in changes() {
            let name = format!("surge {surge}, unavailable {unavailable}, {before} to {after}");
            let [warm, restored] = [false, true].map(|is_forgetful| {
                let mut world = World::new(&[20, 20]);
                world.restores_each_turn = is_forgetful;
                world.behavior.insert(GATE, Behavior::Finishes);
                world.commit(100, &with(&spec(5, surge, unavailable), &before));
                world.run();
                world.commit(version, &with(&spec(5, surge, unavailable), &after));
                world.run();
                world
            });
            assert_eq!(warm.trace, restored.trace, "{name}");
            assert_eq!(warm.reported(), restored.reported(), "{name}");
            let world = warm;
            let said = (world.reported().health, world.reported().rollout);
            assert_eq!(said, HEALTHY, "{name}");
            assert!(world.live().all(|task| task.generation == 2), "{name}");
            let members = 1 + after["sidecars"].as_array().map_or(0, Vec::len);
            assert_eq!(world.live().count(), 5 * members, "{name}");
            let (surge, unavailable) = (surge as usize, unavailable as usize);
            assert!(world.max_live <= 5 + surge, "{name}");
            assert!(world.min_served >= 5 - unavailable, "{name}");
            // It must also use its budget, except in a step: a needlessly slow rollout is wrong
            // too.
            if after.get("update").is_none() {
                let found = (world.max_live, world.min_served);
                assert_eq!(found, (5 + surge, 5 - unavailable), "{name}");
            }
            assert_eq!(world.launched, tasks, "{name}: each task once");
        }
    }
}

#[test]
fn without_a_surge_a_task_starts_only_after_the_old_one_exits() {
    let mut world = World::new(&[4]);
    world.commit(100, &spec(1, 0, 1));
    world.run();
    world.commit(200, &spec(1, 0, 1));
    for _ in 0..5 {
        world.turn();
        // Longer than the deadline of the rollout, which has tried nothing yet.
        world.now += 600_000;
        world.changed_rows.insert(1);
    }
    assert_eq!((world.launched, world.live().count()), (1, 0));
    world.run();
    assert_eq!((world.launched, world.reported().health), (2, HEALTHY.0));
    assert!(world.live().all(|task| task.template_id == 200));
}

#[test]
fn a_surge_that_has_failed_is_not_tried_again_once_none_is_allowed() {
    let mut world = World::new(&[4]);
    world.behavior.insert(200, Behavior::Crashes);
    world.commit(100, &spec(1, 1, 0));
    world.run();
    world.commit(200, &spec(1, 1, 0));
    world.run_until(world.now + 500);
    assert_eq!((world.launched, world.live().count()), (2, 1));
    world.behavior.clear();
    world.commit(200, &spec(1, 0, 1));
    world.max_live = 0;
    world.run();
    assert!(world.live().all(|task| task.template_id == 200));
    assert_eq!((world.max_live, world.reported().health), (1, HEALTHY.0));
}

#[test]
fn a_rollout_by_instances_that_are_restored_at_every_turn_ends_the_same() {
    let mut world = World::new(&[9, 9]);
    world.commit(100, &spec(4, 1, 0));
    world.run();
    world.commit(200, &spec(4, 1, 0));
    for _ in 0..60 {
        world.forget_instance();
        world.turn();
        world.watch();
        if !world.act() && world.make_offers().is_empty() && world.changed.is_empty() {
            world.now = world.wake_at.unwrap_or(world.now);
        }
    }
    assert_eq!((world.reported().health, world.reported().rollout), HEALTHY);
    assert_eq!(
        (world.launched, world.max_live, world.min_served),
        (8, 5, 4)
    );
}

#[test]
fn a_broken_version_is_rolled_back_without_downtime() {
    for conduct in [Behavior::Crashes, Behavior::NeverHealthy] {
        let mut world = World::new(&[20]);
        world.behavior.insert(200, conduct);
        world.commit(100, &spec(3, 1, 0));
        world.run();
        world.commit(200, &spec(3, 1, 0));
        world.run();
        assert_eq!(
            (world.reported().health, world.reported().rollout),
            ROLLED_BACK,
            "{conduct:?}"
        );
        assert_eq!(world.reported().reason, "RolledBack");
        let why = if conduct == Behavior::Crashes {
            "failed (web1.0 exited with status 1)"
        } else {
            "did not become healthy in time"
        };
        assert_eq!(
            world.reported().message,
            format!("generation 2 {why} and was rolled back; generation 1 runs: 3 of 3 healthy")
        );
        assert_eq!(world.rows[&1].quarantined_generation, Some(2));
        assert_eq!(world.min_served, 3, "{conduct:?}");
        assert!(world.live().all(|task| task.template_id == 100));
        let tried: BTreeSet<u32> = world
            .tasks
            .values()
            .filter(|task| task.template_id == 200)
            .map(|task| task.slot)
            .collect();
        assert!(tried.len() <= 1, "{conduct:?}: tried in {tried:?}");
        // The next commit is tried again.
        world.commit(300, &spec(3, 1, 0));
        world.run();
        assert_eq!((world.reported().health, world.reported().rollout), HEALTHY);
        assert!(world.live().all(|task| task.template_id == 300));
    }
}

#[test]
fn a_rollback_midway_restores_the_replaced_tasks() {
    let mut world = World::new(&[20]);
    world.commit(100, &spec(4, 1, 0));
    world.run();
    world.commit(200, &spec(4, 1, 0));
    let begin = world.now;
    world.run_until(begin + 11_000);
    let gone_over = world
        .live()
        .filter(|task| task.template_id == 200 && task.is_ready)
        .count();
    assert!((1..4).contains(&gone_over), "{gone_over}");
    world.behavior.insert(200, Behavior::Crashes);
    world.run();
    assert_eq!(
        (world.reported().health, world.reported().rollout),
        ROLLED_BACK
    );
    assert!(world.live().all(|task| task.template_id == 100));
    assert_eq!(world.live().count(), 4);
    assert_eq!(world.min_served, 4);
}

fn with_port(port: Value) -> String {
    let mut spec: Value = kelson_sdk::serde_json::from_str(&spec(2, 1, 0)).unwrap();
    spec["ports"] = json!([{"name": "http", "port": port}]);
    spec.to_string()
}

#[test]
fn a_taken_static_port_rolls_back_but_a_dynamic_one_does_not() {
    for (port, outcome) in [(json!(9090), ROLLED_BACK), (Value::Null, (1, 0))] {
        let mut world = World::new(&[20]);
        world.behavior.insert(200, Behavior::PortTaken);
        world.commit(100, &with_port(json!(8080)));
        world.run();
        world.commit(200, &with_port(port.clone()));
        world.run_until(world.now + 130_000);
        assert_eq!(
            world.rows[&1].quarantined_generation.is_some(),
            outcome == ROLLED_BACK
        );
        assert_eq!(world.reported().rollout, outcome.1, "{port}");
        assert_eq!(world.min_served, 2, "{port}: the old tasks stay");
        if outcome == ROLLED_BACK {
            let message = &world.reported().message;
            assert!(
                message.contains("failed (web1.0 could not be started"),
                "{message}"
            );
        }
    }
}

#[test]
fn an_old_task_stops_first_only_if_it_may_hold_a_needed_port() {
    for (old, new, goes_first) in [
        (json!(8080), json!(8080), true),
        (json!(8080), json!(9090), false),
        (json!(8080), Value::Null, false),
        (Value::Null, json!(9090), true),
    ] {
        let mut world = World::new(&[20]);
        world.commit(100, &with_port(old.clone()));
        world.run();
        world.commit(200, &with_port(new.clone()));
        world.run();
        assert_eq!((world.reported().health, world.reported().rollout), HEALTHY);
        assert_eq!(
            (world.min_served, world.max_live),
            if goes_first { (1, 2) } else { (2, 3) },
            "{old} then {new}"
        );
    }
}

#[test]
fn a_crashing_first_version_backs_off_and_is_not_quarantined() {
    let mut world = World::new(&[4]);
    world.behavior.insert(100, Behavior::Crashes);
    world.commit(100, &spec(1, 1, 0));
    world.run_until(60_000);
    assert_eq!((world.reported().health, world.reported().rollout), (2, 0));
    assert_eq!(world.reported().reason, "CrashLoop");
    assert_eq!(world.rows[&1].quarantined_generation, None);
    assert!((10..30).contains(&world.launched), "{}", world.launched);
    assert!(world.tasks.len() <= 3, "old failures are forgotten");
}

#[test]
fn missing_capacity_is_reported_and_used_when_it_arrives() {
    let mut world = World::new(&[2]);
    world.commit(100, &spec(3, 1, 0));
    world.run_until(20_000);
    assert_eq!(world.reported().reason, "NoOffers");
    assert_eq!(
        world.reported().message,
        "2 of 3 healthy; no offers for 1 task of 0.1 cpus and 128Mi"
    );
    assert_eq!(world.demand.len(), 1);
    world.capacity[0] = 3;
    world.run();
    assert_eq!((world.reported().health, world.reported().rollout), HEALTHY);
    assert!(world.demand.is_empty());
}

#[test]
fn a_version_that_waited_for_capacity_gets_its_whole_deadline() {
    let mut world = World::new(&[2]);
    world.behavior.insert(200, Behavior::NeverHealthy);
    world.commit(100, &spec(2, 1, 0));
    world.run();
    world.commit(200, &spec(2, 1, 0));
    world.run_until(world.now + 20_000);
    assert_eq!(world.reported().reason, "NoOffers");
    assert_eq!(world.reported().health, 1, "waiting is not failing");
    // Capacity arrives after an hour.
    world.now += 3_600_000;
    world.capacity[0] = 3;
    let begin = world.now;
    world.run_until(begin + 60_000);
    assert!(world.live().any(|task| task.template_id == 200));
    world.forget_instance();
    world.run_until(begin + 110_000);
    assert_eq!(world.rows[&1].quarantined_generation, None);
    world.run();
    assert_eq!(
        (world.reported().health, world.reported().rollout),
        ROLLED_BACK
    );
    assert!(world.now >= begin + 120_000);
    assert_eq!(world.stage.pair("waited/1"), None, "nothing is left of it");
}

#[test]
fn a_version_that_never_ran_is_not_a_rollback_target() {
    let mut world = World::new(&[4]);
    world.commit(100, &spec(0, 1, 0));
    world.run();
    assert_eq!((world.reported().health, world.reported().rollout), HEALTHY);
    assert_eq!(world.rows[&1].good_generation, None);
    world.behavior.insert(200, Behavior::Crashes);
    world.commit(200, &spec(1, 1, 0));
    world.run_until(world.now + 300_000);
    assert_eq!(world.rows[&1].quarantined_generation, None);
    assert_eq!(world.reported().reason, "CrashLoop");
}

#[test]
fn scaling_up_and_down_leaves_the_others_alone() {
    let mut world = World::new(&[20]);
    world.commit(100, &spec(2, 1, 0));
    world.run();
    world.commit(100, &spec(5, 1, 0));
    world.run();
    assert_eq!(world.launched, 5);
    world.commit(100, &spec(1, 1, 0));
    world.run();
    let left: Vec<u64> = world.tasks.keys().copied().collect();
    assert_eq!(left, [1], "the first is the one that it was");
    assert_eq!(world.rows[&1].good_generation, Some(3));
}

#[test]
fn a_removed_service_leaves_nothing() {
    let mut world = World::new(&[20]);
    world.commit(100, &spec(3, 1, 0));
    world.run();
    world.rows.get_mut(&1).unwrap().is_gone = true;
    world.changed_rows.insert(1);
    world.run();
    assert!(world.tasks.is_empty());
    assert_eq!(world.runner.cluster().workloads().count(), 0);
}

#[test]
fn a_service_that_left_without_a_last_row_is_not_waited_for() {
    let mut world = World::new(&[0]);
    world.commit(100, &spec(3, 1, 0));
    world.turn();
    assert_eq!(world.demand.len(), 1);
    world.stage.names.clear();
    world.run_until(600_000);
    assert!(world.demand.is_empty());
}

#[test]
fn a_killed_task_is_replaced() {
    let mut world = World::new(&[20]);
    world.commit(100, &spec(2, 1, 0));
    world.run();
    let now = world.now;
    let task = world.tasks.get_mut(&1).unwrap();
    (task.state, task.state_since, task.is_ready) = (TaskState::Failed, now, false);
    task.is_ended_by_hand = true;
    world.changed.insert(1);
    world.run();
    assert_eq!((world.reported().health, world.reported().rollout), HEALTHY);
    assert_eq!(world.launched, 3);
    assert!(
        world.now - now < 6000,
        "it lived long enough to be replaced at once"
    );
}

#[test]
fn an_offer_for_an_older_generation_is_declined() {
    let mut world = World::new(&[20]);
    world.commit(100, &spec(2, 1, 0));
    world.turn();
    assert_eq!(world.demand[0].generation, 1);
    world.commit(200, &spec(2, 1, 0));
    let asked = world.turn();
    assert!(asked.launches.is_empty(), "launching would abort the turn");
    assert_eq!(world.demand[0].generation, 2);
    world.run();
    assert!(world.live().all(|task| task.template_id == 200));
}

#[test]
fn a_refused_launch_is_retried() {
    let mut world = World::new(&[20]);
    world.commit(100, &spec(1, 1, 0));
    world.turn();
    let asked = world.turn();
    assert_eq!(asked.launches.len(), 1);
    assert!(world.demand.is_empty());
    // The commit refused it after all.
    world.tasks.clear();
    world.changed.clear();
    world.refusals = vec![Refusal {
        subject: 1,
        reason: "no room".into(),
        ..Refusal::default()
    }];
    world.turn();
    assert_eq!(world.demand.len(), 1);
}

#[test]
fn an_unreachable_agent_is_waited_for_and_a_lost_task_replaced() {
    let mut world = World::new(&[1, 1]);
    world.commit(100, &spec(1, 1, 0));
    world.run();
    let agent = |state| Agent {
        id: 0,
        state,
        since: 0,
        deadline: None,
        free_cpus: 0,
        free_memory: 0,
        free_disk: 0,
        others: std::collections::BTreeMap::new(),
    };
    world.stage.agents = vec![agent(AgentState::Unreachable)];
    let asked = world.turn();
    assert!(asked.kills.is_empty() && asked.demand.is_none());
    assert!(
        world.reported().message.contains("cannot be reached"),
        "{:?}",
        world.reported()
    );
    let now = world.now;
    let task = world.tasks.get_mut(&1).unwrap();
    (task.state, task.state_since, task.is_ready) = (TaskState::Lost, now, false);
    task.is_agent_lost = true;
    world.changed.insert(1);
    world.capacity[0] = 0;
    world.run();
    assert_eq!((world.reported().health, world.reported().rollout), HEALTHY);
    assert_eq!(world.live().next().unwrap().agent, 1);
}

#[test]
fn a_turn_stays_within_its_limits_and_continues_immediately() {
    let mut world = World::new(&[5000]);
    world.commit(100, &spec(5000, 1, 0));
    world.turn();
    let asked = world.turn();
    assert_eq!(asked.launches.len(), OPERATIONS);
    assert_eq!(world.demand[0].count, 3000);
    world.run();
    assert_eq!(world.live().count(), 5000);
    world.commit(100, &spec(0, 1, 0));
    let asked = world.turn();
    assert_eq!(asked.kills.len(), OPERATIONS);
    assert_eq!(asked.wake_at, Some(world.now));
    world.run();
    assert!(world.tasks.is_empty());
}

#[test]
fn services_do_not_disturb_each_other() {
    let mut world = World::new(&[50]);
    for id in 1..=3 {
        world.commit_of(id, 100 + id, &spec(2, 1, 0));
    }
    world.run();
    assert!(
        world
            .reported
            .values()
            .all(|said| (said.health, said.rollout) == HEALTHY)
    );
    world.commit_of(2, 300, &spec(2, 1, 0));
    let asked = world.turn();
    assert!(asked.statuses.iter().all(|said| said.workload == 2));
    world.run();
    assert_eq!(world.launched, 8);
}

#[test]
fn services_that_change_all_the_time_do_not_starve_the_others() {
    let mut world = World::new(&[0]);
    for id in 1..=700 {
        world.commit_of(id, 100, &spec(1, 1, 0));
    }
    let asked = world.turn();
    let first = asked.demand.unwrap_or_default().len();
    assert!(
        (1..700).contains(&first),
        "{first} do not fit into one turn"
    );
    for _ in 0..5 {
        world.changed_rows.extend(1..=350);
        world.turn();
    }
    assert_eq!(world.demand.len(), 700);
}

#[test]
fn all_services_are_reconciled_even_if_every_turn_has_a_new_instance() {
    let mut world = World::new(&[0]);
    for id in 1..=1000 {
        world.commit_of(id, 100, &spec(1, 1, 0));
    }
    for _ in 0..5 {
        world.forget_instance();
        world.turn();
    }
    assert_eq!(world.reported.len(), 1000);
}

#[test]
fn a_service_with_an_offer_is_reconciled_first() {
    let mut world = World::new(&[0]);
    for id in 1..=1000 {
        world.commit_of(id, 100, &spec(1, 1, 0));
    }
    while world.demand.len() < 1000 {
        world.turn();
    }
    // All of them are due again, and the last one has an offer.
    world.demand.reverse();
    world.capacity[0] = 1;
    world.changed_rows.extend(1..=1000);
    let asked = world.turn();
    let launched: Vec<u64> = asked.launches.iter().map(|one| one.workload).collect();
    assert_eq!(launched, [1000]);
}
