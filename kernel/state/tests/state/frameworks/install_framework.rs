use kelson_model::code::Code;
use kelson_model::framework::{Ceiling, FrameworkFailureCause, Limits};
use kelson_model::id::Digest;
use kelson_model::object::{Health, ObjectKey};
use kelson_model::quantity::Bytes;
use kelson_model::report::Standing;
use kelson_model::task::{StopReason, TaskState};
use kelson_model::text::MESSAGE_BYTES;
use kelson_scheduler_api::{Op, SeatId};
use kelson_state::command::{
    Command, CommitTurn, FailFramework, InstallFramework, RecordBlobs, RecordTaskMessages,
    TaskMessageUpdate, activation_error,
};
use kelson_state::report::object_status;
use serde_json::json;

use crate::support::frameworks::{
    activate_framework, flock, from_git, launched, leaving, world_with,
};
use crate::support::world::{
    World, alone, component, counted, desired, framework, install, is_unchanged, ns, service, spec,
};

/// Why a framework is not active.
fn fault(world: &World, install: &InstallFramework) -> Option<(FrameworkFailureCause, String)> {
    let framework = &world.state.frameworks[&install.key];
    let (_, reason) = framework.fault.clone()?;
    Some((framework.cause, reason))
}

#[test]
fn objects_that_came_before_their_framework_get_their_workloads() {
    let mut world = World::empty();
    let agent = world.agent(4, 1024);
    world.commit(vec![desired(&service("web"), spec("a", 1))], Vec::new());
    assert_eq!(world.object(&service("web")).workload, None);
    world.done(Command::InstallFramework(Box::new(install("1"))));
    let object = world.object(&service("web"));
    assert!(object.workload.is_some());
    assert_eq!(object.history[0].templates.len(), 1);
    world.launch(&service("web"), 0, agent);
}

#[test]
fn installing_the_active_component_changes_nothing() {
    let mut world = World::new();
    world.serve(&service("web"), spec("a", 1));
    let before = world.state.clone();
    world.done(Command::InstallFramework(Box::new(install("1"))));
    assert!(is_unchanged(&before, &world.state));
    world.done(Command::InstallFramework(Box::new(install("2"))));
    let installed = &world.state.frameworks[&framework()];
    assert_eq!(installed.component, Some(component("2")));
    assert_eq!(world.object(&service("web")).generation, 1);
}

#[test]
fn an_unusable_component_leaves_the_previous_one_active() {
    let mut world = World::new();
    world.done(Command::FailFramework(FailFramework {
        is_built_in: true,
        ..FailFramework::new(
            framework(),
            component("2"),
            FrameworkFailureCause::BadComponent,
            "is not a WebAssembly component",
        )
    }));
    let installed = world.state.frameworks[&framework()].clone();
    assert_eq!(installed.component, Some(component("1")));
    assert_eq!(installed.fault.as_ref().unwrap().0, component("2"));
    world.done(Command::InstallFramework(Box::new(install("3"))));
    assert_eq!(world.state.frameworks[&framework()].fault, None);
}

#[test]
fn a_framework_from_git_cannot_take_a_kind_that_another_has() {
    let rival = from_git("thief", "Service");
    let mut world = world_with(&[&rival]);
    let agent = world.agent(8, 1024);
    world.serve(&service("web"), spec("a", 1));
    let task = world.launch(&service("web"), 0, agent);
    activate_framework(&mut world, &rival);
    let (cause, reason) = fault(&world, &rival).unwrap();
    assert_eq!(cause, FrameworkFailureCause::NotAllowed);
    assert_eq!(
        reason,
        "kind Service is already defined by framework default/service"
    );
    assert_eq!(world.state.frameworks[&rival.key].component, None);
    assert_eq!(world.task(task).seat.framework, framework());
    // Two frameworks from git cannot share one either, in any order.
    let (first, second) = (from_git("first", "Flock"), from_git("second", "Flock"));
    let mut world = world_with(&[&first, &second]);
    activate_framework(&mut world, &first);
    activate_framework(&mut world, &second);
    assert_eq!(fault(&world, &first), None);
    assert!(
        fault(&world, &second)
            .unwrap()
            .1
            .contains("framework shop/first")
    );
}

#[test]
fn active_frameworks_have_unique_names() {
    let first = from_git("birds", "Flock");
    let mut second = from_git("birds", "Herd");
    second.key = ObjectKey::new("Framework", ns("data"), "birds");
    let mut world = world_with(&[&first, &second]);
    activate_framework(&mut world, &first);
    activate_framework(&mut world, &second);
    assert_eq!(fault(&world, &first), None);
    let (cause, reason) = fault(&world, &second).unwrap();
    assert_eq!(cause, FrameworkFailureCause::NotAllowed);
    assert_eq!(
        reason,
        "its name conflicts with framework shop/birds; framework names are cluster-wide"
    );
    assert_eq!(world.state.frameworks[&second.key].component, None);
    // The framework with the name is removed, and the other one gets it.
    world.commit(Vec::new(), vec![first.key.clone()]);
    activate_framework(&mut world, &second);
    assert_eq!(fault(&world, &second), None);
}

#[test]
fn a_framework_from_git_serves_its_own_namespace_and_those_below() {
    let mut birds = from_git("birds", "Flock");
    birds.namespaces = vec![ns("shop/web"), ns("default")];
    let mut world = world_with(&[&birds]);
    activate_framework(&mut world, &birds);
    let (cause, reason) = fault(&world, &birds).unwrap();
    assert_eq!(cause, FrameworkFailureCause::NotAllowed);
    assert!(
        reason.starts_with("it requests namespace default,"),
        "{reason}"
    );
    birds.namespaces = vec![ns("shop/web"), ns("shop")];
    activate_framework(&mut world, &birds);
    assert_eq!(fault(&world, &birds), None);
    let key = ObjectKey::new("Flock", ns("default"), "sparrows");
    assert_eq!(world.state.seat_of(&key), None);
}

#[test]
fn a_framework_from_git_stays_within_the_operators_limits() {
    let mut birds = from_git("birds", "Flock");
    birds.limits = Limits::default();
    birds.ceiling = Some(Ceiling {
        total_memory: Bytes(100 << 20),
        ..Ceiling::default()
    });
    let mut cats = from_git("cats", "Cat");
    (cats.limits, cats.ceiling) = (Limits::default(), birds.ceiling.clone());
    let mut world = world_with(&[&birds, &cats]);
    activate_framework(&mut world, &birds);
    assert_eq!(fault(&world, &birds), None);
    activate_framework(&mut world, &cats);
    let (cause, reason) = fault(&world, &cats).unwrap();
    assert_eq!(cause, FrameworkFailureCause::NotAllowed);
    assert_eq!(
        reason,
        "limits.memory of all frameworks would be 128Mi; the operator allows 100Mi"
    );
    // An upgrade is not counted twice.
    birds.component = component("birds 2");
    activate_framework(&mut world, &birds);
    assert_eq!(fault(&world, &birds), None);
}

#[test]
fn an_upgrade_that_drops_a_kind_with_live_tasks_is_held_until_they_terminate() {
    let birds = from_git("birds", "Flock");
    let mut upgrade = from_git("birds", "Bird");
    upgrade.component = component("birds 2");
    let mut world = world_with(&[&birds]);
    activate_framework(&mut world, &birds);
    let agent = world.agent(8, 1024);
    world.serve(&flock(), spec("a", 1));
    let workload = world.workload(&flock());
    let seat = world.state.seat_of(&flock()).unwrap();
    let task = launched(&mut world, &seat, workload, agent);
    let before = world.state.frameworks[&birds.key].component.clone();
    activate_framework(&mut world, &upgrade);
    let (cause, reason) = fault(&world, &upgrade).unwrap();
    assert_eq!(cause, FrameworkFailureCause::Held);
    assert_eq!(
        reason,
        "it no longer handles kind Flock, which has 1 active tasks; remove those objects first"
    );
    assert_eq!(world.state.frameworks[&birds.key].component, before);
    // A repeat emits no event.
    let events = world.state.events.len();
    activate_framework(&mut world, &upgrade);
    assert_eq!(world.state.events.len(), events);
    world.report_state(task, TaskState::Finished);
    assert_eq!(activation_error(&world.state, &upgrade), None);
    activate_framework(&mut world, &upgrade);
    assert_eq!(fault(&world, &upgrade), None);
}

#[test]
fn the_workloads_of_a_deleted_framework_pass_to_one_that_waits_for_the_kind() {
    let (first, second) = (from_git("first", "Flock"), from_git("second", "Flock"));
    let mut world = world_with(&[&first, &second]);
    activate_framework(&mut world, &first);
    activate_framework(&mut world, &second);
    let agent = world.agent(8, 1024);
    world.serve(&flock(), spec("a", 1));
    let workload = world.workload(&flock());
    let before = world.state.seat_of(&flock()).unwrap();
    let task = launched(&mut world, &before, workload, agent);
    world.done(Command::RecordTaskMessages(RecordTaskMessages {
        agent,
        incarnation: 1,
        tasks: vec![TaskMessageUpdate {
            task,
            first: 1,
            messages: vec!["1".to_owned()],
            acknowledged: 0,
            recorded: 0,
        }],
    }));
    world.commit(Vec::new(), vec![first.key.clone()]);
    let blobs = vec![(second.component.clone(), 9)];
    world.done(Command::RecordBlobs(RecordBlobs { blobs }));
    // No workload lacks a scheduler meanwhile.
    assert_eq!(world.state.seat_of(&flock()).as_ref(), Some(&before));
    activate_framework(&mut world, &second);
    assert!(!world.state.frameworks.contains_key(&first.key));
    assert!(!world.state.objects.contains_key(&first.key));
    let after = world.state.seat_of(&flock()).unwrap();
    assert_eq!(after.framework, second.key);
    assert_eq!(world.task(task).seat, after);
    assert_eq!(world.state.seats[&after].used.cpus.0, 1000);
    assert_eq!(world.state.seats[&before].used.cpus.0, 0);
    let delivered_to = |seat: &SeatId| {
        let seat = &world.state.seats[seat];
        (seat.has_undelivered(), seat.mailboxes.contains_key(&task))
    };
    assert_eq!(delivered_to(&after), (true, true));
    assert_eq!(delivered_to(&before), (false, false));
    let kill = Op::Kill {
        task,
        reason: StopReason::Replaced,
    };
    let turn = CommitTurn {
        operations: vec![alone(kill)],
        ..world.turn(&after)
    };
    assert!(counted(world.apply(Command::CommitTurn(turn))).is_empty());
}

#[test]
fn a_framework_that_git_has_removed_meanwhile_is_not_activated() {
    let birds = from_git("birds", "Flock");
    let mut world = world_with(&[&birds]);
    world.commit(Vec::new(), vec![birds.key.clone()]);
    let install = Command::InstallFramework(Box::new(birds.clone()));
    assert_eq!(world.refused(install).code, Code::NoSuchObject);
    let reason = "is not a WebAssembly component";
    let fail = FailFramework::new(
        birds.key.clone(),
        birds.component,
        FrameworkFailureCause::BadComponent,
        reason,
    );
    assert_eq!(
        world.refused(Command::FailFramework(fail)).code,
        Code::NoSuchObject
    );
    assert!(!world.state.frameworks.contains_key(&birds.key));
}

#[test]
fn a_long_failure_reason_is_truncated() {
    let birds = from_git("birds", "Flock");
    let mut world = world_with(&[&birds]);
    let reason = "x".repeat(200 << 10);
    let mut fail = FailFramework::new(
        birds.key.clone(),
        birds.component.clone(),
        FrameworkFailureCause::BadComponent,
        &reason,
    );
    assert_eq!(fail.reason.len(), MESSAGE_BYTES);
    // The same holds for any other proposal.
    fail.reason = reason;
    world.done(Command::FailFramework(fail));
    assert_eq!(fault(&world, &birds).unwrap().1.len(), MESSAGE_BYTES);
    let event = world.state.events.back().unwrap();
    assert_eq!(event.message.len(), MESSAGE_BYTES);
}

#[test]
fn a_failure_belongs_to_the_generation_that_caused_it() {
    let birds = from_git("birds", "Flock");
    let mut world = world_with(&[&birds]);
    world.upload(&birds.component);
    let fail = |generation| {
        Command::FailFramework(FailFramework {
            generation: Some(generation),
            ..FailFramework::new(
                birds.key.clone(),
                Digest::of(b""),
                FrameworkFailureCause::BadComponent,
                "birds.wasm is not pinned by a digest",
            )
        })
    };
    let stands = |world: &World| {
        let status = object_status(&world.state, &world.object(&birds.key));
        (status.health, status.standing)
    };
    world.done(fail(1));
    assert_eq!(stands(&world), (Health::Degraded, Some(Standing::Refused)));
    let events = world.state.events.len();
    let corrected = json!({"digest": birds.component.to_string()});
    world.commit(vec![desired(&birds.key, corrected)], Vec::new());
    assert_eq!(stands(&world), (Health::Progressing, None));
    // A failure that persists is reported for the new generation.
    let emitted = world.state.events.len();
    assert!(emitted > events);
    world.done(fail(2));
    assert_eq!(stands(&world).0, Health::Degraded);
    assert_eq!(
        world.state.events.len(),
        emitted,
        "it emits no further event"
    );
}

#[test]
fn a_framework_without_a_component_has_failed_and_is_never_healthy() {
    let birds = from_git("birds", "Flock");
    let mut world = world_with(&[&birds]);
    let health = |world: &World| object_status(&world.state, &world.object(&birds.key)).health;
    assert_eq!(health(&world), Health::Progressing);
    world.done(Command::FailFramework(FailFramework::new(
        birds.key.clone(),
        Digest::of(b""),
        FrameworkFailureCause::BadComponent,
        "birds.wasm is not pinned by a digest",
    )));
    assert_eq!(health(&world), Health::Degraded);
}

#[test]
fn a_framework_removed_with_its_objects_is_deleted_after_their_tasks() {
    let birds = from_git("birds", "Flock");
    let mut world = world_with(&[&birds]);
    activate_framework(&mut world, &birds);
    world.serve(&flock(), spec("a", 1));
    world.commit(Vec::new(), vec![birds.key.clone(), flock()]);
    assert!(!world.state.frameworks.contains_key(&birds.key));
    assert!(!world.state.objects.contains_key(&birds.key));
}

#[test]
fn a_terminating_framework_that_is_declared_again_stays() {
    let (mut world, birds, _) = leaving();
    world.commit(vec![desired(&birds.key, json!({}))], Vec::new());
    let object = world.object(&birds.key);
    // Its component is checked again.
    assert_eq!((object.is_removed, object.generation), (false, 2));
    activate_framework(&mut world, &birds);
    assert_eq!(fault(&world, &birds), None);
    world.commit(Vec::new(), vec![flock()]);
    assert!(world.state.frameworks.contains_key(&birds.key));
}

#[test]
fn a_terminating_framework_yields_no_kind_to_one_that_serves_fewer_namespaces() {
    let (mut world, birds, _) = leaving();
    let mut narrow = from_git("narrow", "Flock");
    narrow.namespaces = vec![ns("shop/till")];
    let mut again = from_git("birds", "Flock");
    again.key = ObjectKey::new("Framework", ns("data"), "birds");
    let objects = [&narrow, &again].map(|it| desired(&it.key, json!({})));
    world.commit(objects.to_vec(), Vec::new());
    for one in [&narrow, &again] {
        activate_framework(&mut world, one);
        assert_eq!(
            fault(&world, one).unwrap().0,
            FrameworkFailureCause::NotAllowed
        );
    }
    let seat = world.state.seat_of(&flock()).unwrap();
    assert_eq!(seat.framework, birds.key);
}

#[test]
fn an_object_without_a_framework_reports_that_whatever_its_previous_status() {
    let (world, birds, _) = leaving();
    let object = world.object(&flock());
    // As an earlier version left it.
    let mut records = kelson_state::Records::clone(&world.state);
    records.frameworks.remove(&birds.key);
    records.objects.remove(&birds.key);
    let state = kelson_state::State::from(records);
    let status = object_status(&state, &object);
    assert_eq!(status.health, Health::Unknown);
    assert_eq!(status.reason.as_deref(), Some("NoFramework"));
    assert_eq!(status.standing, Some(Standing::Unhandled));
}

#[test]
fn a_framework_that_leaves_git_keeps_no_task_of_a_removed_object_running() {
    let mut birds = from_git("birds", "Flock");
    birds.description.kinds[0].schema = json!({"x-kelson-ordered-removal": true});
    let mut world = world_with(&[&birds]);
    activate_framework(&mut world, &birds);
    let agent = world.agent(8, 1024);
    let workload = world.serve(&flock(), spec("a", 1));
    let seat = world.state.seat_of(&flock()).unwrap();
    let task = launched(&mut world, &seat, workload, agent);
    world.commit(Vec::new(), vec![flock()]);
    assert!(world.seen(task).stop().is_none());
    world.commit(Vec::new(), vec![birds.key.clone()]);
    assert!(world.seen(task).stop().is_some());
}
