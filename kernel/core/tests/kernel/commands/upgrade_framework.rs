use kelson_kernel_core::command::{
    CallFramework, Command, CommitTurn, EndProbation, FailFramework, InstallFramework, RecordBlobs,
    SetClusterVersion, UpgradeFramework,
};
use kelson_kernel_core::port::{Op, SeatId, SeatView, StateWrite, TurnFault, TurnOutcome};
use kelson_kernel_core::probation::{DryRun, Foretold, MOST_STRIKES};
use kelson_kernel_core::report::object_status;
use kelson_kernel_core::round::{RoundMemory, plan_round, says_nothing};
use kelson_kernel_core::{Reply, StateView};
use kelson_model::framework::FaultCause;
use kelson_model::id::TaskId;
use kelson_model::object::{Health, ObjectKey};
use kelson_model::quantity::Millis;
use kelson_model::request::SkipWorkload;
use kelson_model::task::{StopReason, TaskState};
use serde_json::json;

use crate::world::{
    World, alone, component, counted, desired, install, kind, ns, spec, through_snapshot,
};

const PROBATION: u64 = 60_000;

fn birds() -> ObjectKey {
    ObjectKey::new("Framework", ns("shop"), "birds")
}

fn flock(name: &str) -> ObjectKey {
    ObjectKey::new("Flock", ns("shop"), name)
}

fn seat() -> SeatId {
    SeatId {
        framework: birds(),
        namespace: ns("shop"),
    }
}

/// Commits a version of the framework, and gives what would put it in force.
fn commit(world: &mut World, version: &str) -> InstallFramework {
    let blobs = vec![(component(version), 1)];
    world.done(Command::RecordBlobs(RecordBlobs { blobs }));
    let named = json!({"digest": component(version)});
    world.commit(vec![desired(&birds(), named)], Vec::new());
    let mut install = install(version);
    (install.key, install.is_built_in) = (birds(), false);
    install.description.kinds = vec![kind("Flock", &[""])];
    install.generation = Some(world.object(&birds()).generation);
    install
}

fn upgrade(world: &World, install: InstallFramework, ends: u32) -> Command {
    let foretold = Foretold {
        namespace: ns("shop"),
        ends,
        fails_anyway: false,
    };
    Command::UpgradeFramework(Box::new(UpgradeFramework {
        install,
        replaces: world.state.frameworks[&birds()].component.clone().unwrap(),
        dry_run: DryRun {
            index: world.state.index,
            time: world.state.time,
            seats: vec![foretold],
        },
        probation: Millis(PROBATION),
    }))
}

fn turn(world: &mut World, ops: Vec<Op>, pairs: &[(&str, &str)]) -> Reply {
    let write = |(key, value): &(&str, &str)| StateWrite {
        group: 0,
        key: (*key).to_owned(),
        value: Some(value.as_bytes().to_vec()),
    };
    world.apply(Command::CommitTurn(CommitTurn {
        operations: ops.into_iter().map(alone).collect(),
        writes: pairs.iter().map(write).collect(),
        ..world.turn(&seat())
    }))
}

/// Has version 1 keep a pair and start two tasks, and version 2 take over, whose dry run has ended
/// so many.
pub(crate) fn begin_probation(world: &mut World, ends: u32) -> [TaskId; 2] {
    let agent = world.agent(4, 1024);
    let first = commit(world, "1");
    world.done(Command::InstallFramework(Box::new(first)));
    let workload = world.serve(&flock("tits"), spec("a", 2));
    let tasks = [0, 1].map(|slot| {
        let launch = crate::world::launch(workload, 1, slot, agent);
        assert_eq!(counted(turn(world, vec![launch], &[("seeds", "1")])), []);
        world.state.last_task
    });
    let second = commit(world, "2");
    world.done(upgrade(world, second, ends));
    tasks
}

fn on_probation(ends: u32) -> (World, [TaskId; 2]) {
    let mut world = World::new();
    for version in [1, 2] {
        world.done(Command::SetClusterVersion(SetClusterVersion { version }));
    }
    let tasks = begin_probation(&mut world, ends);
    (world, tasks)
}

fn end(world: &World, failure: Option<&str>) -> Command {
    Command::EndProbation(EndProbation {
        key: birds(),
        since: world.state.probations[&birds()].since,
        failure: failure.map(str::to_owned),
    })
}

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
fn the_component_before_comes_back_with_its_pairs_and_the_tasks_run_on() {
    let (mut world, tasks) = on_probation(0);
    let before = world.state.seats[&seat()].clone();
    counted(turn(
        &mut world,
        Vec::new(),
        &[("seeds", "many"), ("new", "x")],
    ));
    world.state = through_snapshot(&world.state);
    assert!(world.state.named_blobs().contains(&component("1")));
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
    // No leader tries it again, until git says something else.
    let same = commit(&mut world, "2");
    world.refused(upgrade(&world, same.clone(), 0));
    world.refused(Command::InstallFramework(Box::new(same)));
    let third = commit(&mut world, "3");
    world.done(upgrade(&world, third, 0));
    assert_eq!(world.state.frameworks[&birds()].fault, None);
}

#[test]
fn a_probation_lasts_its_time_and_until_each_seat_has_had_a_turn() {
    let (mut world, _) = on_probation(0);
    let silence = TurnOutcome::default();
    assert!(!says_nothing(&world.state, &seat(), &silence, world.now));
    world.wait(PROBATION);
    world.refused(end(&world, None));
    counted(turn(&mut world, Vec::new(), &[]));
    assert!(says_nothing(&world.state, &seat(), &silence, world.now));
    world.done(end(&world, None));
    assert!(world.state.seats[&seat()].pairs_before.is_empty());
    let (mut world, _) = on_probation(0);
    counted(turn(&mut world, Vec::new(), &[]));
    world.wait(PROBATION - 1);
    world.refused(end(&world, None));
}

#[test]
fn a_new_component_is_not_healthy_before_a_turn_of_it_has_counted() {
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
fn that_a_component_fails_is_kept_no_longer_than_its_probation_lasts() {
    for (failure, after) in [(None, None), (Some("it traps"), Some("WentBack"))] {
        let (mut world, _) = on_probation(0);
        let reason = |world: &World| object_status(&world.state, &world.object(&birds())).reason;
        let fails = FailFramework::new(birds(), component("2"), FaultCause::Failing, "it traps");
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
fn a_first_turn_that_ends_more_than_the_dry_run_is_void_unless_something_has_happened() {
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
    world.say(tasks[0], TaskState::Failed);
    counted(turn(&mut world, kills(&tasks), &[]));
}

#[test]
fn a_component_does_not_go_back_where_tasks_would_lose_their_scheduler() {
    let (mut world, _) = on_probation(0);
    let mut third = commit(&mut world, "3");
    third.description.kinds.push(kind("Herd", &[""]));
    world.done(upgrade(&world, third, 0));
    let workload = world.serve(&ObjectKey::new("Herd", ns("shop"), "cows"), spec("a", 1));
    let launch = crate::world::launch(workload, 1, 0, world.state.last_agent);
    assert_eq!(counted(turn(&mut world, vec![launch], &[])), []);
    world.done(end(&world, Some("it traps")));
    let framework = &world.state.frameworks[&birds()];
    assert_eq!(framework.component, Some(component("3")));
    assert_eq!(framework.cause, FaultCause::Held);
    let said = object_status(&world.state, &world.object(&birds()))
        .message
        .unwrap();
    assert!(said.contains("cannot come back"), "{said}");
    world.say(world.state.last_task, TaskState::Failed);
    world.done(end(&world, Some("it traps")));
    assert_eq!(world.state.frameworks[&birds()].cause, FaultCause::WentBack);
}

#[test]
fn the_way_back_outlasts_further_commits_and_is_taken_by_a_revert_and_by_one_that_leaves() {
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
fn turns_that_fail_over_what_is_said_are_strikes_though_others_count_in_between() {
    let (mut world, _) = on_probation(0);
    world.done(Command::CallFramework(CallFramework {
        framework: "birds".to_owned(),
        namespace: ns("shop"),
        verb: "feed".to_owned(),
        arguments: "null".into(),
    }));
    let mut memory = RoundMemory::default();
    for _ in 0..60 {
        let turns = plan_round(&world.state, &mut memory, world.now).turns;
        for turn in turns {
            match turn.request.calls.is_empty() {
                true => memory.turn_counted(&turn, &world.state),
                false => {
                    memory.turn_was_void(&turn, &TurnFault::OutOfFuel { call: "turn" }, world.now)
                }
            }
        }
        world.wait(500);
    }
    assert_eq!(
        memory.failing(&world.state, &seat()).unwrap().strikes,
        MOST_STRIKES
    );
}

#[test]
fn a_guard_that_is_tripped_is_no_strike() {
    let (mut world, _) = on_probation(0);
    let mut memory = RoundMemory::default();
    let call = "turn";
    for fault in [TurnFault::OutOfFuel { call }, TurnFault::TimedOut { call }] {
        let round = plan_round(&world.state, &mut memory, world.now);
        let own = round.turns.iter().find(|it| it.request.seat == seat());
        memory.turn_was_void(own.unwrap(), &fault, world.now);
        world.wait(10_000);
    }
    let pause = &memory.pauses()[&seat()];
    assert_eq!((pause.failures, pause.strikes), (2, 1));
}

#[test]
fn a_workload_that_is_skipped_has_rows_and_no_specification_until_it_changes() {
    let (mut world, _) = on_probation(0);
    let skip = |name: &str| {
        Command::SkipWorkload(SkipWorkload {
            object: flock(name),
            skips: true,
        })
    };
    let mut memory = RoundMemory::default();
    plan_round(&world.state, &mut memory, world.now);
    world.done(skip("tits"));
    assert_eq!(
        plan_round(&world.state, &mut memory, world.now).unsure,
        [seat()]
    );
    let (view, workload) = (
        StateView::new(&world.state, &seat()),
        world.workload(&flock("tits")),
    );
    assert_eq!(
        (view.spec(workload, 1), view.all_rows().tasks.len()),
        (None, 2)
    );
    world.serve(&flock("tits"), spec("b", 2));
    assert!(
        StateView::new(&world.state, &seat())
            .spec(workload, 2)
            .is_some()
    );
    let names: Vec<String> = (0..200).map(|number| format!("f{number}")).collect();
    let flocks = names.iter().map(|name| desired(&flock(name), spec("a", 0)));
    world.commit(flocks.collect(), Vec::new());
    let is_done = |name: &&String| matches!(world.apply(skip(name)), Reply::Done { .. });
    assert_eq!(names.iter().filter(is_done).count(), 100);
}

#[test]
fn a_component_is_said_to_work_again_though_its_framework_has_left_git() {
    let (mut world, _) = on_probation(0);
    let says = |reason: &str| {
        let fault = FailFramework::new(birds(), component("2"), FaultCause::Failing, reason);
        Command::FailFramework(fault)
    };
    world.done(says("it traps"));
    world.commit(Vec::new(), vec![birds()]);
    world.done(says(""));
    assert_eq!(world.state.frameworks[&birds()].fault, None);
}
