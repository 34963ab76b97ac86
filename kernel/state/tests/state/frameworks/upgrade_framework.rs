use kelson_model::framework::FrameworkFailureCause;
use kelson_model::id::TaskId;
use kelson_model::object::{Health, ObjectKey};
use kelson_model::task::{StopReason, TaskState};
use kelson_scheduler_api::Op;
use kelson_state::Reply;
use kelson_state::command::{Command, FailFramework};
use kelson_state::report::object_status;
use kelson_state::version::CLUSTER_VERSION;

use crate::support::framework_upgrades::{
    PROBATION, begin_probation, birds, commit, end, flock, on_probation, seat, turn, upgrade,
};
use crate::support::world::{World, component, counted, kind, ns, spec, through_snapshot};

fn kills(tasks: &[TaskId]) -> Vec<Op> {
    let reason = StopReason::Replaced;
    tasks
        .iter()
        .map(|task| Op::Kill {
            task: *task,
            reason,
        })
        .collect()
}

#[test]
fn a_rollback_restores_the_previous_component_and_its_state_and_tasks_keep_running() {
    let (mut world, tasks) = on_probation(0);
    let before = world.state.seats[&seat()].clone();
    counted(turn(
        &mut world,
        Vec::new(),
        &[("seeds", "many"), ("new", "x")],
    ));
    world.state = through_snapshot(&world.state);
    assert!(world.state.referenced_blobs().contains(&component("1")));
    let again = end(&world, Some("it traps"));
    world.done(again.clone());
    let (framework, after) = (
        &world.state.frameworks[&birds()],
        &world.state.seats[&seat()],
    );
    assert_eq!(framework.component, Some(component("1")));
    assert_eq!(
        (&after.pairs, after.pairs_size),
        (&before.pairs, before.pairs_size)
    );
    assert!(after.pairs_before.is_empty() && world.state.probations.is_empty());
    assert!(tasks.iter().all(|task| world.task(*task).stop.is_none()));
    let status = object_status(&world.state, &world.object(&birds()));
    assert_eq!(
        (status.health, status.reason.as_deref()),
        (Health::Degraded, Some("WentBack"))
    );
    world.refused(again);
    // No leader retries it until the manifest changes.
    let same = commit(&mut world, "2");
    world.refused(upgrade(&world, same.clone(), 0));
    world.refused(Command::InstallFramework(Box::new(same)));
    let third = commit(&mut world, "3");
    world.done(upgrade(&world, third, 0));
    assert_eq!(world.state.frameworks[&birds()].fault, None);
}

#[test]
fn a_new_component_is_not_healthy_before_its_first_committed_turn() {
    let (mut world, tasks) = on_probation(0);
    let health = |world: &World| object_status(&world.state, &world.object(&birds())).health;
    assert_eq!(health(&world), Health::Progressing);
    let reply = turn(&mut world, kills(&tasks), &[]);
    assert!(matches!(reply, Reply::Void { .. }), "{reply:?}");
    assert_eq!(health(&world), Health::Progressing);
    counted(turn(&mut world, Vec::new(), &[]));
    assert_eq!(health(&world), Health::Healthy);
}

#[test]
fn a_failure_is_recorded_after_the_verification_period_from_version_3() {
    for (version, failure, after) in [
        (2, None, None),
        (CLUSTER_VERSION, None, Some("Failing")),
        (CLUSTER_VERSION, Some("it traps"), Some("WentBack")),
    ] {
        let mut world = World::at(version);
        begin_probation(&mut world, 0);
        let reason = |world: &World| object_status(&world.state, &world.object(&birds())).reason;
        let fails = FailFramework::new(
            birds(),
            component("2"),
            FrameworkFailureCause::Failing,
            "it traps",
        );
        counted(turn(&mut world, Vec::new(), &[]));
        world.done(Command::FailFramework(fails.clone()));
        world.state = through_snapshot(&world.state);
        assert_eq!(reason(&world).as_deref(), Some("Failing"));
        world.wait(PROBATION);
        world.done(end(&world, failure));
        world.done(Command::FailFramework(fails));
        assert_eq!(reason(&world).as_deref(), after);
    }
}

#[test]
fn a_first_turn_that_stops_more_than_the_dry_run_is_aborted_unless_the_state_changed() {
    let (mut world, tasks) = on_probation(1);
    let reply = turn(&mut world, kills(&tasks), &[]);
    assert!(matches!(reply, Reply::Void { .. }), "{reply:?}");
    counted(turn(&mut world, kills(&tasks[..1]), &[]));
    counted(turn(&mut world, kills(&tasks[1..]), &[]));
    let (mut world, tasks) = on_probation(0);
    world.wait(1);
    world.serve(&flock("tits"), spec("a", 0));
    counted(turn(&mut world, kills(&tasks), &[]));
    let (mut world, tasks) = on_probation(0);
    world.report_state(tasks[0], TaskState::Failed);
    counted(turn(&mut world, kills(&tasks), &[]));
}

#[test]
fn a_component_is_not_rolled_back_if_tasks_would_lose_their_scheduler() {
    let (mut world, _) = on_probation(0);
    let mut third = commit(&mut world, "3");
    third.description.kinds.push(kind("Herd", &[""]));
    world.done(upgrade(&world, third, 0));
    let workload = world.serve(&ObjectKey::new("Herd", ns("shop"), "cows"), spec("a", 1));
    let launch = crate::support::world::launch(workload, 1, 0, world.state.last_agent);
    assert_eq!(counted(turn(&mut world, vec![launch], &[])), []);
    world.done(end(&world, Some("it traps")));
    let framework = &world.state.frameworks[&birds()];
    assert_eq!(framework.component, Some(component("3")));
    assert_eq!(framework.cause, FrameworkFailureCause::Held);
    let message = object_status(&world.state, &world.object(&birds()))
        .message
        .unwrap();
    assert!(message.contains("cannot be restored"), "{message}");
    world.report_state(world.state.last_task, TaskState::Failed);
    world.done(end(&world, Some("it traps")));
    assert_eq!(
        world.state.frameworks[&birds()].cause,
        FrameworkFailureCause::WentBack
    );
}

#[test]
fn the_rollback_target_survives_further_commits_and_is_used_by_a_revert_and_a_removal() {
    for is_reverted in [true, false] {
        let (mut world, _) = on_probation(0);
        let before = world.state.seats[&seat()].pairs.clone();
        counted(turn(&mut world, Vec::new(), &[("seeds", "many")]));
        let third = commit(&mut world, "3");
        world.done(upgrade(&world, third, 0));
        if is_reverted {
            let first = commit(&mut world, "1");
            world.done(Command::InstallFramework(Box::new(first)));
        } else {
            world.commit(Vec::new(), vec![birds()]);
            world.done(end(&world, Some("it traps")));
        }
        assert_eq!(
            world.state.frameworks[&birds()].component,
            Some(component("1"))
        );
        assert_eq!(world.state.seats[&seat()].pairs, before);
        assert!(world.state.probations.is_empty());
    }
}

#[test]
fn a_component_can_recover_after_its_framework_was_removed_from_git() {
    let (mut world, _) = on_probation(0);
    let says = |reason: &str| {
        let fault = FailFramework::new(
            birds(),
            component("2"),
            FrameworkFailureCause::Failing,
            reason,
        );
        Command::FailFramework(fault)
    };
    world.done(says("it traps"));
    world.commit(Vec::new(), vec![birds()]);
    world.done(says(""));
    assert_eq!(world.state.frameworks[&birds()].fault, None);
}
