use kelson_model::history::Outcome;
use kelson_model::id::Revision;
use kelson_model::object::Health;
use kelson_model::reason::{HoldReason, KeptReason};
use kelson_model::request::{RecordFate, SourceReport};
use kelson_model::source::{Held, Kept};
use kelson_state::command::Command;
use serde_json::json;

use crate::support::source_reports::{declare, fault, held_for, report};
use crate::support::world::{SOURCE, World, desired, is_unchanged, revision, service, spec};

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
fn errors_and_holds_are_reported_once() {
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
        let emitted = world.state.events.iter().filter(|e| e.reason == reason);
        assert_eq!(emitted.count(), 1, "{reason}");
    }
}

/// The revisions of the rows of the history that have this outcome.
fn rows(world: &World, outcome: Outcome) -> Vec<Option<Revision>> {
    let rows = world.state.history.iter();
    let rows = rows.filter(|row| row.outcome == outcome);
    rows.map(|row| row.revision.clone()).collect()
}

#[test]
fn a_revision_with_the_errors_and_holds_of_the_previous_one_has_its_own_rows() {
    let mut world = World::new();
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
fn a_hold_is_not_attributed_to_an_applied_revision_with_a_result() {
    let mut world = World::new();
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
        object: None,
    }));
    hold(&mut world, HoldReason::Suspended, &applied);
    hold(&mut world, HoldReason::Suspended, &newer);
    assert_eq!(rows(&world, Outcome::Held), [applied, None, newer]);
}

#[test]
fn a_hold_is_not_attributed_to_the_revision_of_a_lagging_repository() {
    let mut world = World::new();
    let behind = held_for(HoldReason::Behind, Some(revision(8)));
    world.done(Command::ReportSource(behind));
    assert_eq!(rows(&world, Outcome::Held), [None]);
}

#[test]
fn what_a_source_wanted_before_its_pin_stays_as_an_orphan_of_one_that_deletes() {
    let (mut world, web, api) = (World::new(), service("web"), service("api"));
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
