//! Orders to agents.

use std::collections::BTreeMap;

use kelson_model::id::{Digest, TaskId};
use kelson_model::object::DriftPolicy;
use kelson_model::task::TaskState;
use kelson_scheduler_api::Op;
use kelson_state::RowKey;
use kelson_state::assignment::{
    AssignedAction, assignment, full_assignment, needs_file, secret_of,
};
use kelson_state::report::task_row;
use serde_json::json;

use crate::support::world::{World, desired, ns, service, spec};

#[test]
fn a_task_is_ordered_to_run_stop_and_be_forgotten_with_increasing_generations() {
    let mut world = World::new();
    let agent = world.agent(4, 1024);
    world.serve(&service("web"), spec("a", 1));
    let task = world.launch(&service("web"), 2, agent);
    let run = assignment(&world.state, world.seen(task));
    let AssignedAction::Run(order) = &run.order else {
        panic!("{run:?}");
    };
    assert_eq!(order.template.run.command, "a");
    world.kill(task, kelson_model::task::StopReason::ScaledDown);
    let stop = assignment(&world.state, world.seen(task));
    assert!(matches!(stop.order, AssignedAction::Stop(_)));
    world.report_state(task, TaskState::Killed);
    let forget = assignment(&world.state, world.seen(task));
    assert_eq!(forget.order, AssignedAction::Forget);
    assert!(run.generation < stop.generation && stop.generation < forget.generation);
    assert!(full_assignment(&world.state, agent).is_empty());
}

#[test]
fn a_task_gets_the_variables_of_its_launch_and_one_that_has_too_many_is_refused() {
    let mut world = World::new();
    let agent = world.agent(8, 1024);
    let workload = world.serve(&service("web"), spec("a", 1));
    let launch = |slot, environment: BTreeMap<String, String>| Op::Launch {
        workload,
        generation: 1,
        template: 0,
        slot,
        agent,
        environment,
        resources: BTreeMap::new(),
    };
    let variables = |count: u32, length: usize| -> BTreeMap<String, String> {
        let variable = |number: u32| (format!("V{number:02}"), "x".repeat(length));
        (0..count).map(variable).collect()
    };
    let most = variables(32, 4096 / 32 - 3);
    let launches = vec![
        launch(0, variables(33, 1)),
        launch(1, variables(32, 4096 / 32 - 2)),
        launch(2, [("A=B".to_owned(), String::new())].into()),
        launch(3, most.clone()),
    ];
    let refusals = world.operate("default", launches);
    let reasons: Vec<&str> = refusals.iter().map(|row| row.reason.as_str()).collect();
    let too_many = "a launch has at most 32 variables, of 4096 bytes together";
    let wrong = "'A=B' is not a valid environment variable";
    assert_eq!(reasons, [too_many, too_many, wrong]);
    let task = world.state.last_task;
    let seen = world.seen(task);
    assert_eq!((seen.slot(), seen.environment()), (3, most));
    world.report_state(task, TaskState::Finished);
    assert!(
        world.task(task).environment.is_empty(),
        "nobody asks for it"
    );
}

#[test]
fn a_launch_can_lower_but_not_raise_the_resources_of_its_template() {
    let mut world = World::new();
    let agent = world.agent(4, 1024);
    let web = service("web");
    let workload = world.serve(&web, spec("a", 9));
    let launch = |slot, resources: &[(&str, u64)]| {
        let resources = resources.iter();
        let resources = resources.map(|(name, amount)| ((*name).to_owned(), *amount));
        Op::Launch {
            workload,
            generation: 1,
            template: 0,
            slot,
            agent,
            environment: BTreeMap::new(),
            resources: resources.collect(),
        }
    };
    let launches = vec![
        launch(0, &[("cpus", 1001)]),
        launch(1, &[("gpus", 1)]),
        launch(2, &[("cpus", 250), ("gpus", 0)]),
        launch(3, &[]),
    ];
    let refusals = world.operate("default", launches);
    let reasons: Vec<&str> = refusals.iter().map(|row| row.reason.as_str()).collect();
    let more = |name| format!("the task would use more {name} than its template requests");
    assert_eq!(reasons, [more("cpus"), more("gpus")]);

    let (whole, small) = (world.state.last_task, TaskId(world.state.last_task.0 - 1));
    let taken = |task| world.seen(task).resources().cpus.0;
    assert_eq!((taken(small), taken(whole)), (250, 1000));
    assert_eq!(world.the_agent(agent).used.cpus.0, 1250);
    assert_eq!(world.state.namespaces[&ns("default")].used.cpus.0, 1250);
    // The tasks keep running: no scheduler replaces one for this.
    assert_eq!(world.task(small).template_id, world.task(whole).template_id);

    let assigned = |task| match assignment(&world.state, world.seen(task)).order {
        AssignedAction::Run(order) => order.resources,
        other => panic!("it has no run order: {other:?}"),
    };
    assert_eq!(assigned(small), [("cpus".to_owned(), 250)].into());
    assert!(assigned(whole).is_empty());
    let shown = task_row(&world.state, world.seen(small)).resources.unwrap();
    assert_eq!(shown.cpus.0, 250);

    world.report_state(small, TaskState::Finished);
    assert_eq!(world.the_agent(agent).used.cpus.0, 1000);
}

#[test]
fn a_launch_that_leaves_its_task_less_than_a_page_of_memory_is_refused() {
    let mut world = World::new();
    let agent = world.agent(4, 1024);
    let workload = world.serve(&service("web"), spec("a", 1));
    for (memory, refusals) in [(0, 1), (4095, 1), (4096, 0)] {
        let launch = Op::Launch {
            workload,
            generation: 1,
            template: 0,
            slot: 0,
            agent,
            environment: BTreeMap::new(),
            resources: [("memory".to_owned(), memory)].into(),
        };
        assert_eq!(world.operate("default", vec![launch]).len(), refusals);
    }
}

#[test]
fn a_secret_is_available_only_to_the_agent_of_a_running_task_that_references_it() {
    let mut world = World::new();
    let (one, other) = (world.agent(4, 1024), world.agent(4, 1024));
    let web = service("web");
    let with = |file: &Digest| {
        let mut specification = spec("a", 1);
        specification["run"]["env"] = json!({"A": {"secretRef": "db", "digest": file}});
        specification
    };
    let (old, new) = (Digest::of(b"old"), Digest::of(b"new"));
    world.upload(&old);
    world.upload(&new);
    world.serve(&web, with(&old));
    let task = world.launch(&web, 0, one);
    world.serve(&web, with(&new));
    let given = |world: &World, agent, name| {
        let given = secret_of(&world.state, Some(agent), task, name);
        given.map(|(secret, file)| (secret.to_string(), file))
    };
    let in_use = |world: &World| world.state.secrets_in_use().len();
    assert_eq!(
        given(&world, one, "db"),
        Some(("default/db".into(), old.clone()))
    );
    assert_eq!(given(&world, other, "db"), None);
    assert_eq!(given(&world, one, "bank"), None);
    assert_eq!(in_use(&world), 2);
    world.report_state(task, TaskState::Failed);
    assert_eq!(given(&world, one, "db"), None);
    assert_eq!(in_use(&world), 1);
    // It is still a rollback target.
    assert!(world.state.referenced_blobs().contains(&old));
}

#[test]
fn an_agent_needs_only_the_files_of_its_live_tasks() {
    let mut world = World::new();
    let (one, other) = (world.agent(4, 1024), world.agent(4, 1024));
    let web = service("web");
    let mut specification = spec("a", 1);
    let pinned = Digest::of(b"pinned");
    world.upload(&pinned);
    specification["run"]["files"] = json!([
        {"path": "a", "source": "a", "digest": pinned.to_string()},
        {"path": "b", "content": "in place"},
    ]);
    world.serve(&web, specification);
    let task = world.launch(&web, 0, one);
    for own in [pinned.clone(), Digest::of(b"in place")] {
        assert!(needs_file(&world.state, one, &own));
        assert!(!needs_file(&world.state, other, &own));
    }
    assert!(!needs_file(&world.state, one, &Digest::of(b"another")));
    world.report_state(task, TaskState::Failed);
    assert!(!needs_file(&world.state, one, &pinned));
}

#[test]
fn a_task_keeps_running_while_a_retained_generation_has_its_template() {
    let mut world = World::new();
    let agent = world.agent(4, 1024);
    let web = service("web");
    world.serve(&web, spec("a", 1));
    // The generation that begins a release is retained, so the task needs a later one.
    world.serve(&web, spec("a", 2));
    let task = world.launch(&web, 0, agent);
    for instances in 3..=20 {
        world.serve(&web, spec("a", instances));
    }
    assert!(world.object(&web).generation_of(2).is_none());
    let order = assignment(&world.state, world.seen(task)).order;
    assert!(matches!(order, AssignedAction::Run(_)), "{order:?}");
}

#[test]
fn a_task_of_the_good_generation_keeps_running_however_old_it_is() {
    let mut world = World::new();
    let agent = world.agent(4, 1024);
    let web = service("web");
    let workload = world.serve(&web, spec("a", 1));
    let good = Op::SetGoodGeneration {
        workload,
        generation: 1,
    };
    world.operate("default", vec![good]);
    let task = world.launch(&web, 0, agent);
    for number in 2..=20 {
        world.serve(&web, spec(&format!("b{number}"), 1));
    }
    let order = assignment(&world.state, world.seen(task)).order;
    assert!(matches!(order, AssignedAction::Run(_)), "{order:?}");
}

#[test]
fn the_enforce_drift_policy_is_sent_to_the_agent() {
    let mut world = World::new();
    let agent = world.agent(4, 1024);
    let web = service("web");
    world.serve(&web, spec("a", 1));
    let task = world.launch(&web, 0, agent);
    let order = assignment(&world.state, world.seen(task)).order;
    assert!(matches!(order, AssignedAction::Run(run) if run.is_drift_enforced));
    world.set_manually(&web, "/spec/instances", json!(2));
    assert_eq!(
        world.task(task).assignment,
        1,
        "a scale is no news for a task"
    );
}

#[test]
fn a_change_of_the_drift_policy_reaches_the_tasks_that_run() {
    let mut world = World::new();
    let agent = world.agent(4, 1024);
    let web = service("web");
    world.serve(&web, spec("a", 2));
    let task = world.launch(&web, 0, agent);
    let stopped = world.launch(&web, 1, agent);
    world.kill(stopped, kelson_model::task::StopReason::ScaledDown);
    let before = (world.task(stopped), world.state.index);
    let mut reported = desired(&web, spec("a", 2));
    reported.lifecycle.drift = DriftPolicy::Report;
    world.commit(vec![reported], Vec::new());
    let assigned = assignment(&world.state, world.seen(task));
    assert_eq!(assigned.generation, 2);
    assert!(matches!(assigned.order, AssignedAction::Run(run) if !run.is_drift_enforced));
    let changed = world.state.changed_since(before.1).unwrap();
    assert!(changed.contains(&RowKey::Task(task)));
    assert_eq!(world.task(stopped), before.0, "it is asked to end already");
}
