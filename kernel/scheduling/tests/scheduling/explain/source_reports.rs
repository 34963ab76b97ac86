//! Explanations of source reports.

use kelson_model::code::Code;
use kelson_model::object::ObjectKey;
use kelson_model::reason::{HoldReason, KeptReason};
use kelson_model::request::SourceReport;
use kelson_model::source::{Fault, Held, Kept};
use kelson_scheduling::explain::{Absent, explain_absent, explain_object};
use kelson_scheduling::round::RoundMemory;
use kelson_state::command::Command;
use serde_json::json;

use crate::support::source_reports::{declare, fault, held_for, report};
use crate::support::world::{SOURCE, World, desired, revision, service, service_in, spec};

#[test]
fn an_object_that_was_never_accepted_is_explained_by_the_report_of_its_source() {
    let mut world = World::new();
    world.serve(&service("web"), spec("a", 1));
    let absent = |world: &World, name: &str| {
        explain_absent(&world.state, None, &service("web").namespace, name)
    };
    assert_eq!(absent(&world, "robin"), None);
    let robin = ObjectKey::new("Bird", service("web").namespace, "robin");
    world.done(Command::ReportSource(SourceReport {
        kept: vec![Kept {
            object: robin.clone(),
            reason: KeptReason::WaitsForFramework,
            message: "it waits for birds".to_owned(),
        }],
        errors: vec![fault(3)],
        ..report(9)
    }));
    let explanation = absent(&world, "robin").unwrap();
    assert_eq!(explanation.key, robin);
    let lines = explanation.lines;
    let reasons: Vec<&str> = lines.iter().map(|line| line.reason.as_str()).collect();
    assert_eq!(reasons, ["WaitsForFramework", "NotAccepted", "Invalid"]);
    assert!(lines[2].message.starts_with("web.yaml:3:3: K0102"));
    // An unknown name may be defined in the invalid file.
    let reasons = |explanation: Absent| -> Vec<String> {
        explanation
            .lines
            .into_iter()
            .map(|line| line.reason)
            .collect()
    };
    let explanation = absent(&world, "wren").unwrap();
    assert_eq!(reasons(explanation), ["NotKnown", "NotAccepted", "Invalid"]);
    // Or in a revision that is blocked, or that is not applied yet.
    let held = Held {
        reason: HoldReason::ForcePush,
        ..Held::default()
    };
    world.done(Command::ReportSource(SourceReport {
        holds: vec![held],
        ..report(8)
    }));
    let explanation = absent(&world, "wren").unwrap();
    assert_eq!(reasons(explanation), ["NotKnown", "ForcePush"]);
    world.done(Command::ReportSource(report(7)));
    let explanation = absent(&world, "wren").unwrap();
    assert_eq!(reasons(explanation), ["NotKnown", "NotAccepted"]);
    // If everything is accepted, there is no such object, whatever else the source reports.
    let drift = Fault::for_file(Code::TooMuchDrift, "", "5 more drift items", "");
    world.done(Command::ReportSource(SourceReport {
        observed: world.applied(SOURCE),
        errors: vec![drift],
        ..report(7)
    }));
    assert_eq!(absent(&world, "wren"), None);
    // The plan's report on an accepted object is among its reasons.
    world.done(Command::ReportSource(SourceReport {
        kept: vec![Kept {
            object: service("web"),
            reason: KeptReason::DriftReported,
            message: "left so".to_owned(),
        }],
        ..report(9)
    }));
    let (memory, now) = (RoundMemory::default(), world.state.time);
    let lines = explain_object(&world.state, &memory, &service("web"), now).unwrap();
    assert!(
        lines.iter().any(|line| line.reason == "DriftReported"),
        "{lines:?}"
    );
}

#[test]
fn an_object_that_was_removed_is_explained_by_its_revision_and_by_no_hold_of_another_source() {
    let (mut world, web) = (World::new(), service("web"));
    declare(&mut world, "other", json!({}));
    world.commit(vec![desired(&web, spec("a", 1))], Vec::new());
    world.commit(Vec::new(), vec![web.clone()]);
    world.done(Command::ReportSource(SourceReport {
        source: "Source/other".to_owned(),
        ..held_for(HoldReason::PruneGuard, Some(revision(9)))
    }));
    let explanation = explain_absent(&world.state, None, &web.namespace, "web").unwrap();
    assert_eq!(explanation.key, web);
    let reasons: Vec<&str> = explanation
        .lines
        .iter()
        .map(|it| it.reason.as_str())
        .collect();
    assert_eq!(reasons, ["Removed"]);
    let applied = world.applied(SOURCE).unwrap();
    let by = format!("by revision {} of {SOURCE}", applied.short());
    assert!(
        explanation.lines[0].message.ends_with(&by),
        "{explanation:?}"
    );
}

#[test]
fn a_truncated_list_of_waiting_objects_is_mentioned_for_each_that_it_may_omit() {
    let mut world = World::new();
    let web = service("web");
    world.serve(&web, spec("a", 1));
    let listed = Kept {
        object: web.clone(),
        reason: KeptReason::WaitsForOthers,
        message: "waits for api".to_owned(),
    };
    let group = |namespace: &str| Kept {
        object: service_in(namespace, "first"),
        reason: KeptReason::WaitsWithOthers,
        message: format!("the cause in {namespace}"),
    };
    for (observed, mut kept, is_reported) in [
        (Some(revision(9)), Vec::new(), true),
        (Some(revision(9)), vec![listed], false),
        (world.applied(SOURCE), Vec::new(), false),
    ] {
        kept.extend(["default", "bank"].map(group));
        world.done(Command::ReportSource(SourceReport {
            observed,
            kept,
            waiting_more: 3,
            ..report(9)
        }));
        let (memory, now) = (RoundMemory::default(), world.state.time);
        let lines = explain_object(&world.state, &memory, &web, now).unwrap();
        assert_eq!(lines.iter().any(|it| it.reason == "MayWait"), is_reported);
        let reports = |message: &str| lines.iter().any(|it| it.message == message);
        assert_eq!(reports("the cause in default"), is_reported);
        assert!(!reports("the cause in bank"));
        let new = explain_absent(&world.state, None, &web.namespace, "wren").unwrap();
        assert!(new.lines.iter().any(|it| it.reason == "MayWait"));
    }
}
