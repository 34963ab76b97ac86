//! Notes on previews that are missing or incomplete.

use kelson_model::object::{Health, Namespace, ObjectKey, RolloutState};
use kelson_model::preview::{Preview, StatusOf, Step, Waiting};
use kelson_model::reason::HoldReason;
use kelson_model::source::Held;
use kelson_package_manager::unchecked_capacity;
use kelson_reconciler::PlanReport;
use kelson_reconciler_core::plan::Plan;

fn db() -> ObjectKey {
    ObjectKey::new("Stateful", Namespace::default_namespace(), "db")
}

fn note(plan: Plan, preview: Option<Preview>) -> Option<String> {
    let report = PlanReport {
        source: "dev".to_owned(),
        api_version: String::new(),
        kind: String::new(),
        applied: None,
        revision: None,
        changes: true,
        summary: String::new(),
        errors: Vec::new(),
        warnings: Vec::new(),
        plan,
        preview,
        environments: Vec::new(),
    };
    unchecked_capacity(&report, &[db()])
}

#[test]
fn a_blocked_plan_is_unchecked_and_names_its_holds() {
    let hold = Held {
        reason: HoldReason::PruneGuard,
        ..Held::default()
    };
    let plan = Plan {
        holds: vec![hold],
        is_blocked: true,
        ..Plan::default()
    };
    assert!(note(plan, None).unwrap().contains("PruneGuard"));
    assert_eq!(note(Plan::default(), None), None);
}

#[test]
fn an_object_without_a_framework_is_unchecked() {
    let waiting = Waiting {
        workload: db(),
        reason: "NoFramework".to_owned(),
        message: String::new(),
    };
    let preview = Preview {
        waiting: vec![waiting],
        ..Preview::default()
    };
    let note = note(Plan::default(), Some(preview)).unwrap();
    assert!(note.contains("is not loaded yet"), "{note}");
}

#[test]
fn a_truncated_preview_is_unchecked_unless_the_objects_became_healthy() {
    for (truncated, last, is_unchecked) in [
        (true, Health::Progressing, true),
        (true, Health::Healthy, false),
        (false, Health::Progressing, false),
    ] {
        let step = |health| Step {
            statuses: vec![StatusOf {
                workload: db(),
                health,
                rollout: RolloutState::Complete,
                message: String::new(),
            }],
            ..Step::default()
        };
        let preview = Preview {
            steps: vec![step(Health::Progressing), step(last)],
            truncated,
            ..Preview::default()
        };
        assert_eq!(note(Plan::default(), Some(preview)).is_some(), is_unchecked);
    }
}
