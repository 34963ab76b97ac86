//! Waves and `dependsOn`.

use std::sync::Arc;

use kelson_model::code::Code;
use kelson_model::object::{Health, ObjectKey, Sync};
use kelson_reconciler_core::manifest::{LoadedCommit, check_release};
use kelson_reconciler_core::plan::Plan;
use kelson_reconciler_core::render::{FileContents, summary};
use proptest::prelude::*;
use serde_json::json;

use super::world::*;
use crate::support::plans::rendered_lines;
use crate::support::set_manually;

#[test]
fn a_wave_begins_when_all_below_it_are_healthy() {
    let mut world = World::default();
    world.commit(&[("db", "wave: -1", 1), ("api", "", 1), ("web", "wave: 5", 1)]);
    assert_eq!(world.pass(), ["db"]);
    assert!(world.plan().is_empty());
    assert_eq!(world.plan().sync(&world.loaded), Sync::OutOfSync);
    assert_eq!(world.finish(), ["api", "web"]);
    assert_eq!(world.plan().sync(&world.loaded), Sync::Synced);
}

#[test]
fn a_plan_shows_what_comes_later_in_its_order() {
    let needs = on("db");
    let all = |v| [("db", "", v), ("api", &*needs, v), ("web", "wave: 1", v)];
    let mut world = World::of(&all(1));
    world.commit(&all(2));
    let plan = world.plan();
    let change =
        |name| format!("~ Service default/{name}  spec.run.command v1 → v2  ({name}.yaml:7)");
    let then = "= then, in order:".to_owned();
    let lines = [
        change("db"),
        then.clone(),
        change("api"),
        then,
        change("web"),
    ];
    assert_eq!(rendered_lines(&plan, &FileContents::new())[..5], lines);
    assert_eq!(summary(&plan), "3 to update, 2 of these deferred");
    let saved = serde_json::to_string(&plan).unwrap();
    let mut read: Plan = serde_json::from_str(&saved).unwrap();
    read.causes.clone_from(&plan.causes);
    read.unfinished.clone_from(&plan.unfinished);
    assert_eq!(read, plan);
}

#[test]
fn the_whole_chain_is_reported_down_to_its_cause() {
    let needs = on("db");
    let mut world = World::default();
    world.commit(&[
        ("db", "wave: -1", 1),
        ("api", &needs, 1),
        ("web", "wave: 1", 1),
    ]);
    world.pass();
    world.live("db").health = Health::Degraded;
    assert_eq!(
        world.why("web"),
        "waits for Service default/api (wave 0), which waits for Service default/db (dependsOn), \
         which is Degraded; give a fix `wave: -1` to apply it without waiting"
    );
}

#[test]
fn a_release_is_stuck_behind_a_missing_object_and_not_behind_a_progressing_one() {
    for (needed, is_stuck) in [("db", false), ("bd", true)] {
        let mut world = World::default();
        world.commit(&[("db", "", 1), ("api", &on(needed), 1)]);
        world.pass();
        let plan = world.plan();
        assert_eq!((plan.later.len(), plan.is_stuck), (1, is_stuck));
    }
}

#[test]
fn unrelated_commits_release_nothing_and_a_fix_may_take_the_failed_wave() {
    let mut world = World::of(&[("db", "", 1), ("log", "", 1), ("web", "wave: 1", 1)]);
    world.commit(&[("db", "", 2), ("log", "", 1), ("web", "wave: 1", 2)]);
    assert_eq!(world.pass(), ["db"]);
    world.live("db").health = Health::Degraded;
    for (log, web) in [
        (1, "wave: 1"),
        (2, "wave: 1"),
        (2, "nonsense"),
        (3, "wave: 1"),
    ] {
        world.commit(&[("db", "", 2), ("log", "", log), ("web", web, 2)]);
        world.pass();
        assert_eq!(world.finish(), NOTHING);
        assert_eq!(world.live("web").generation, 1);
    }
    world.commit(&[("db", "", 2), ("log", "", 3), ("web", "wave: 0", 2)]);
    assert_eq!(world.finish(), ["web"]);
}

#[test]
fn a_service_that_fails_after_its_rollout_blocks_only_its_dependents() {
    let needs = format!("wave: 3, {}", on("db"));
    let all = |v| {
        [
            ("db", "", 1),
            ("api", "wave: 1", v),
            ("web", "wave: 2", v),
            ("report", &*needs, v),
        ]
    };
    let mut world = World::of(&all(1));
    let db = world.live("db");
    // The commit also moves it within its file.
    (db.health, db.origin) = (Health::Degraded, None);
    world.commit(&all(2));
    assert_eq!(world.finish(), ["api", "web"]);
    assert!(world.why("report").contains("db (dependsOn)"));
}

#[test]
fn a_service_that_fails_during_its_own_revision_blocks_later_waves() {
    let mut world = World::default();
    world.commit(&[("db", "", 1), ("web", "wave: 1", 1)]);
    world.pass();
    world.live("db").health = Health::Degraded;
    assert_eq!(world.finish(), NOTHING);
}

#[test]
fn a_failure_that_a_complete_release_left_behind_blocks_no_wave() {
    for kind in ["Service", "Job", "CronJob", "Stateful", "Daemon"] {
        let files = |first, later| {
            let failing = manifest(("failing", "", first)).replace("Service", kind);
            let api = manifest(("api", "wave: 1", later));
            let web = manifest(("web", "wave: 2", later));
            let all = [("a.yaml", failing), ("b.yaml", api), ("c.yaml", web)];
            load_texts(&all.map(|(path, text)| (path.to_owned(), text)))
        };
        let mut world = World::default();
        world.commit_loaded(files(1, 1));
        world.finish();
        world.commit_loaded(files(2, 1));
        assert_eq!(world.pass(), ["failing"]);
        world.live("failing").health = Health::Degraded;
        world.commit_loaded(files(2, 2));
        assert_eq!(world.finish(), ["api", "web"], "{kind}");
    }
}

#[test]
fn the_newest_revision_takes_the_place_of_one_that_never_becomes_healthy() {
    let mut world = World::of(&[("db", "", 1), ("web", "wave: 1", 1)]);
    world.commit(&[("db", "", 2), ("web", "wave: 1", 2)]);
    assert_eq!(world.pass(), ["db"]);
    world.commit(&[("db", "", 3), ("web", "wave: 1", 3)]);
    assert_eq!(world.pass(), ["db"]);
    assert_eq!(world.finish(), ["web"]);
}

#[test]
fn a_rolled_back_or_invalid_object_is_unhealthy_whatever_its_tasks_do() {
    let mut world = World::of(&[("db", "", 1), ("web", "wave: 1", 1)]);
    world.commit(&[("db", "nonsense", 1), ("web", "wave: 1", 2)]);
    assert!(world.why("web").contains("db.yaml has an error"));
    world.commit(&[("db", "", 2), ("web", "wave: 1", 2)]);
    assert_eq!(world.pass(), ["db"]);
    world.live("db").quarantined = true;
    assert!(world.why("web").contains("was rolled back"));
    assert_eq!(world.finish(), NOTHING);
}

#[test]
fn an_object_of_another_source_is_waited_for_by_name_and_never_by_wave() {
    let mut world = World::default();
    world.commit(&[("web", &on("db"), 1), ("late", "wave: 1", 1)]);
    assert!(
        world
            .why("web")
            .ends_with("(dependsOn), which does not exist")
    );
    let mut other = World::of(&[("db", "wave: 9", 1), ("sick", "wave: -9", 1)]);
    other.live("sick").health = Health::Degraded;
    for (key, mut live) in other.observed {
        live.source = Some("Source/data".to_owned());
        world.observed.insert(key, live);
    }
    assert_eq!(world.finish(), ["web", "late"]);
}

#[test]
fn until_accepted_does_not_wait_for_health() {
    let mut world = World::default();
    let needs = "dependsOn: [{kind: Service, name: db, until: accepted}]";
    world.commit(&[("db", "", 1), ("web", needs, 1)]);
    assert_eq!([world.pass(), world.pass()], [["db"], ["web"]]);
}

#[test]
fn drift_is_undone_and_a_move_recorded_while_a_lower_wave_is_sick() {
    let mut world = World::of(&[("db", "", 1), ("web", "wave: 1", 1), ("ui", "wave: 1", 1)]);
    world.live("db").health = Health::Degraded;
    set_manually(world.live("web"), "/instances", json!(7), "alice");
    world.live("ui").origin = None;
    let plan = world.plan();
    assert_eq!((plan.steps.len(), plan.later.len()), (2, 0));
}

/// Each depends on the next, and the last on this one.
fn chain(length: usize, last: usize) -> LoadedCommit {
    let mut loaded = load(&[("a", &on("b"), 1)]);
    let first = std::mem::take(&mut loaded.objects).first().unwrap().clone();
    for n in 0..length {
        let mut object = (*first).clone();
        let next = if n + 1 == length { last } else { n + 1 };
        object.desired.key.name = format!("s{n:05}");
        object.desired.lifecycle.depends_on[0].name = format!("s{next:05}");
        loaded.objects.insert(Arc::new(object));
    }
    check_release(loaded)
}

#[test]
fn a_chain_of_ten_thousand_is_planned_and_reported_briefly() {
    let mut world = World::default();
    world.commit_loaded(chain(10_000, 10_000));
    let plan = world.plan();
    assert_eq!(plan.later.last().unwrap().object.name, "s00000");
    let why = &plan.report[0].message;
    let end = "waits through 9991 more for Service default/s10000, which does not exist";
    assert!(why.ends_with(end) && why.len() < 600, "{why}");
    assert_eq!(plan.causes.len(), 10_000);
    let cause = "Service default/s10000 does not exist";
    assert!(plan.causes.values().all(|it| it == cause));
    let circle = chain(10_000, 0);
    assert!(circle.objects.is_empty() && circle.faults.len() < 100);
    assert!(circle.faults.iter().all(|it| it.code == Code::Cycle));
}

/// For each object its wave, which of those before it it depends on, and its version.
type Shape = Vec<(i32, u8, u32)>;

fn shape() -> impl Strategy<Value = Shape> {
    prop::collection::vec((-1..2, any::<u8>(), 1..3_u32), 1..7)
}

/// Its objects under names that begin at `turn`, so that two shapes may be of opposite orders.
fn of_shape(mut shape: Shape, turn: usize, has_hooks: bool) -> LoadedCommit {
    shape.sort_by_key(|(wave, ..)| *wave);
    let name = |n: usize| format!("s{}", (n + turn) % 7);
    let mut files = Vec::new();
    let mut add = |object: Object<'_>| files.push((format!("{}.yaml", object.0), manifest(object)));
    for (n, (wave, needs, version)) in shape.iter().enumerate() {
        let needs = (0..n).filter(|other| needs & (1 << other) != 0);
        let needs = needs.map(|other| format!("{{kind: Service, name: {}}}", name(other)));
        let needs = needs.collect::<Vec<_>>().join(", ");
        add((
            &name(n),
            &format!("wave: {wave}, dependsOn: [{needs}]"),
            *version,
        ));
    }
    if has_hooks {
        add(("first", "hook: before", 1));
        add(("last", "hook: after", 1));
        add(("alarm", "hook: onFailure", 1));
    }
    load_texts(&files)
}

/// One pass, in which nothing begins before its turn.
fn checked_pass(world: &mut World) {
    let plan = world.plan();
    if let Some(held) = plan.holds.first() {
        assert_eq!(world.released, [], "a person is asked once");
        world.released.push(crate::support::plans::release(held));
        return;
    }
    let is_done = |key: &_| {
        let live = world.observed.get(key);
        plan.all_steps().all(|step| step.object != *key)
            && live.is_some_and(|live| live.health == Health::Healthy)
    };
    for step in &plan.steps {
        let key = &step.object;
        if let Some(object) = world.loaded.object(key) {
            let own = &object.desired.lifecycle;
            let others = world.loaded.objects.iter().map(|it| &it.desired);
            let mut lower =
                others.filter(|it| it.lifecycle.hook.is_none() && it.lifecycle.wave < own.wave);
            let is_unchanged = |key: &ObjectKey| {
                plan.all_steps().all(|step| step.object != *key) && !world.changed.contains(key)
            };
            assert!(
                lower.all(|it| is_done(&it.key) || is_unchanged(&it.key)),
                "{key}"
            );
            assert!(
                own.depends_on.iter().all(|it| is_done(&it.key(key))),
                "{key}"
            );
        } else {
            let wave = world.observed[key].lifecycle.wave;
            let there = world.observed.values().chain(&world.leaving);
            let mut going = there.filter(|it| world.loaded.object(&it.key).is_none());
            assert!(going.all(|it| it.lifecycle.wave <= wave), "{key}");
        }
    }
    assert!(!world.pass().contains(&"alarm".to_owned()));
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 32, failure_persistence: None, ..ProptestConfig::default() })]

    #[test]
    fn any_order_is_kept_and_completes_whenever_commits_interrupt(
        commits in prop::collection::vec((shape(), 0..7_usize, any::<bool>(), 0..8_usize), 1..5),
        luck in any::<u64>(),
    ) {
        let mut world = World::default();
        let mut luck = luck;
        for (shape, turn, has_hooks, passes) in commits {
            world.commit_loaded(of_shape(shape, turn, has_hooks));
            prop_assert!(world.loaded.faults.is_empty());
            for _ in 0..passes {
                checked_pass(&mut world);
                luck = luck.rotate_left(1);
                if luck & 1 == 1 {
                    world.settle();
                }
            }
        }
        for _ in 0..24 {
            checked_pass(&mut world);
            world.settle();
        }
        let plan = world.plan();
        prop_assert!(plan.is_empty() && plan.sync(&world.loaded) == Sync::Synced, "{plan:?}");
    }

    #[test]
    fn a_plan_after_its_own_steps_is_empty_until_health_changes(
        before in shape(), after in shape(), has_hooks in any::<bool>(),
    ) {
        let mut world = World::default();
        for shape in [before, after] {
            // Another version of all, so that each step ends in a wait for health.
            let version = u32::try_from(world.observed.len()).unwrap() * 2;
            let shape = shape.into_iter().map(|(wave, needs, own)| (wave, needs, own + version));
            world.commit_loaded(of_shape(shape.collect(), 0, has_hooks));
            while !world.pass().is_empty() {
                let plan = world.plan();
                // What goes waits until its users have let go of it, and not for their health.
                prop_assert_eq!(plan.to_stage(&world.loaded).count(), 0);
                world.settle();
            }
        }
    }
}
