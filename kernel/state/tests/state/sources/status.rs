//! The status that the kernel itself reports for an object.

use kelson_model::framework::FrameworkFailureCause;
use kelson_model::object::ObjectKey;
use kelson_model::report::Standing;
use kelson_model::task::TaskState;
use kelson_scheduler_api::Op;
use kelson_state::command::{Command, FailFramework};
use kelson_state::report;
use serde_json::json;

use crate::support::world::{World, component, desired, ns, service, spec};

fn standing(world: &World, key: &ObjectKey) -> Option<Standing> {
    let object = world.object(key);
    report::object_status(&world.state, &object).standing
}

#[test]
fn an_object_with_only_stopping_tasks_is_reported_as_removed() {
    let mut world = World::new();
    let agent = world.agent(4, 1024);
    world.serve(&service("web"), spec("a", 1));
    world.launch(&service("web"), 0, agent);
    assert_eq!(standing(&world, &service("web")), None);
    world.commit(Vec::new(), vec![service("web")]);
    assert_eq!(standing(&world, &service("web")), Some(Standing::Removed));
}

#[test]
fn finished_tasks_are_counted_after_their_scheduler_forgets_them() {
    let mut world = World::new();
    let agent = world.agent(4, 1024);
    let web = service("web");
    world.serve(&web, spec("a", 3));
    let [done, forgotten, failed] = [0, 1, 2].map(|slot| world.launch(&web, slot, agent));
    for task in [done, forgotten] {
        world.report_state(task, TaskState::Finished);
    }
    world.report_state(failed, TaskState::Failed);
    let forget = Op::Forget { task: forgotten };
    assert!(world.operate("default", vec![forget]).is_empty());
    let tasks = report::object_status(&world.state, &world.object(&web)).tasks;
    assert_eq!((tasks.running, tasks.finished), (0, 2));
}

#[test]
fn an_object_whose_kind_has_no_framework_is_unhandled() {
    let mut world = World::new();
    let key = ObjectKey::new("Bird", ns("shop"), "robin");
    world.commit(vec![desired(&key, json!({}))], Vec::new());
    assert_eq!(standing(&world, &key), Some(Standing::Unhandled));
}

#[test]
fn a_framework_is_reported_as_refused_if_a_user_must_act() {
    for (cause, expected) in [
        (FrameworkFailureCause::BadComponent, Some(Standing::Refused)),
        (FrameworkFailureCause::TooLarge, Some(Standing::Refused)),
        (FrameworkFailureCause::NotAllowed, Some(Standing::Refused)),
        (FrameworkFailureCause::Held, None),
    ] {
        let mut world = World::new();
        let key = ObjectKey::new("Framework", ns("shop"), "birds");
        let wanted = json!({"digest": component("2").to_string()});
        world.upload(&component("2"));
        world.commit(vec![desired(&key, wanted)], Vec::new());
        assert_eq!(standing(&world, &key), None);
        let fail = |digest| FailFramework::new(key.clone(), component(digest), cause, "no");
        world.done(Command::FailFramework(fail("1")));
        assert_eq!(standing(&world, &key), None, "that was another component");
        world.done(Command::FailFramework(fail("2")));
        assert_eq!(standing(&world, &key), expected, "{cause:?}");
    }
}
