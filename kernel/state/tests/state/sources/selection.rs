//! What a source records with an accepted revision.

use kelson_model::declared::selection_digest;
use kelson_model::outlook::Outlook;
use kelson_model::overrides::{Order, SetOverride};
use kelson_model::reason::HoldReason;
use kelson_model::request::SourceReport;
use kelson_model::request::Unfinished;
use kelson_state::command::Command;
use kelson_state::version::CLUSTER_VERSION;
use serde_json::json;

use crate::support::source_reports::{fault, held_for, report};
use crate::support::sources::{SHOP, accept, declaring, order, shop_in, web};
use crate::support::world::{SOURCE, World, revision, through_snapshot};

#[test]
fn the_selection_is_recorded_with_each_new_revision() {
    let mut world = shop_in(World::at(3), json!({"overlay": "a"}));
    accept(&mut world, SHOP, vec![web("v1")]);
    assert_eq!(world.state.sources[SHOP].selection, None);
    world.raise(CLUSTER_VERSION);
    accept(&mut world, SHOP, vec![web("v2")]);
    for (spec, differs) in [
        (json!({"overlay": "a", "apply": "atomic"}), false),
        (json!({"overlay": "b"}), true),
        (json!({"overlay": "b", "git": {"path": "deploy"}}), true),
    ] {
        let before = world.state.sources[SHOP].selection.clone();
        world.commit(vec![declaring("Source", "shop", spec)], Vec::new());
        assert_eq!(world.state.sources[SHOP].selection, before);
        accept(&mut world, SHOP, vec![web("v2")]);
        assert_eq!(world.state.sources[SHOP].selection != before, differs);
    }
}

#[test]
fn the_unfinished_revisions_change_only_when_a_switch_names_them() {
    let mut world = shop_in(World::new(), json!({}));
    for (version, named, expected) in [
        ("v1", Some(vec![revision(1)]), vec![revision(1)]),
        ("v2", None, vec![revision(1)]),
        ("v3", Some(Vec::new()), Vec::new()),
    ] {
        let mut command = world.stage(SHOP, vec![web(version)], Vec::new());
        if let Command::Accept(accept) = &mut command {
            accept.unfinished = named.map(|revisions| Unfinished {
                revisions,
                widened: 0,
            });
        }
        world.done(command);
        let stored = through_snapshot(&world.state);
        assert_eq!(stored.sources[SHOP].unfinished, Some(expected));
    }
}

#[test]
fn a_pinned_source_takes_a_new_selection_only_once_that_changes_nothing() {
    let mut world = shop_in(World::new(), json!({"overlay": "a"}));
    accept(&mut world, SHOP, vec![web("v1")]);
    let before = world.source(SHOP).selection.clone();
    let renamed = declaring("Source", "shop", json!({"overlay": "b"}));
    world.commit(vec![renamed], Vec::new());
    let next = revision(world.revisions + 1);
    world.done(Command::SetOverride(order(SHOP, Order::Pin(next))));
    accept(&mut world, SHOP, Vec::new());
    assert_eq!(world.source(SHOP).selection, before);
    let selection = selection_digest(SHOP, |key| {
        let object = world.state.objects.get(key)?;
        Some((&object.spec, object.source.as_deref()))
    });
    world.done(Command::ReportSource(SourceReport {
        source: SHOP.to_owned(),
        outlook: Outlook {
            selection: selection.clone(),
            ..Outlook::default()
        },
        ..SourceReport::default()
    }));
    assert_ne!(selection, before);
    assert_eq!(world.source(SHOP).selection, selection);
}

#[test]
fn a_partly_valid_commit_does_not_move_the_baseline_of_a_destructive_change() {
    let mut world = World::new();
    world.commit(vec![web("v1")], Vec::new());
    let held = held_for(HoldReason::Destructive, Some(revision(9)));
    world.done(Command::ReportSource(held));
    world.commit(vec![web("v2")], Vec::new());
    let errors = vec![fault(1)];
    world.done(Command::ReportSource(SourceReport {
        errors,
        ..report(2)
    }));
    world.state = through_snapshot(&world.state);
    assert_eq!(world.source(SOURCE).changes_baseline(), Some(&revision(1)));
    world.commit(vec![web("v3")], Vec::new());
    world.done(Command::ReportSource(report(3)));
    assert_eq!(world.source(SOURCE).changes_baseline(), Some(&revision(3)));
}

#[test]
fn a_pin_does_not_move_the_baseline_of_rewritten_history() {
    let mut world = World::new();
    world.commit(vec![web("v1")], Vec::new());
    world.commit(vec![web("v2")], Vec::new());
    let held = held_for(HoldReason::ForcePush, Some(revision(9)));
    world.done(Command::ReportSource(held));
    let pin = order(SOURCE, Order::Pin(revision(1)));
    world.done(Command::SetOverride(pin.clone()));
    world.accept_at(SOURCE, &revision(1), vec![web("v1")]);
    world.done(Command::ReportSource(report(1)));
    let (lifts, anyway) = (true, true);
    world.done(Command::SetOverride(SetOverride {
        lifts,
        anyway,
        ..pin
    }));
    assert_eq!(world.source(SOURCE).history_baseline(), Some(&revision(2)));
    world.commit(vec![web("v3")], Vec::new());
    assert_eq!(world.source(SOURCE).history_baseline(), Some(&revision(3)));
}

#[test]
fn an_object_that_only_gets_permissions_keeps_its_revision() {
    let mut world = shop_in(World::new(), json!({}));
    accept(&mut world, SHOP, vec![web("v1")]);
    let before = world.object(&web("v1").key).revision.clone();
    for widened in [1, 0] {
        let mut command = world.stage(SHOP, vec![web("v1")], Vec::new());
        if let Command::Accept(accept) = &mut command {
            let revisions = Vec::new();
            accept.unfinished = Some(Unfinished { revisions, widened });
        }
        world.done(command);
        let after = world.object(&web("v1").key).revision.clone();
        assert_eq!(after == before, widened == 1);
    }
}
