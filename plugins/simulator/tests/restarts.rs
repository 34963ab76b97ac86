//! Restarts in place, as the kernel and the built-in schedulers handle them.
#![expect(clippy::unwrap_used, clippy::indexing_slicing, reason = "tests")]

use kelson_model::agent::{AgentDescription, AgentState, Devices, PortRange};
use kelson_model::feature::Feature;
use kelson_model::id::{AgentId, TaskId};
use kelson_model::node_health::{ConditionKind, NodeCondition};
use kelson_model::quantity::{Bytes, MilliCpus, Millis};
use kelson_model::request::{CordonAgent, Request};
use kelson_model::resources::Resources;
use kelson_model::restart::RestartPolicy;
use kelson_model::task::{Exit, ExitCause, TaskState, TaskStatus};
use kelson_model::time::WallTime;
use kelson_model::volume::VOLUMES_ATTRIBUTE;
use kelson_simulator::object;
use kelson_state::command::{Command, RecordNodeHealth, SetClusterVersion};
use kelson_state::version::CLUSTER_VERSION;
use kelson_state::{RestartPolicies, TaskRef};
use serde_json::{Value, json};

use crate::built_in::{Way, World};

const WEB: &str = "Service/web";
const DB: &str = "Stateful/db";

/// Deploys a workload, then raises the cluster version under its running tasks.
fn upgraded(name: &str, spec: &Value) -> World {
    let mut world = World::at_version(Way::Restored, 0, Feature::Restarts.since() - 1);
    for name in ["m1", "m2"] {
        let description = AgentDescription {
            name: name.to_owned(),
            address: "127.0.0.1".to_owned(),
            resources: Resources::new(MilliCpus(4000), Bytes(4 << 30), Bytes(4 << 30)),
            devices: Devices::new(),
            ports: PortRange {
                first: 20000,
                last: 20999,
            },
            attributes: [(VOLUMES_ATTRIBUTE.to_owned(), "link".to_owned())].into(),
            pid: 1,
            version: "0.1.0".to_owned(),
        };
        world.cluster.attach_as(description).unwrap();
    }
    world.commit(&[(name, spec)]);
    (0..3).for_each(|_| world.wait(10));
    let (tasks, version) = (world.tasks(name), CLUSTER_VERSION);
    assert_eq!(policy(&world, tasks[0].1), None);
    world
        .cluster
        .apply(Command::SetClusterVersion(SetClusterVersion { version }));
    world.go();
    assert_eq!(world.tasks(name), tasks);
    for (_, id) in tasks {
        assert_eq!(
            task(&world, id).assignment() > 1,
            policy(&world, id).is_some()
        );
    }
    world
}

fn task(world: &World, id: TaskId) -> TaskRef<'_> {
    world.cluster.state.tasks.get(id).unwrap()
}

fn policy(world: &World, id: TaskId) -> Option<RestartPolicy> {
    RestartPolicies::default().of(&world.cluster.state, task(world, id))
}

/// Ends a run, and returns whether the same task is ready after the backoff.
fn survives(world: &mut World, id: TaskId, exit: Exit) -> bool {
    world.cluster.crash_with(id, exit);
    assert!(!task(world, id).is_ready());
    world.go();
    world.wait(3);
    world.cluster.check().unwrap();
    world
        .cluster
        .state
        .tasks
        .get(id)
        .is_some_and(TaskRef::is_ready)
}

fn crash() -> Exit {
    Exit {
        code: Some(1),
        reason: "exited with status 1".to_owned(),
        ..Exit::default()
    }
}

fn caused(cause: ExitCause) -> Exit {
    Exit {
        cause: Some(cause),
        ..Exit::default()
    }
}

fn cordon(world: &mut World, agent: AgentId) {
    let reason = String::new();
    world
        .cluster
        .request(Request::CordonAgent(CordonAgent { agent, reason }))
        .unwrap();
}

fn database() -> Value {
    let volumes = json!([{"name": "data", "size": "1Gi", "path": "data"}]);
    json!({
        "groups": [{"name": "db", "count": 2, "primary": {}}],
        "tasks": [{
            "name": "server", "group": "db", "run": {"command": "v1"}, "volumes": volumes,
            "ports": [{"name": "sql"}], "readiness": {"tcp": {"port": "sql"}},
        }],
    })
}

#[test]
fn a_one_shot_service_retries_failures_and_runs_once_per_version() {
    let mut world = upgraded(WEB, &json!({}));
    let spec =
        |command: &str| json!({"run": {"command": command}, "restart": {"policy": "onFailure"}});
    for command in ["v1", "v2"] {
        world.commit(&[(WEB, &spec(command))]);
        (0..3).for_each(|_| world.wait(10));
        let id = world.task(WEB, 0);
        assert!(survives(&mut world, id, crash()));
        world.cluster.crash(id, 0);
        (0..3).for_each(|_| world.wait(600));
        assert_eq!(world.tasks(WEB), []);
        world.says(WEB, "Healthy");
        assert!(world.status(WEB).contains("1 of 1 completed"));
    }
    world.commit(&[(WEB, &json!({"run": {"command": "v2"}}))]);
    world.wait(10);
    assert_eq!(world.slots(WEB), [0]);
}

#[test]
fn an_ordered_start_waits_for_the_lower_slots() {
    for (order, first) in [("ordered", 2), ("parallel", 4)] {
        let mut world = upgraded(WEB, &json!({"instances": 2}));
        let id = world.task(WEB, 1);
        world.cluster.crash(id, 1);
        world.commit(&[(WEB, &json!({"instances": 4, "startOrder": order}))]);
        assert_eq!(world.slots(WEB).len(), first);
        (0..3).for_each(|_| world.wait(10));
        assert_eq!(world.slots(WEB), [0, 1, 2, 3]);
    }
}

#[test]
fn instances_sidecars_and_followers_restart_alone_and_report_a_crash_loop() {
    let group = json!({"sidecars": [{"name": "side", "run": {"command": "side"}}]});
    for (name, spec, slot) in [
        (WEB, json!({}), 0),
        (WEB, group, 100_000),
        ("Daemon/logs", json!({}), 1),
        (DB, database(), 1),
    ] {
        let mut world = upgraded(name, &spec);
        let (tasks, id) = (world.tasks(name), world.task(name, slot));
        for _ in 0..3 {
            assert!(survives(&mut world, id, crash()), "{name}.{slot}");
            world.wait(6);
        }
        world.says(name, "Degraded CrashLoop");
        assert!(world.status(name).contains("exited with status 1"));
        world.wait(60);
        world.says(name, "Healthy");
        assert_eq!(world.tasks(name), tasks);
        assert_eq!(task(&world, id).restart_count(), 3);
    }
}

#[test]
fn jobs_fenced_tasks_and_primaries_start_at_most_once() {
    let fenced = json!({"unreachable": {"tasks": "fence"}});
    for (name, spec) in [("Job/load", json!({})), (WEB, fenced), (DB, database())] {
        let mut world = upgraded(name, &spec);
        let id = world.task(name, 0);
        assert_eq!(policy(&world, id), None, "{name}");
        assert!(!survives(&mut world, id, crash()));
    }
}

#[test]
fn a_killed_or_new_task_is_replaced_unless_its_node_is_cordoned() {
    let mut world = upgraded(WEB, &json!({}));
    let killed = Exit {
        signal: Some(9),
        ..Exit::default()
    };
    for exit in [killed.clone(), crash()] {
        let id = world.task(WEB, 0);
        assert!(!survives(&mut world, id, exit));
        assert_eq!(task(&world, id).state(), TaskState::Failed);
    }
    let id = world.task(WEB, 0);
    let agent = task(&world, id).agent();
    cordon(&mut world, agent);
    for exit in [crash(), killed, caused(ExitCause::MachineRestarted)] {
        assert!(survives(&mut world, id, exit));
    }
    assert!(!survives(&mut world, id, caused(ExitCause::PortsTaken)));
    assert_ne!(task(&world, world.task(WEB, 0)).agent(), agent);
}

#[test]
fn a_version_that_keeps_restarting_fails_its_rollout_while_the_old_one_still_restarts() {
    for (on_failure, status) in [
        ("rollback", "Degraded RolledBack"),
        ("pause", "Degraded CrashLoop"),
    ] {
        let update =
            json!({"minHealthyTime": "20s", "progressDeadline": "1m", "onFailure": on_failure});
        let mut spec = json!({"update": update});
        let mut world = upgraded(WEB, &spec);
        let old = world.task(WEB, 0);
        spec["run"] = json!({"command": "bad"});
        world.commit(&[(WEB, &spec)]);
        let new = world.tasks(WEB)[1].1;
        for _ in 0..5 {
            world.wait(11);
            survives(&mut world, new, crash());
        }
        world.says(WEB, status);
        assert!(survives(&mut world, old, crash()));
    }
}

#[test]
fn an_instance_whose_successor_cannot_be_placed_restarts() {
    for name in [WEB, "Daemon/logs"] {
        let mut spec = json!({"update": {"maxSurge": 0, "maxUnavailable": 1}});
        let mut world = upgraded(name, &spec);
        let id = world.tasks(name)[0].1;
        spec["resources"] = json!({"cpus": 100});
        world.commit(&[(name, &spec)]);
        assert!(survives(&mut world, id, crash()), "{name}");
    }
}

#[test]
fn scaling_and_namespace_security_change_the_policy_of_a_running_task() {
    let mut world = upgraded(WEB, &json!({"instances": 2}));
    let id = world.task(WEB, 0);
    assert!(policy(&world, id).unwrap().is_replica);
    let backoff = json!({"initial": "2s", "factor": 1.5, "max": "4s"});
    world.commit(&[(
        WEB,
        &json!({"instances": 1, "restart": {"backoff": backoff}}),
    )]);
    let single = policy(&world, id).unwrap();
    assert!(!single.is_replica);
    assert_eq!(
        [0, 1, 2, 3].map(|it| single.backoff.delay(it)),
        [0, 2000, 3000, 4000].map(Millis)
    );
    assert_eq!(task(&world, id).assignment(), 3);
    let rules = json!({"security": {"sandbox": "isolated"}});
    let namespace = object("Namespace", "default", "default", rules).unwrap();
    world.cluster.accept(vec![namespace], Vec::new()).unwrap();
    assert_eq!(
        (policy(&world, id), task(&world, id).assignment()),
        (None, 4)
    );
}

#[test]
fn a_restarted_follower_is_promoted_only_once_it_has_been_ready_again() {
    for was_ready in [false, true] {
        let mut world = upgraded(DB, &database());
        let (primary, follower) = (world.task(DB, 0), world.task(DB, 1));
        world.cluster.crash(follower, 1);
        world.go();
        if was_ready {
            world.wait(3);
        }
        let agent = task(&world, primary).agent();
        cordon(&mut world, agent);
        world.exit(DB, 0, 1);
        world.cluster.pass(Millis(11_000));
        world.turns();
        assert_eq!(task(&world, follower).stop().is_some(), was_ready);
        if was_ready {
            world.wait(1);
            assert_eq!(world.variable(DB, 1, "ROLE"), "primary");
            assert_eq!(policy(&world, world.task(DB, 1)), None);
        }
    }
}

#[test]
fn a_promotion_is_cancelled_if_the_follower_had_restarted_unseen() {
    let mut world = upgraded(DB, &database());
    let (agent, follower) = (task(&world, world.task(DB, 0)).agent(), world.task(DB, 1));
    cordon(&mut world, agent);
    world.exit(DB, 0, 1);
    world.cluster.pass(Millis(11_000));
    world.turns();
    assert!(task(&world, follower).stop().is_some());
    world.cluster.stop_after_unreported_restart(follower);
    world.go();
    world.wait(30);
    world.says(DB, "Degraded NoPrimary");
    assert_eq!(world.tasks(DB), []);
}

#[test]
fn a_follower_whose_primary_is_down_does_not_restart_and_can_be_promoted() {
    let mut world = upgraded(DB, &database());
    let agent = task(&world, world.task(DB, 0)).agent();
    cordon(&mut world, agent);
    world.exit(DB, 0, 1);
    let follower = world.task(DB, 1);
    assert!(!survives(&mut world, follower, crash()));
    world.wait(11);
    assert_eq!(world.variable(DB, 1, "ROLE"), "primary");
}

#[test]
fn the_deadline_of_a_good_version_counts_from_when_it_stopped_serving() {
    let spec =
        json!({"update": {"progressDeadline": "10s"}, "unreachable": {"replaceAfter": "never"}});
    let mut world = upgraded(WEB, &spec);
    let agent = task(&world, world.task(WEB, 0)).agent();
    world.set_agent(agent, AgentState::Unreachable);
    world.go();
    world.wait(5);
    assert!(!world.status(WEB).contains("no progress"));
    world.wait(6);
    world.says(WEB, "Degraded ProgressDeadline");
}

#[test]
fn a_singleton_restarts_while_a_restored_cluster_awaits_other_agents() {
    let mut world = upgraded(WEB, &json!({}));
    let id = world.task(WEB, 0);
    world.cluster.state = world.cluster.state.restored_as("sim", 1000, &[]);
    assert!(world.cluster.state.start_hold(task(&world, id)).is_some());
    world.cluster.crash(id, 1);
    assert_eq!(task(&world, id).state(), TaskState::Starting);
    world
        .cluster
        .crash_with(id, caused(ExitCause::MachineRestarted));
    assert!(task(&world, id).state().is_terminal());
}

#[test]
fn a_killed_task_restarts_on_a_node_under_pressure() {
    let mut world = upgraded(WEB, &json!({}));
    let id = world.task(WEB, 0);
    let pressure = NodeCondition {
        kind: ConditionKind::DiskPressure,
        reason: "LowSpace".to_owned(),
        message: String::new(),
        remedy: String::new(),
    };
    let report = RecordNodeHealth {
        agent: task(&world, id).agent(),
        incarnation: 1,
        conditions: vec![pressure],
        probes: None,
    };
    world.cluster.apply(Command::RecordNodeHealth(report));
    let killed = Exit {
        signal: Some(9),
        ..Exit::default()
    };
    assert!(survives(&mut world, id, killed));
}

#[test]
fn a_version_that_keeps_crashing_after_its_minimum_healthy_time_is_rolled_back() {
    for lifetime in [8000, 12_000] {
        let mut spec = json!({"instances": 3, "update": {"progressDeadline": "20s"}});
        let mut world = upgraded(WEB, &spec);
        spec["run"] = json!({"command": "bad"});
        world.commit(&[(WEB, &spec)]);
        for _ in 0..40 {
            for (_, id) in world.tasks(WEB) {
                let (it, now) = (task(&world, id), world.cluster.now);
                if it.generation() == 2 && now.since(it.state_since()) >= Millis(lifetime) {
                    world.cluster.crash(id, 1);
                }
            }
            world.wait(1);
        }
        world.says(WEB, "Degraded RolledBack");
    }
}

#[test]
fn a_lost_node_is_not_reported_as_an_earlier_crash_loop() {
    let mut world = upgraded(WEB, &json!({}));
    let id = world.task(WEB, 0);
    (0..3).for_each(|_| assert!(survives(&mut world, id, crash())));
    world.wait(70);
    let agent = task(&world, id).agent();
    world.set_agent(agent, AgentState::Unreachable);
    world.go();
    world.says(
        WEB,
        "Progressing Waiting: 0 of 1 healthy; web.0 is on an agent",
    );
}

#[test]
fn a_one_shot_sidecar_finishes_and_leaves_its_instance_running() {
    let sidecar = json!({"name": "setup", "run": {"command": "a"}, "restartPolicy": "onFailure"});
    let mut world = upgraded(WEB, &json!({"sidecars": [sidecar]}));
    let (main, setup) = (world.task(WEB, 0), world.task(WEB, 100_000));
    assert!(survives(&mut world, setup, crash()));
    world.cluster.crash(setup, 0);
    (0..3).for_each(|_| world.wait(86_400));
    assert_eq!((world.slots(WEB), world.task(WEB, 0)), (vec![0], main));
    world.says(WEB, "Healthy");
}

#[test]
fn a_crash_every_65_seconds_is_counted_and_reported_until_it_stops() {
    exit_every_65_seconds(vec![(crash(), None), (crash(), Some("Restarting"))]);
}

#[test]
fn a_reboot_and_one_crash_are_not_a_loop() {
    let reboot = caused(ExitCause::MachineRestarted);
    exit_every_65_seconds(vec![
        (reboot, None),
        (crash(), None),
        (crash(), Some("Restarting")),
    ]);
}

/// Checks the reason that the workload has after each exit.
fn exit_every_65_seconds(exits: Vec<(Exit, Option<&str>)>) {
    let mut world = upgraded(WEB, &json!({}));
    let id = world.task(WEB, 0);
    let reason_after = |world: &World, millis: u64| {
        let state = &world.cluster.state;
        let object = &state.objects[&crate::built_in::key(WEB)];
        let now = WallTime(state.failures_of(object).last()?.at.0 + millis);
        Some(kelson_state::report::explain_restarts(state, object, now)?.reason)
    };
    for (count, (exit, reason)) in (1..).zip(exits) {
        let started_at = Some(world.cluster.state.events.back().unwrap().at);
        let running = kelson_simulator::status(id, task(&world, id).sequence() + 1, None);
        world.cluster.report(TaskStatus {
            started_at,
            ..running
        });
        world.wait(65);
        assert!(survives(&mut world, id, exit));
        assert_eq!(task(&world, id).total_restarts(), count);
        assert_eq!(reason_after(&world, 64_000).as_deref(), reason);
    }
    assert_eq!(reason_after(&world, 600_000), None);
}
