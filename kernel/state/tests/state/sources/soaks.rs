//! Which versions of an environment complete their soak, on virtual time.

use kelson_model::code::Code;
use kelson_model::history::Outcome;
use kelson_model::object::Health;
use kelson_model::overrides::{Automatic, Order, SetOverride};
use kelson_model::principal::Principal;
use kelson_model::quantity::Millis;
use kelson_model::request::RecordFate;
use kelson_model::soak::Soak;
use kelson_model::task::TaskState;
use kelson_scheduler_api::Op;
use kelson_state::command::Command;
use kelson_state::report::next_promotion;
use serde_json::json;

use super::renames::moved;
use crate::support::pipeline::{MINUTE, PROD, SOAK, STAGING, promotion, running};
use crate::support::sources::{accept, declaring, order};
use crate::support::world::{World, desired, install, service, spec, status, through_snapshot};
use crate::tasks::workload_record::undo;

#[test]
fn a_commit_that_changes_nothing_continues_the_soak_and_is_no_promotion() {
    let mut world = World::pipeline();
    let mut newest = world.applied(STAGING).unwrap();
    for _ in 0..6 {
        assert_eq!(world.soaked(), None);
        world.wait(10 * MINUTE);
        newest = world.release(vec![running("web", "v1")]);
    }
    assert_eq!(world.soaked(), Some(newest.clone()));
    world.done(promotion(&newest, Automatic::Version));
    let promoted = world.source(PROD).overrides[0].clone();
    world.wait(MINUTE);
    let readme = world.release(Vec::new());
    world.done(promotion(&readme, Automatic::Revision));
    let extended = &world.source(PROD).overrides[0];
    assert_eq!(
        (&extended.order, extended.at),
        (&Order::Promote(readme), promoted.at)
    );
    let rows = world.state.history.iter();
    let promotions = rows.filter(|it| it.outcome == Outcome::Overridden);
    assert_eq!(promotions.count(), 1);
}

#[test]
fn a_commit_for_production_alone_waits_for_the_version_before_it() {
    let mut world = World::pipeline();
    let first = world.applied(STAGING);
    world.wait(SOAK.0);
    world.release(vec![running("web", "v2")]);
    world.wait(50 * MINUTE);
    let overlay = world.release(Vec::new());
    assert_eq!(world.soaked(), first);
    let early = world.refused(promotion(&overlay, Automatic::Version));
    assert_eq!(early.code, Code::OverrideRefused);
    world.wait(10 * MINUTE);
    world.done(promotion(&overlay, Automatic::Version));
}

#[test]
fn with_a_release_every_ten_minutes_each_is_promoted_an_hour_later() {
    let mut world = World::pipeline();
    let mut releases = vec![world.applied(STAGING).unwrap()];
    for number in 1..20_usize {
        world.wait(7 * MINUTE);
        accept(
            &mut world,
            STAGING,
            vec![running("web", &format!("r{number}"))],
        );
        world.wait(3 * MINUTE);
        let expected = number.checked_sub(6).map(|it| releases[it].clone());
        assert_eq!(world.soaked(), expected, "during rollout {number}");
        world.staging_is(Health::Healthy, None);
        releases.extend(world.applied(STAGING));
        if let Some(expected) = expected {
            world.done(promotion(&expected, Automatic::Version));
            let next = next_promotion(&world.state, PROD).unwrap();
            assert_eq!(next.revision, releases[number - 5]);
            assert_eq!(next.due.0, world.wall().0 + 10 * MINUTE);
        }
    }
}

#[test]
fn more_releases_than_are_tracked_delay_a_promotion_only_slightly() {
    let mut world = World::pipeline();
    let mut releases = Vec::new();
    for number in 0..150_usize {
        releases.push(world.release(vec![running("web", &format!("r{number}"))]));
        assert!(world.source(STAGING).soak().versions.len() <= Soak::MAX_VERSIONS);
        if number >= 65 {
            let soaked = releases
                .iter()
                .position(|it| world.soaked().as_ref() == Some(it));
            let age = number - soaked.unwrap();
            assert!((60..=65).contains(&age), "{age} minutes at {number}");
        }
        world.wait(MINUTE);
    }
}

#[test]
fn a_leader_change_keeps_the_soak_time_but_does_not_count_the_outage() {
    let mut world = World::pipeline();
    world.wait(40 * MINUTE);
    world.state = through_snapshot(&world.state);
    // Cluster time stood still for the two hours without a leader.
    let mut pause = world.entry(
        Principal::reconciler(),
        Command::RecordFate(RecordFate {
            source: STAGING.to_owned(),
            revision: world.applied(STAGING).unwrap(),
            health: Health::Progressing,
            message: String::new(),
            object: None,
        }),
    );
    pause.wall.0 += 120 * MINUTE;
    world.apply_entry(&pause);
    world.wait(120 * MINUTE);
    assert_eq!(world.soaked(), None);
    world.staging_is(Health::Healthy, None);
    world.wait(19 * MINUTE);
    assert_eq!(world.soaked(), None);
    world.wait(MINUTE);
    assert_eq!(world.soaked(), world.applied(STAGING));
}

/// Releases `api` v2, `web` v2 and `api` v3, ten minutes apart, and then fails `web` v2 in some
/// way. Returns whether the first of them is the newest to complete its soak.
fn survives_alone(fail: impl FnOnce(&mut World)) -> bool {
    let mut world = World::pipeline();
    let innocent = world.release(vec![running("api", "v2")]);
    for (name, version) in [("web", "v2"), ("api", "v3")] {
        world.wait(10 * MINUTE);
        world.release(vec![running(name, version)]);
    }
    world.wait(10 * MINUTE);
    fail(&mut world);
    world.release(vec![running("web", "fixed")]);
    world.wait(SOAK.0 - 1);
    world.soaked() == Some(innocent)
}

#[test]
fn a_failure_or_rollback_ends_the_soak_of_the_versions_that_contain_the_release() {
    assert!(!survives_alone(|_| {}), "a later release ends no soak");
    assert!(survives_alone(|world| {
        world.staging_is(Health::Degraded, Some(service("web")));
    }));
    assert!(survives_alone(|world| world.done(undo("web", 2, 1))));
    assert!(survives_alone(|world| {
        let (workload, generation) = (world.workload(&service("web")), 2);
        let reason = "it failed".to_owned();
        let good = Op::SetGoodGeneration {
            workload,
            generation: 1,
        };
        let failed = Op::Quarantine {
            workload,
            generation,
            reason,
        };
        assert_eq!(world.operate("default", vec![good, failed]), []);
    }));
    assert!(survives_alone(|world| {
        accept(world, STAGING, vec![running("web", "v1")]);
    }));
    assert!(survives_alone(|world| {
        let earlier = world.source(STAGING).soak().versions[1].revision.clone();
        let pin = order(STAGING, Order::Pin(earlier.clone()));
        world.done(Command::SetOverride(pin.clone()));
        let objects = vec![running("web", "v1"), running("api", "v2")];
        world.accept_at(STAGING, &earlier, objects);
        let (lifts, anyway) = (true, true);
        world.done(Command::SetOverride(SetOverride {
            lifts,
            anyway,
            ..pin
        }));
    }));
}

#[test]
fn a_later_change_of_the_count_does_not_hide_the_release_that_failed() {
    assert!(survives_alone(|world| {
        world.release(vec![desired(&service("web"), spec("v2", 3))]);
        world.staging_is(Health::Degraded, Some(service("web")));
    }));
}

#[test]
fn a_slow_crash_loop_restarts_the_soak_once_it_has_ended() {
    let mut world = World::pipeline();
    let mut restarting = install("2");
    restarting.description.kinds[0].schema = json!({"x-kelson-restart-in-place": true});
    world.done(Command::InstallFramework(Box::new(restarting)));
    let agent = world.agent(4, 1024);
    world.wait(SOAK.0 - 5 * MINUTE);
    for _ in 0..20 {
        let task = world.launch(&service("web"), 0, agent);
        let mut running = status(task, 1, TaskState::Running);
        running.started_at = Some(world.wall());
        world.report(running);
        world.wait(5 * MINUTE);
        world.report_state(task, TaskState::Failed);
        world.staging_is(Health::Healthy, None);
        assert_eq!(world.soaked(), None);
    }
    let manual = SetOverride {
        soak: Some(Millis(0)),
        ..order(PROD, Order::Promote(world.applied(STAGING).unwrap()))
    };
    let refusal = world.refused(Command::SetOverride(manual));
    assert!(refusal.message.contains("keep crashing"), "{refusal}");
    world.wait(15 * MINUTE + SOAK.0 - 1);
    assert_eq!(world.soaked(), None);
    world.wait(1);
    assert_eq!(world.soaked(), world.applied(STAGING));
}

#[test]
fn a_release_that_returns_and_is_undone_ends_the_soak_of_its_first_version_too() {
    let mut world = World::pipeline();
    let first = world.applied(STAGING);
    world.wait(SOAK.0);
    for version in ["v2", "v3", "v2"] {
        world.release(vec![running("web", version)]);
        world.wait(MINUTE);
    }
    world.done(undo("web", 4, 1));
    world.release(vec![running("web", "v4")]);
    world.wait(SOAK.0 - 1);
    assert_eq!(world.soaked(), first);
}

#[test]
fn a_second_undo_ends_the_soak_of_the_release_that_the_first_restored() {
    let mut world = World::pipeline();
    let first = world.applied(STAGING);
    let restored = world.release(vec![running("web", "v2")]);
    world.wait(MINUTE);
    world.release(vec![running("web", "v3")]);
    world.done(undo("web", 3, 2));
    world.done(undo("web", 4, 1));
    world.release(vec![running("web", "v4")]);
    world.wait(SOAK.0 - 1);
    assert_eq!(world.soaked(), first);
    let pin = order(STAGING, Order::Pin(restored));
    assert_eq!(
        world.refused(Command::SetOverride(pin)).code,
        Code::WouldUndo
    );
}

#[test]
fn a_rollback_withdraws_a_promotion_that_is_not_applied_yet() {
    let mut world = World::pipeline();
    let first = world.applied(STAGING).unwrap();
    world.accept_at(PROD, &first, Vec::new());
    let bad = world.release(vec![running("web", "v2")]);
    world.wait(SOAK.0);
    world.done(promotion(&bad, Automatic::Version));
    world.done(undo("web", 2, 1));
    assert_eq!(world.source(PROD).promoted(world.wall()), Some(&first));
    let forced = order(PROD, Order::Promote(bad));
    let refusal = world.refused(Command::SetOverride(forced.clone()));
    assert_eq!(refusal.code, Code::WouldUndo);
    let anyway = true;
    world.done(Command::SetOverride(SetOverride { anyway, ..forced }));
}

#[test]
fn a_rollback_ends_the_soak_in_later_environments_too() {
    let mut world = World::pipeline();
    let last = json!({"after": "prod", "soak": "1h"});
    world.commit(vec![declaring("Environment", "last", last)], Vec::new());
    let bad = world.release(vec![running("web", "v2")]);
    world.accept_at(PROD, &bad, vec![running("copy", "v2")]);
    let healthy = Command::RecordFate(RecordFate {
        source: PROD.to_owned(),
        revision: bad,
        health: Health::Healthy,
        message: String::new(),
        object: None,
    });
    let soaking = |world: &World| world.source(PROD).soak().due(SOAK).count();
    world.done(healthy.clone());
    assert_eq!(soaking(&world), 1);
    world.done(undo("web", 2, 1));
    world.done(healthy);
    assert_eq!(soaking(&world), 0);
}

#[test]
fn a_user_promotes_only_the_revision_that_staging_runs() {
    let mut world = World::pipeline();
    let seen = world.applied(STAGING).unwrap();
    world.release(vec![running("web", "v2")]);
    let stale = SetOverride {
        soak: Some(Millis(0)),
        ..order(PROD, Order::Promote(seen))
    };
    let refusal = world.refused(Command::SetOverride(stale));
    assert_eq!(refusal.code, Code::StalePlan);
}

#[test]
fn an_automatic_promotion_needs_the_declared_soak_whatever_it_asks_for() {
    let mut world = World::pipeline();
    let early = SetOverride {
        automatic: Some(Automatic::Version),
        ..order(PROD, Order::Promote(world.applied(STAGING).unwrap()))
    };
    let refusal = world.refused(Command::SetOverride(early));
    assert_eq!(refusal.code, Code::OverrideRefused);
}

#[test]
fn the_fix_of_a_rolled_back_workload_soaks_under_a_new_name() {
    let mut world = World::pipeline();
    world.release(vec![running("web", "v2")]);
    world.done(undo("web", 2, 1));
    let fix = world.release(vec![moved(&service("site"), "web", spec("v3", 1))]);
    world.wait(SOAK.0);
    assert_eq!(world.soaked(), Some(fix));
}

#[test]
fn commits_with_more_changes_than_are_recorded_soak_unless_one_is_reverted() {
    let mut world = World::pipeline();
    let all =
        |version: &str| Vec::from_iter((0..210).map(|it| running(&format!("s{it}"), version)));
    let [_, second, _] = ["a", "b", "c"].map(|it| {
        world.wait(10 * MINUTE);
        world.release(all(it))
    });
    world.wait(50 * MINUTE);
    assert_eq!(world.soaked(), Some(second.clone()));
    world.release(vec![running("s209", "b")]);
    world.wait(10 * MINUTE);
    assert!(world.soaked() <= Some(second));
}

#[test]
fn a_manual_edit_pauses_the_soak_during_a_rollout() {
    let mut world = World::pipeline();
    accept(&mut world, STAGING, vec![running("web", "v2")]);
    world.set_manually(&service("api"), "/spec/run/command", json!("repaired"));
    world.wait(SOAK.0);
    assert_eq!(world.soaked(), None);
}
