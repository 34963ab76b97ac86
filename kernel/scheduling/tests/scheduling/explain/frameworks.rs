//! Explanations of framework installation.

use kelson_model::framework::FrameworkFailureCause;
use kelson_model::object::Health;
use kelson_model::report::Standing;
use kelson_model::task::TaskState;
use kelson_scheduling::explain::explain_object;
use kelson_scheduling::round::RoundMemory;
use kelson_state::command::{Command, FailFramework, activation_error};
use kelson_state::report::object_status;

use crate::support::frameworks::{activate_framework, flock, from_git, leaving, world_with};
use crate::support::world::{component, framework};

#[test]
fn a_framework_from_git_takes_no_place_of_a_built_in_one() {
    let mut thief = from_git("service", "Flock");
    thief.key = framework();
    let mut world = world_with(&[&thief]);
    let before = world.state.frameworks[&framework()].clone();
    let (cause, reason) = activation_error(&world.state, &thief).unwrap();
    assert_eq!(cause, FrameworkFailureCause::NotAllowed);
    assert_eq!(
        reason,
        "framework default/service is built in, and cannot be replaced from git"
    );
    activate_framework(&mut world, &thief);
    assert_eq!(world.state.frameworks[&framework()], before);
    let event = world.state.events.back().unwrap();
    assert!(event.message.contains(&reason), "{}", event.message);
    world.done(Command::FailFramework(FailFramework::new(
        framework(),
        component("2"),
        FrameworkFailureCause::BadComponent,
        "is not a WebAssembly component",
    )));
    assert_eq!(world.state.frameworks[&framework()], before);
    let status = object_status(&world.state, &world.object(&framework()));
    assert_eq!(status.health, Health::Degraded);
    assert_eq!(status.reason.as_deref(), Some("NotAllowed"));
    assert_eq!(status.message.as_ref(), Some(&reason));
    let memory = RoundMemory::default();
    let why = explain_object(&world.state, &memory, &framework(), world.now).unwrap();
    assert!(why.iter().any(|line| line.message == reason), "{why:?}");
    // Its object goes, and the built-in one stays.
    world.commit(Vec::new(), vec![framework()]);
    assert_eq!(world.state.frameworks[&framework()], before);
}

#[test]
fn a_framework_that_leaves_git_stays_for_its_objects_and_goes_after_the_last() {
    let (mut world, birds, task) = leaving();
    assert!(world.state.seat_of(&flock()).is_some());
    let status = object_status(&world.state, &world.object(&birds.key));
    assert_eq!(status.health, Health::Progressing);
    assert_eq!(status.standing, Some(Standing::Removed));
    assert_eq!(status.reason.as_deref(), Some("Held"));
    let reason = "its manifest was removed; it stays active for Flock shop/web/sparrows: remove those objects first";
    assert_eq!(status.message.as_deref(), Some(reason));
    let memory = RoundMemory::default();
    let why = explain_object(&world.state, &memory, &birds.key, world.now).unwrap();
    assert_eq!((&*why[0].reason, &*why[0].message), ("Held", reason));
    // A later revision takes the object; its task ends, and the framework goes by itself.
    world.commit(Vec::new(), vec![flock()]);
    assert!(world.state.frameworks.contains_key(&birds.key));
    world.report_state(task, TaskState::Killed);
    assert!(!world.state.frameworks.contains_key(&birds.key));
    assert!(!world.state.objects.contains_key(&birds.key));
    assert_eq!(world.state.events.back().unwrap().reason, "FrameworkGone");
}
