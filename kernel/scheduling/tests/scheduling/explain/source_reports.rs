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
fn an_object_that_was_never_accepted_is_explained_by_what_its_source_says() {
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
    let told = absent(&world, "robin").unwrap();
    assert_eq!(told.key, robin);
    let lines = told.lines;
    let reasons: Vec<&str> = lines.iter().map(|line| line.reason.as_str()).collect();
    assert_eq!(reasons, ["WaitsForFramework", "NotAccepted", "Invalid"]);
    assert!(lines[2].message.starts_with("web.yaml:3:3: K0102"));
    // A name that is not known may stand in the bad file.
    let reasons =
        |told: Absent| -> Vec<String> { told.lines.into_iter().map(|line| line.reason).collect() };
    let told = absent(&world, "wren").unwrap();
    assert_eq!(reasons(told), ["NotKnown", "NotAccepted", "Invalid"]);
    // Or in a revision that is held, or that is not applied yet.
    let held = Held {
        reason: HoldReason::ForcePush,
        ..Held::default()
    };
    world.done(Command::ReportSource(SourceReport {
        holds: vec![held],
        ..report(8)
    }));
    let told = absent(&world, "wren").unwrap();
    assert_eq!(reasons(told), ["NotKnown", "ForcePush"]);
    world.done(Command::ReportSource(report(7)));
    let told = absent(&world, "wren").unwrap();
    assert_eq!(reasons(told), ["NotKnown", "NotAccepted"]);
    // Where all is accepted, there is no such object, whatever else is said of the source.
    let drift = Fault::for_file(Code::TooMuchDrift, "", "5 more drift items", "");
    world.done(Command::ReportSource(SourceReport {
        observed: world.applied(SOURCE),
        errors: vec![drift],
        ..report(7)
    }));
    assert_eq!(absent(&world, "wren"), None);
    // What the plan says of an accepted object is among its reasons.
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
    let told = explain_absent(&world.state, None, &web.namespace, "web").unwrap();
    assert_eq!(told.key, web);
    let reasons: Vec<&str> = told.lines.iter().map(|it| it.reason.as_str()).collect();
    assert_eq!(reasons, ["Removed"]);
    let applied = world.applied(SOURCE).unwrap();
    let by = format!("by revision {} of {SOURCE}", applied.short());
    assert!(told.lines[0].message.ends_with(&by), "{told:?}");
}

#[test]
fn where_more_objects_wait_than_are_listed_that_is_said_of_each_that_may_be_among_them() {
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
    for (observed, mut kept, is_said) in [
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
        assert_eq!(lines.iter().any(|it| it.reason == "MayWait"), is_said);
        let tells = |message: &str| lines.iter().any(|it| it.message == message);
        assert_eq!(tells("the cause in default"), is_said);
        assert!(!tells("the cause in bank"));
        let new = explain_absent(&world.state, None, &web.namespace, "wren").unwrap();
        assert!(new.lines.iter().any(|it| it.reason == "MayWait"));
    }
}
