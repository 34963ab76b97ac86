//! The count of an autoscaled workload.

use kelson_model::autoscale::{
    ScaleCondition, ScaleDecision, ScaleInput, ScaleMetric, ScaleReason,
};
use kelson_model::id::{TaskId, WorkloadId};
use kelson_model::object::Sync;
use kelson_model::request::SetField;
use kelson_scheduler_api::Op;
use kelson_state::codec::check_cluster_version;
use kelson_state::command::{Command, Scale, ScaleChange};
use kelson_state::report::object_status;
use kelson_state::version::CLUSTER_VERSION;
use serde_json::{Value, json};

use super::workload_record::undo;
use crate::support::world::{World, desired, install, refused, service, spec, through_snapshot};

fn change(workload: WorkloadId, from: u32, to: u32) -> ScaleChange {
    let inputs = vec![ScaleInput {
        metric: ScaleMetric::Concurrency,
        value: 61_500,
        target: 10_000,
        wanted: to,
    }];
    ScaleChange {
        workload,
        decision: Some(ScaleDecision {
            from,
            to,
            reason: ScaleReason::Load,
            ready: from,
            inputs,
        }),
        stop_first: vec![TaskId(7)],
        condition: None,
    }
}

pub(crate) fn scale(workload: WorkloadId, from: u32, to: u32) -> Command {
    Command::Scale(Scale {
        changes: vec![change(workload, from, to)],
    })
}

fn world_with(version: u32, schema: &Value) -> World {
    let (mut world, mut framework) = (World::at(version), install("2"));
    for kind in &mut framework.description.kinds {
        kind.schema = schema.clone();
    }
    world.done(Command::InstallFramework(Box::new(framework)));
    world
}

fn autoscaled(command: &str, min: u32, max: u32) -> Value {
    let mut spec = spec(command, 1);
    spec["autoscale"] = json!({"min": min, "max": max, "concurrency": 10});
    spec
}

/// Web at generation 1, scaled to 7.
fn scaled() -> (World, WorkloadId) {
    let mut world = world_with(CLUSTER_VERSION, &json!({"x-kelson-autoscale": true}));
    let workload = world.serve(&service("web"), autoscaled("a", 0, 20));
    world.operate(
        "default",
        vec![Op::SetGoodGeneration {
            workload,
            generation: 1,
        }],
    );
    world.done(scale(workload, 1, 7));
    (world, workload)
}

fn count(world: &World) -> u64 {
    object_status(&world.state, &world.object(&service("web")))
        .tasks
        .desired
}

fn events(world: &World, reason: &str) -> Vec<String> {
    let logged = world.state.event_logs.values().flat_map(|it| it.iter());
    logged
        .filter(|it| it.reason == reason)
        .map(|it| it.message.clone())
        .collect()
}

fn quarantine(world: &mut World, workload: WorkloadId, generation: u64) {
    let reason = "ProgressDeadline".to_owned();
    assert_eq!(
        world.operate(
            "default",
            vec![Op::Quarantine {
                workload,
                generation,
                reason
            }]
        ),
        []
    );
}

#[test]
fn scaling_makes_no_generation_and_no_drift_and_is_stored() {
    let (world, _) = scaled();
    let object = world.object(&service("web"));
    assert_eq!(
        (count(&world), object.generation, object.sync()),
        (7, 1, Sync::Synced)
    );
    assert_eq!(
        Vec::from_iter(through_snapshot(&world.state).autoscaled()),
        [&object]
    );
    let event = &events(&world, "ScaledUp")[0];
    assert!(
        event.ends_with(
            "from 1 to 7 (load): concurrency 61.5 at a target of 10 per task needs 7; 1 ready"
        ),
        "{event}"
    );
}

#[test]
fn a_stale_decision_is_ignored_and_an_excessive_one_is_clamped() {
    let (mut world, workload) = scaled();
    let changes = vec![
        change(WorkloadId(99), 1, 2),
        change(workload, 7, 500),
        change(workload, 7, 2),
    ];
    world.done(Command::Scale(Scale { changes }));
    assert_eq!(count(&world), 20);
}

#[test]
fn the_count_survives_a_commit_a_quarantine_an_undo_and_a_rename() {
    let (mut world, workload) = scaled();
    world.serve(&service("web"), autoscaled("b", 0, 20));
    quarantine(&mut world, workload, 2);
    world.done(undo("web", 2, 1));
    let mut renamed = desired(&service("shop"), autoscaled("c", 0, 20));
    renamed.lifecycle.moved_from = serde_json::from_value(json!({"name": "web"})).unwrap();
    world.commit(vec![renamed], vec![service("web")]);
    let object = world.object(&service("shop"));
    assert_eq!(object.history.len(), 4);
    for generation in &object.history {
        assert!(
            world
                .state
                .scheduler_spec(&object, generation)
                .contains(r#""instances":7"#)
        );
    }
    world.commit(Vec::new(), vec![service("shop")]);
    assert_eq!(world.state.autoscaled().count(), 0);
}

#[test]
fn new_bounds_clamp_the_count_and_contradictory_ones_leave_it() {
    let (mut world, _) = scaled();
    for (min, max, expected) in [(0, 5, 5), (9, 12, 9), (3, 2, 9), (1, 20, 9)] {
        world.serve(&service("web"), autoscaled("a", min, max));
        assert_eq!(count(&world), expected);
    }
    assert!(events(&world, "ScaledDown")[0].contains("from 7 to 5 (new bounds)"));
}

#[test]
fn removing_the_policy_fixes_the_count_and_adding_it_starts_from_there() {
    let (mut world, _) = scaled();
    world.serve(&service("web"), spec("a", 4));
    assert_eq!((count(&world), world.state.autoscaled().count()), (4, 0));
    assert!(events(&world, "AutoscaleRemoved")[0].contains("was 7, and is now fixed at 4"));
    world.serve(&service("web"), autoscaled("a", 0, 20));
    assert_eq!(count(&world), 4);
}

#[test]
fn the_rollback_of_a_version_without_a_policy_resumes_autoscaling() {
    let (mut world, workload) = scaled();
    world.serve(&service("web"), spec("b", 6));
    quarantine(&mut world, workload, 2);
    assert_eq!((count(&world), world.state.autoscaled().count()), (6, 1));
}

#[test]
fn an_undo_keeps_the_policy_until_git_removes_it() {
    for version in [4, CLUSTER_VERSION] {
        let mut world = world_with(version, &json!({"x-kelson-autoscale": true}));
        world.serve(&service("web"), spec("a", 1));
        let workload = world.serve(&service("web"), autoscaled("b", 0, 20));
        world.done(scale(workload, 1, 7));
        world.done(undo("web", 2, 1));
        assert_eq!(count(&world), 7);
        world.serve(&service("web"), spec("b", 3));
        assert_eq!(count(&world), 3);
    }
}

#[test]
fn an_edit_may_change_the_bounds_but_not_the_count() {
    let (mut world, _) = scaled();
    let mut set = |path, value: u32| world.set_manually(&service("web"), path, value.into());
    assert!(
        refused(set("/spec/instances", 3))
            .message
            .contains("is autoscaled")
    );
    assert!(
        refused(set("/spec/autoscale/min", 21))
            .message
            .contains("greater than max")
    );
    set("/spec/autoscale/min", 10);
    assert_eq!(count(&world), 10);
}

#[test]
fn a_condition_is_reported_once_and_decisions_evict_no_other_event() {
    let (mut world, workload) = scaled();
    let condition = Some(ScaleCondition {
        reason: "MetricsMissing".to_owned(),
        message: "no series".to_owned(),
    });
    let changes = vec![
        ScaleChange {
            decision: None,
            condition,
            ..change(workload, 0, 0)
        };
        2
    ];
    world.done(Command::Scale(Scale { changes }));
    assert_eq!(events(&world, "ScalingHeld").len(), 1);
    let status = object_status(&world.state, &world.object(&service("web")));
    assert_eq!(status.reason.as_deref(), Some("MetricsMissing"));
    for (from, to) in [(7, 8), (8, 7)].repeat(30) {
        world.done(scale(workload, from, to));
    }
    assert_eq!(events(&world, "ObjectCreated").len(), 1);
}

#[test]
fn a_field_of_the_kind_named_autoscale_is_left_to_its_scheduler() {
    for schema in [
        json!({}),
        json!({"x-kelson-autoscale": true, "properties": {"autoscale": {}}}),
    ] {
        let mut world = world_with(CLUSTER_VERSION, &schema);
        world.serve(&service("web"), autoscaled("a", 3, 20));
        let object = world.object(&service("web"));
        assert_eq!(object.scale, None);
        assert_eq!(
            world.state.scheduler_spec(&object, &object.history[0]),
            object.spec.text()
        );
    }
}

#[test]
fn a_policy_needs_cluster_version_4() {
    let mut world = world_with(3, &json!({"x-kelson-autoscale": true}));
    world.serve(&service("web"), spec("a", 1));
    let set = Command::SetField(SetField {
        object: service("web"),
        path: "/spec/autoscale".to_owned(),
        value: json!({"max": 2, "cpu": "70%"}),
    });
    let refusal = check_cluster_version(&set, &world.state).unwrap_err();
    assert!(refusal.message.contains("requires cluster version 4"));
}
