use kelson_model::code::Code;
use kelson_model::id::TaskId;
use kelson_model::object::Sync;
use kelson_model::request::RestartWorkload;
use kelson_scheduler_api::Op;
use kelson_state::command::{Command, RecordTaskAccess, TaskTool};

use crate::support::world::{World, service, spec, through_snapshot};

pub(crate) fn restart(name: &str) -> Command {
    Command::RestartWorkload(RestartWorkload {
        object: service(name),
    })
}

pub(crate) fn exec() -> Command {
    Command::RecordTaskAccess(RecordTaskAccess {
        task: TaskId(7),
        object: service("web"),
        tool: TaskTool::Exec,
        target: "sh".to_owned(),
    })
}

fn template_ids(world: &World) -> Vec<u64> {
    world
        .object(&service("web"))
        .history
        .last()
        .unwrap()
        .template_ids
        .clone()
}

#[test]
fn a_restart_changes_the_templates_once_and_the_specification_never() {
    let (mut world, key) = (World::new(), service("web"));
    world.serve(&key, spec("a", 1));
    let first = template_ids(&world);
    world.done(restart("web"));
    let (second, object) = (template_ids(&world), world.object(&key));
    assert_ne!(first, second);
    assert_eq!((object.generation, object.sync()), (2, Sync::Synced));
    assert_eq!(object.spec.value(), spec("a", 1));
    assert_eq!(
        through_snapshot(&world.state).objects.get(&key),
        Some(&object)
    );
    world.serve(&key, spec("a", 5));
    assert_eq!(template_ids(&world), second, "scaling replaces no task");
    world.done(restart("web"));
    assert!(![first, second].contains(&template_ids(&world)));
    assert_eq!(world.refused(restart("other")).code, Code::NoSuchObject);
}

#[test]
fn a_restart_retries_a_failed_restart_but_not_a_failed_change() {
    let (mut world, key) = (World::new(), service("web"));
    let workload = world.serve(&key, spec("a", 1));
    let fail = |world: &mut World, generation| {
        let good = Op::SetGoodGeneration {
            workload,
            generation: 1,
        };
        let reason = "it crashes".to_owned();
        let bad = Op::Quarantine {
            workload,
            generation,
            reason,
        };
        assert!(world.operate("default", vec![good, bad]).is_empty());
    };
    world.done(restart("web"));
    fail(&mut world, 2);
    world.done(restart("web"));
    assert_eq!(world.object(&key).sync(), Sync::Synced);
    world.serve(&key, spec("b", 1));
    fail(&mut world, 4);
    assert_eq!(world.refused(restart("web")).code, Code::RestartRefused);
}
