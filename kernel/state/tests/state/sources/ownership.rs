//! Which cluster owns an Environment, and promotion from another cluster.

use kelson_model::code::Code;
use kelson_model::declared::ENVIRONMENT;
use kelson_model::id::Index;
use kelson_model::object::Health;
use kelson_model::overrides::{Automatic, Order, SetOverride};
use kelson_model::ownership::ClusterRole::{Claiming, Elsewhere, Leaving, Owner};
use kelson_model::request::RecordFate;
use kelson_model::task::TaskState;
use kelson_state::clusters::{Reading, misnamed};
use kelson_state::command::{Command, OwnershipStep, SetConfig};
use kelson_state::report::explain_promotion;
use serde_json::json;

use crate::support::clusters::{PROD, Site, converse, entry, eu_and_us, update};
use crate::support::sources::{accept, declaring, web};
use crate::support::world::{
    desired, service_in, spec, through_snapshot, volume_agent, with_volume,
};

fn is_refused(site: &mut Site) -> bool {
    let command = site.world.stage(PROD, vec![web("new")], Vec::new());
    site.world.apply(command).refused().is_some()
}

#[test]
fn only_the_owner_applies_revisions_and_a_typo_changes_no_owner() {
    let (mut eu, mut us) = eu_and_us();
    assert!(!is_refused(&mut eu) && is_refused(&mut us));
    eu.assign("ue");
    us.assign("ue");
    converse(&mut eu, &mut us);
    assert_eq!((eu.role(), us.role()), (Leaving, Elsewhere));
    assert!(eu.message().contains("\"ue\" is not configured"));
    assert!(eu.world.state.objects.contains_key(&web("").key));
    assert!(!is_refused(&mut eu) && is_refused(&mut us));
    let stored = through_snapshot(&us.world.state);
    assert_eq!(stored.ownership(PROD), us.world.state.ownership(PROD));
    eu.assign("eu");
    eu.settle();
    assert!(eu.role() == Owner && !is_refused(&mut eu));
}

#[test]
fn clusters_at_different_commits_never_both_become_the_owner() {
    let (mut eu, mut us) = (Site::new("eu", &["us"]), Site::new("us", &["eu"]));
    // These answers are older than the claims.
    eu.read(&us);
    us.read(&eu);
    for site in [&mut eu, &mut us] {
        site.assign(site.name);
        site.report_history(&["eu", "us"]);
        site.settle();
        let stale = ["eu", "us"].map(|it| (it.to_owned(), Index(1))).to_vec();
        (site.world).done(update(vec![(PROD.to_owned(), OwnershipStep::Claim(stale))]));
    }
    converse(&mut eu, &mut us);
    assert_eq!((eu.role(), us.role()), (Claiming, Claiming));
    eu.assign("us");
    converse(&mut eu, &mut us);
    assert_eq!((eu.role(), us.role()), (Elsewhere, Owner));
}

#[test]
fn a_new_cluster_waits_for_one_that_only_the_history_names() {
    let mut us = Site::new("us", &[]);
    us.assign("us");
    us.report_history(&["eu", "us"]);
    us.settle();
    assert!(us.role() == Claiming && us.message().contains("may still run in \"eu\""));
}

#[test]
fn an_unreachable_cluster_that_never_had_it_delays_no_deployment() {
    let mut us = Site::new("us", &["eu"]);
    us.assign("us");
    us.report_history(&["us"]);
    us.settle();
    us.fail_to_read("eu");
    us.settle();
    assert_eq!(us.role(), Owner);
}

#[test]
fn a_confirmed_takeover_stops_the_old_owner_when_it_returns_and_keeps_its_data() {
    let (mut eu, mut us) = eu_and_us();
    let db = service_in("shop", "db");
    accept(
        &mut eu.world,
        PROD,
        vec![desired(&db, with_volume(spec("db", 1), 1))],
    );
    let agent = eu.world.attach(volume_agent(4, 4096));
    let task = eu.world.launch(&db, 0, agent);
    eu.world.report_state(task, TaskState::Running);
    us.assign("us");
    us.report_history(&["eu", "us"]);
    us.step();
    us.fail_to_read("eu");
    us.settle();
    assert_eq!(us.role(), Claiming);
    us.confirm();
    us.settle();
    assert_eq!(us.role(), Owner);

    eu.assign("us");
    converse(&mut eu, &mut us);
    assert_eq!((eu.role(), us.role()), (Elsewhere, Owner));
    assert!(eu.world.seen(task).stop().is_some());
    assert_eq!(eu.world.state.volumes_of(&db).count(), 1);
}

#[test]
fn an_override_is_refused_with_the_name_of_the_cluster_that_deploys_the_environment() {
    let (mut eu, mut us) = eu_and_us();
    accept(&mut eu.world, PROD, vec![web("one")]);
    converse(&mut eu, &mut us);
    let revision = eu.world.applied(PROD).unwrap();
    let suspend = SetOverride::new(PROD, Order::Suspend(None));
    let resume = SetOverride {
        lifts: true,
        ..suspend.clone()
    };
    let pin = SetOverride::new(PROD, Order::Pin(revision.clone()));
    let promote = SetOverride::new(PROD, Order::Promote(revision));
    for set in [suspend.clone(), resume, pin, promote] {
        let refusal = us.world.refused(Command::SetOverride(set));
        assert!(refusal.hint.contains("--context eu"), "{refusal:?}");
    }
    eu.world.done(Command::SetOverride(suspend));
}

#[test]
fn only_time_that_the_other_cluster_reports_completes_a_soak() {
    let (mut eu, mut us) = eu_and_us();
    let next = "Environment/next";
    for site in [&mut eu, &mut us] {
        let spec = json!({"overlay": "prod", "after": "prod", "soak": "1m"});
        (site.world).commit(vec![declaring(ENVIRONMENT, "next", spec)], Vec::new());
    }
    accept(&mut us.world, next, Vec::new());
    accept(&mut eu.world, PROD, vec![web("one")]);
    let revision = eu.world.applied(PROD).unwrap();
    eu.world.done(Command::RecordFate(RecordFate {
        source: PROD.to_owned(),
        revision: revision.clone(),
        health: Health::Healthy,
        message: String::new(),
        object: None,
    }));
    let promote = Command::SetOverride(SetOverride {
        automatic: Some(Automatic::Version),
        ..SetOverride::new(next, Order::Promote(revision))
    });
    converse(&mut eu, &mut us);
    us.world.wait(120_000);
    assert_eq!(
        us.world.refused(promote.clone()).code,
        Code::OverrideRefused
    );

    eu.world.wait(30_000);
    us.read(&eu);
    assert!(!us.step(), "the passing of time was written to the log");
    eu.world.wait(30_000);
    us.fail_to_read("eu");
    us.settle();
    us.world.refused(promote.clone());
    let why = explain_promotion(&us.world.state, next).unwrap().message;
    assert!(
        why.contains("\"eu\" cannot be read: connection refused"),
        "{why}"
    );
    converse(&mut eu, &mut us);
    us.world.done(promote);
}

#[test]
fn a_cluster_has_one_name() {
    let mut eu = Site::new("eu", &[]);
    assert_eq!(
        eu.world.refused(entry("us", "self")).code,
        Code::ConfigRefused
    );
}

#[test]
fn a_cluster_without_a_name_asks_for_one_before_a_move() {
    let (mut eu, mut us) = eu_and_us();
    accept(&mut eu.world, PROD, vec![web("one")]);
    let key = "cluster/eu".to_owned();
    let replaces = Some(eu.world.state.config[&key].version);
    eu.world.done(Command::SetConfig(SetConfig {
        key,
        replaces,
        content: None,
    }));
    eu.assign("us");
    us.assign("us");
    converse(&mut eu, &mut us);
    assert!(eu.message().contains("has no name"), "{}", eu.message());
    assert_eq!(eu.world.state.ownership(PROD).unwrap().departure, None);
}

/// A second cluster named `eu`, which reads `us` and has published its claim.
fn twin_of_eu() -> Site {
    let mut twin = Site::new("eu", &["us"]);
    twin.assign("eu");
    twin.report_history(&["eu"]);
    twin.settle();
    twin
}

#[test]
fn a_cluster_that_reads_another_of_its_own_name_claims_nothing() {
    let mut twin = twin_of_eu();
    let reading = Reading {
        began: twin.world.state.index,
        answer: Err(misnamed("eu")),
    };
    twin.readings.insert("us".to_owned(), reading);
    twin.settle();
    assert!(twin.role() == Claiming && twin.message().contains("same name"));
}

#[test]
fn a_cluster_learns_from_a_third_that_another_of_its_name_runs_it() {
    let (mut eu, mut us) = eu_and_us();
    accept(&mut eu.world, PROD, vec![web("one")]);
    converse(&mut eu, &mut us);
    let mut twin = twin_of_eu();
    twin.read(&us);
    twin.settle();
    assert!(twin.role() == Claiming && twin.message().contains("same name"));
    twin.confirm();
    twin.settle();
    assert_eq!(twin.role(), Owner);
}
