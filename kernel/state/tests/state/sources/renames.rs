//! Renaming a workload.

use kelson_model::code::Code;
use kelson_model::id::VolumeId;
use kelson_model::lifecycle::MovedFrom;
use kelson_model::object::{DesiredObject, ObjectKey};
use kelson_model::overrides::{self, SetOverride};
use kelson_model::request::DeleteVolume;
use kelson_model::task::TaskState;
use kelson_state::Reply;
use kelson_state::assignment::{AssignedAction, assignment};
use kelson_state::command::Command;
use serde_json::Value;

use crate::support::world::{
    SOURCE, World, desired, ns, seat, service, service_in, spec, through_snapshot, volume_agent,
    with_volume,
};

pub(crate) fn moved(key: &ObjectKey, from: &str, spec: Value) -> DesiredObject {
    let mut object = desired(key, spec);
    object.lifecycle.moved_from = Some(MovedFrom {
        name: Some(from.to_owned()),
        namespace: Some(ns("default")),
    });
    object
}

#[test]
fn a_renamed_workload_keeps_its_tasks_and_volumes_and_turns_with_the_old_name_are_aborted() {
    let mut world = World::new();
    let agent = world.attach(volume_agent(4, 1024));
    let (db, with_data) = (service("db"), || with_volume(spec("a", 1), 8));
    let workload = world.serve(&db, with_data());
    let task = world.launch(&db, 0, agent);
    world.report_state(task, TaskState::Running);
    let assigned = |world: &World, task| assignment(&world.state, world.seen(task));
    let (before, in_flight) = (assigned(&world, task), world.turn(&seat("default")));
    for (from, to) in [("db", "store"), ("store", "ledger")] {
        world.commit(vec![moved(&service(to), from, with_data())], Vec::new());
        assert!(!world.state.objects.contains_key(&service(from)));
        assert_eq!(world.workload(&service(to)), workload);
        assert_eq!(world.object(&service(to)).generation, 1);
        assert_eq!(*world.seen(task).object(), service(to));
        assert_eq!(assigned(&world, task), before);
        let named = |name| Vec::from_iter(world.state.tasks_named(name).map(|it| it.id()));
        assert_eq!((named(from), named(to)), (vec![], vec![task]));
    }
    let reply = world.apply(Command::CommitTurn(in_flight));
    assert!(matches!(reply, Reply::Void { .. }), "{reply:?}");
    assert!(through_snapshot(&world.state) == world.state);

    // The next task gets the volume by its label.
    world.report_state(task, TaskState::Failed);
    let next = world.launch(&service("ledger"), 0, agent);
    let (AssignedAction::Run(first), AssignedAction::Run(second)) =
        (before.order, assigned(&world, next).order)
    else {
        panic!("they have no run order");
    };
    assert_eq!(first.volumes, second.volumes);
}

#[test]
fn a_rename_is_refused_across_owners_when_suspended_or_onto_the_volumes_of_another() {
    let mut world = World::new();
    let agent = world.attach(volume_agent(4, 1024));
    let (old, web) = (service("old"), service("web"));
    world.serve(&old, with_volume(spec("a", 1), 8));
    let task = world.launch(&old, 0, agent);
    world.report_state(task, TaskState::Running);
    world.report_state(task, TaskState::Failed);
    world.commit(Vec::new(), vec![old.clone()]);
    let workload = world.serve(&web, spec("a", 1));

    let elsewhere = service_in("shop", "web");
    world.commit(vec![moved(&elsewhere, "web", spec("a", 1))], Vec::new());
    assert_ne!(world.workload(&elsewhere), workload);
    let onto_volumes = world.stage(SOURCE, vec![moved(&old, "web", spec("a", 1))], Vec::new());
    assert_eq!(world.refused(onto_volumes).code, Code::VolumeOwned);
    world.done(Command::SetOverride(SetOverride {
        source: SOURCE.to_owned(),
        order: overrides::Order::Suspend(Some(web.clone())),
        lifts: false,
        reason: "it leaks".to_owned(),
        lasts: None,
        soak: None,
        by_team: false,
        seen: None,
        anyway: false,
        automatic: None,
    }));
    let www = moved(&service("www"), "web", spec("a", 1));
    let suspended = world.stage(SOURCE, vec![www], Vec::new());
    assert_eq!(world.refused(suspended).code, Code::StalePlan);
    assert_eq!(world.workload(&web), workload);
}

#[test]
fn a_name_finds_the_tasks_of_its_object_and_of_a_deleted_predecessor() {
    let mut world = World::new();
    let agent = world.attach(volume_agent(4, 1024));
    let mut deploy = |name| {
        world.serve(&service(name), spec("a", 1));
        let task = world.launch(&service(name), 0, agent);
        world.report_state(task, TaskState::Running);
        task
    };
    let (old, _other) = (deploy("web"), deploy("web-2"));
    world.commit(Vec::new(), vec![service("web")]);
    world.serve(&service("web"), spec("b", 1));
    let new = world.launch(&service("web"), 0, agent);
    let tasks = world.state.tasks_named("web").map(|it| it.id());
    assert_eq!(Vec::from_iter(tasks), [old, new]);
    assert!(through_snapshot(&world.state) == world.state);
}

#[test]
fn watchers_are_notified_when_the_last_volume_under_a_former_name_is_deleted() {
    let mut world = World::new();
    let agent = world.attach(volume_agent(4, 1024));
    let (web, www) = (service("web"), service("www"));
    world.serve(&web, with_volume(spec("a", 1), 8));
    let task = world.launch(&web, 0, agent);
    world.report_state(task, TaskState::Running);
    world.report_state(task, TaskState::Failed);
    world.commit(Vec::new(), vec![web]);
    world.commit(vec![moved(&www, "web", spec("a", 1))], Vec::new());
    let before = world.object(&www).row_changed;
    let (volume, owned) = (VolumeId(1), false);
    world.done(Command::DeleteVolume(DeleteVolume { volume, owned }));
    assert!(world.object(&www).row_changed > before);
}
