use kelson_kernel_core::command::{Command, SetClusterVersion};
use kelson_kernel_core::round::RoundMemory;
use kelson_kernel_core::{Absent, explain_absent, explain_object};
use kelson_model::code::Code;
use kelson_model::declared;
use kelson_model::history::Outcome;
use kelson_model::id::Revision;
use kelson_model::object::{Health, ObjectKey, Sync};
use kelson_model::reason::{HoldReason, KeptReason};
use kelson_model::request::{RecordFate, SourceReport};
use kelson_model::source::{Fault, Held, Kept};
use serde_json::{Value, json};

use crate::world::{SOURCE, World, desired, is_unchanged, ns, revision, service, service_in, spec};

fn report(number: u32) -> SourceReport {
    SourceReport {
        source: SOURCE.to_owned(),
        branch: "main".to_owned(),
        observed: Some(revision(number)),
        sync: Sync::OutOfSync,
        held: None,
        holds: Vec::new(),
        errors: Vec::new(),
        prune_window: None,
        ..SourceReport::default()
    }
}

fn fault(line: u32) -> Fault {
    Fault {
        line,
        column: 3,
        ..Fault::of_file(Code::UnknownField, "web.yaml", "is no number", "")
    }
}

#[test]
fn a_report_leaves_what_is_applied_and_confirmed_alone() {
    let mut world = World::new();
    world.serve(&service("web"), spec("a", 1));
    let applied = world.applied(SOURCE);
    world.done(Command::ReportSource(report(9)));
    let record = &world.state.sources[SOURCE];
    assert_eq!(record.applied, applied);
    assert_eq!(record.observed, Some(revision(9)));
}

#[test]
fn the_same_report_changes_nothing() {
    let mut world = World::new();
    world.done(Command::ReportSource(report(9)));
    let before = world.state.clone();
    world.done(Command::ReportSource(report(9)));
    assert!(is_unchanged(&before, &world.state));
}

#[test]
fn faults_and_holds_are_told_once() {
    let mut world = World::new();
    let bad = SourceReport {
        errors: (0..2000).map(fault).collect(),
        held: Some(Held {
            reason: HoldReason::PruneGuard,
            confirm: None,
            objects: Vec::new(),
            more: 0,
            digest: None,
            message: "everything would go".to_owned(),
        }),
        ..report(9)
    };
    world.done(Command::ReportSource(bad.clone()));
    world.done(Command::ReportSource(SourceReport {
        branch: "other".to_owned(),
        ..bad
    }));
    assert_eq!(world.state.sources[SOURCE].errors.len(), 1000);
    for reason in ["RevisionRefused", "RevisionHeld"] {
        let told = world.state.events.iter().filter(|e| e.reason == reason);
        assert_eq!(told.count(), 1, "{reason}");
    }
}

fn with_history() -> World {
    let mut world = World::new();
    for version in [1, 2] {
        world.done(Command::SetClusterVersion(SetClusterVersion { version }));
    }
    world
}

/// The revisions of the rows of the history that have this outcome.
fn rows(world: &World, outcome: Outcome) -> Vec<Option<Revision>> {
    let rows = world.state.history.iter();
    let rows = rows.filter(|row| row.outcome == outcome);
    rows.map(|row| row.revision.clone()).collect()
}

fn held_for(reason: HoldReason, observed: Option<Revision>) -> SourceReport {
    SourceReport {
        observed,
        holds: vec![Held {
            reason,
            ..Held::default()
        }],
        ..report(0)
    }
}

#[test]
fn a_revision_with_the_faults_and_holds_of_the_one_before_has_rows_of_its_own() {
    let mut world = with_history();
    let both = [Some(revision(8)), Some(revision(9))];
    for observed in both.clone() {
        world.done(Command::ReportSource(SourceReport {
            errors: vec![fault(3)],
            ..held_for(HoldReason::Atomic, observed)
        }));
    }
    assert_eq!(rows(&world, Outcome::Refused), both);
    assert_eq!(rows(&world, Outcome::Held), both);
}

#[test]
fn a_hold_is_not_of_a_revision_that_is_applied_and_has_turned_out() {
    let mut world = with_history();
    world.commit(vec![desired(&service("web"), spec("a", 1))], Vec::new());
    let (applied, newer) = (world.applied(SOURCE), Some(revision(9)));
    let hold = |world: &mut World, reason: HoldReason, observed: &Option<Revision>| {
        world.done(Command::ReportSource(held_for(reason, observed.clone())));
    };
    hold(&mut world, HoldReason::Window, &applied);
    world.done(Command::RecordFate(RecordFate {
        source: SOURCE.to_owned(),
        revision: applied.clone().unwrap(),
        health: Health::Healthy,
        message: String::new(),
    }));
    hold(&mut world, HoldReason::Suspended, &applied);
    hold(&mut world, HoldReason::Suspended, &newer);
    assert_eq!(rows(&world, Outcome::Held), [applied, None, newer]);
}

#[test]
fn a_hold_is_not_of_the_revision_of_a_repository_that_is_behind() {
    let mut world = with_history();
    let behind = held_for(HoldReason::Behind, Some(revision(8)));
    world.done(Command::ReportSource(behind));
    assert_eq!(rows(&world, Outcome::Held), [None]);
}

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
    let drift = Fault::of_file(Code::TooMuchDrift, "", "5 more things have drifted", "");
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

/// Declares a Source; gives the key of that.
fn declare(world: &mut World, name: &str, spec: Value) -> ObjectKey {
    let key = ObjectKey::new(declared::SOURCE, ns("default"), name);
    world.commit(vec![desired(&key, spec)], Vec::new());
    key
}

#[test]
fn an_object_that_was_removed_is_explained_by_its_revision_and_by_no_hold_of_another_source() {
    let (mut world, web) = (with_history(), service("web"));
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
fn what_a_source_wanted_before_its_pin_stays_as_an_orphan_of_one_that_deletes() {
    let (mut world, web, api) = (with_history(), service("web"), service("api"));
    let old = declare(&mut world, "old", json!({"onRemove": "delete"}));
    declare(&mut world, "pinned", json!({}));
    let objects = vec![desired(&web, spec("a", 1)), desired(&api, spec("a", 1))];
    let accept = world.stage("Source/old", objects, Vec::new());
    world.done(accept);
    world.done(Command::ReportSource(SourceReport {
        source: "Source/pinned".to_owned(),
        kept: vec![Kept {
            object: web.clone(),
            reason: KeptReason::WantedBeforePin,
            message: String::new(),
        }],
        ..SourceReport::default()
    }));
    world.commit(Vec::new(), vec![old]);
    assert!(world.state.is_orphan(&world.object(&web)));
    assert!(!world.state.objects.contains_key(&api));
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
