//! CronJobs: instants that have one run at the most, runs in each other's way, runs that are late.

#![expect(clippy::unwrap_used, clippy::indexing_slicing, reason = "tests")]

use kelson_model::id::Index;
use kelson_model::time::WallTime;
use kelson_scheduler_api::StateWrite;
use kelson_state::command::{Command, CommitTurn, SetClock};
use serde_json::{Value, json};

use crate::built_in::{Way, World, each_way, key, seat};

const CRON: &str = "CronJob/a";
const NONE: [u32; 0] = [];
/// 2026-03-28T00:00:00Z, in seconds.
const MIDNIGHT: u64 = 1_774_656_000;

/// Sets clocks to so many seconds after that midnight.
fn set_clocks(world: &mut World, seconds: u64) {
    let epoch = WallTime((MIDNIGHT + seconds) * 1000 - world.cluster.now.0);
    world.cluster.apply(Command::SetClock(SetClock { epoch }));
    world.go();
}

/// Commits one that is due every hour, ten minutes after midnight.
fn hourly(world: &mut World, mut spec: Value) {
    set_clocks(world, 600);
    spec["schedule"] = json!("@hourly");
    world.commit(&[(CRON, &spec)]);
}

fn planned(world: &World, slot: u32) -> String {
    world.variable(CRON, slot, "KELSON_PLANNED")[11..16].to_owned()
}

#[test]
fn it_runs_by_the_clocks_of_its_zone_and_says_when_next() {
    each_way(1, |world| {
        set_clocks(world, 0);
        let spec = json!({"schedule": "30 2 * * *", "timeZone": "Europe/Berlin", "retries": 0});
        world.commit(&[(CRON, &spec)]);
        world.says(CRON, "Healthy: next run at 2026-03-28T02:30:00+01:00");
        world.wait(5390);
        assert_eq!(world.slots(CRON), NONE);
        world.wait(10);
        assert_eq!(planned(world, 0), "01:30");
        world.exit(CRON, 0, 1);
        world.says(CRON, "Degraded Failed");
        assert!(world.status(CRON).ends_with("2026-03-29T03:00:00+02:00"));
        world.wait(24 * 3600);
        world.exit(CRON, 0, 0);
        world.says(CRON, "Healthy: run 2 has succeeded");
    });
}

#[test]
fn an_instant_has_one_run_however_clocks_are_set() {
    each_way(1, |world| {
        hourly(world, json!({}));
        set_clocks(world, 3601);
        world.exit(CRON, 0, 0);
        for seconds in [3590, 3601, 0] {
            set_clocks(world, seconds);
        }
        let other = json!({"schedule": "0 * * * *"});
        world.commit(&[(CRON, &other)]);
        world.says(CRON, "Degraded ClocksBehind");
        world.wait(3700);
        world.says(CRON, "Healthy");
        assert_eq!(world.history(CRON), ["succeeded"]);
        world.wait(3600);
        assert_eq!(planned(world, 0), "02:00");
    });
}

#[test]
fn a_run_that_is_due_beside_another_is_left_out_waits_replaces_it_or_runs() {
    for (concurrency, slots, history) in [
        ("forbid", vec![0], vec!["running", "skipped"]),
        ("queue", vec![0], vec!["running"]),
        ("replace", vec![0], vec!["replaced", "replaced", "running"]),
        ("allow", vec![0, 1, 2], vec!["running"; 3]),
    ] {
        each_way(1, |world| {
            hourly(world, json!({"concurrency": concurrency}));
            (0..3).for_each(|_| world.wait(3600));
            assert_eq!(world.slots(CRON), slots, "{concurrency}");
            assert_eq!(
                world.variable(CRON, *slots.last().unwrap(), "KELSON_INDEX"),
                "0"
            );
            let mut told = world.history(CRON);
            told.retain(|state| state != "missed");
            assert_eq!(told, history, "{concurrency}");
            world.exit(CRON, 0, 0);
            assert_eq!(world.slots(CRON).contains(&0), concurrency == "queue");
        });
    }
}

#[test]
fn no_more_than_ten_runs_are_under_way() {
    let mut world = World::new(Way::Warm, 1);
    hourly(&mut world, json!({"concurrency": "allow"}));
    (0..20).for_each(|_| world.wait(3600));
    assert_eq!(world.slots(CRON).len(), 10);
    world.exit(CRON, 4, 0);
    assert_eq!(planned(&world, 4), "20:00");
}

#[test]
fn of_late_instants_the_latest_runs_or_all_do_and_none_beyond_the_deadline() {
    each_way(1, |world| {
        hourly(world, json!({"startingDeadline": "9000h"}));
        world.wait(365 * 24 * 3600 + 5 * 3600);
        assert_eq!(planned(world, 0), "05:00");
        assert_eq!(world.history(CRON), ["missed", "running"]);
    });
    each_way(1, |world| {
        let spec = json!({"startingDeadline": "3h", "missed": "all", "concurrency": "queue"});
        hourly(world, spec);
        world.wait(5 * 3600);
        for hour in ["03:00", "04:00", "05:00"] {
            assert_eq!(planned(world, 0), hour);
            world.exit(CRON, 0, 0);
        }
        assert_eq!(world.slots(CRON), NONE);
    });
    each_way(1, |world| {
        hourly(world, json!({"startingDeadline": "5m"}));
        world.wait(3600);
        assert_eq!(world.history(CRON), ["missed"]);
    });
}

#[test]
fn what_is_due_while_it_is_suspended_is_left_out_and_a_person_may_run_it() {
    each_way(1, |world| {
        hourly(world, json!({"suspend": true}));
        world.wait(3600);
        world.says(CRON, "Suspended Suspended: suspended by git");
        let name = || json!({"name": "a"});
        assert!(world.call("resume", name()).unwrap_err().contains("git"));
        world.call("run", name()).unwrap();
        world.exit(CRON, 0, 0);
        world.commit(&[(CRON, &json!({"schedule": "@hourly"}))]);
        assert_eq!(world.history(CRON), ["succeeded"]);
    });
}

#[test]
fn a_new_trigger_is_one_run_which_waits_for_another_and_while_it_is_suspended() {
    each_way(1, |world| {
        let commit = |world: &mut World, trigger: &str, suspend: bool| {
            let spec = json!({"schedule": "@hourly", "trigger": trigger, "suspend": suspend});
            world.commit(&[(CRON, &spec)]);
        };
        hourly(world, json!({"trigger": "a"}));
        commit(world, "b", true);
        assert_eq!(world.slots(CRON), NONE);
        world.says(
            CRON,
            "Suspended Suspended: a run requested by git is queued",
        );
        commit(world, "b", false);
        commit(world, "c", false);
        commit(world, "d", true);
        world.exit(CRON, 0, 0);
        assert_eq!(world.slots(CRON), NONE);
        commit(world, "d", false);
        world.exit(CRON, 0, 0);
        commit(world, "", false);
        commit(world, "e", true);
        world.call("cancel", json!({"name": "a"})).unwrap();
        commit(world, "e", false);
        let mut history = world.history(CRON);
        history.sort();
        assert_eq!(history, ["skipped", "succeeded", "succeeded"]);
    });
}

#[test]
fn a_job_behind_it_waits_for_the_run_that_the_same_commit_triggers() {
    each_way(1, |world| {
        let cron = |it| json!({"schedule": "@hourly", "concurrency": "queue", "trigger": it});
        hourly(world, cron("a"));
        let run = |world: &mut World| world.call("run", json!({"name": "a"})).unwrap();
        run(world);
        world.exit(CRON, 0, 0);
        run(world);
        run(world);
        let job = json!({"after": [{"workload": CRON}]});
        world.commit(&[("Job/next", &job), (CRON, &cron("b"))]);
        // Two runs that people have asked for come first.
        for _ in 0..3 {
            world.says("Job/next", "Progressing Waiting: waits for CronJob/a");
            world.exit(CRON, 0, 0);
        }
        assert_eq!(world.slots("Job/next"), [0]);
    });
}

#[test]
fn a_run_goes_on_with_its_version_and_a_repeat_comes_to_its_end() {
    each_way(1, |world| {
        set_clocks(world, 0);
        let mut spec = json!({"schedule": "R2/2026-03-28T01:00:00/PT1H", "completions": 2});
        world.commit(&[(CRON, &spec)]);
        world.wait(3600);
        spec["run"] = json!({"command": "other"});
        world.commit(&[(CRON, &spec)]);
        for generation in [1, 2] {
            world.exit(CRON, 0, 0);
            let task = world.cluster.state.tasks.get(world.task(CRON, 1)).unwrap();
            assert_eq!(task.generation(), generation);
            world.exit(CRON, 1, 0);
            world.wait(3600);
        }
        world.says(CRON, "Healthy Complete: run 2 has succeeded");
    });
}

#[test]
fn one_without_a_schedule_runs_each_time_that_all_others_have() {
    each_way(1, |world| {
        hourly(world, json!({"retries": 0}));
        let both = json!({"after": [{"workload": CRON}, {"workload": "CronJob/b"}]});
        let other = json!({"schedule": "@hourly"});
        world.commit(&[("CronJob/b", &other), ("CronJob/c", &both)]);
        for code in [0, 0, 1] {
            world.wait(3600);
            world.exit(CRON, 0, code);
            assert_eq!(world.slots("CronJob/c"), NONE);
            world.exit("CronJob/b", 0, 0);
            if code == 0 {
                world.exit("CronJob/c", 0, 0);
            }
        }
        assert_eq!(world.history("CronJob/c"), ["succeeded"; 2]);

        // A move between clusters reads which runs it has seen, also if they started nothing.
        let state = &world.cluster.state;
        let id = |name: &str| state.objects[&key(name)].workload.unwrap().0;
        let name = format!("of/{}/progress", id("CronJob/c"));
        let stored = state.seats[&seat("batch")].pairs.get(&name).unwrap();
        let progress: Value = serde_json::from_slice(stored).unwrap();
        let observed = json!([[id(CRON), 3], [id("CronJob/b"), 3]]);
        assert_eq!(progress["observed"], observed);
    });
}

#[test]
fn one_that_follows_others_answers_no_old_run_keeps_its_place_and_makes_no_circle() {
    each_way(1, |world| {
        hourly(world, json!({"retries": 0}));
        world.wait(3600);
        world.exit(CRON, 0, 0);
        let next = json!({"after": [{"workload": CRON}], "concurrency": "queue", "startingDeadline": "9h"});
        world.commit(&[("CronJob/b", &next)]);
        assert_eq!(world.slots("CronJob/b"), NONE);
        for code in [0, 0, 1] {
            world.wait(3600);
            world.exit(CRON, 0, code);
        }
        (0..2).for_each(|_| world.exit("CronJob/b", 0, 0));
        world.commit(&[(CRON, &json!({"after": [{"workload": "CronJob/b"}]}))]);
        world.call("run", json!({"name": "a"})).unwrap();
        world.exit(CRON, 0, 0);
        world.says("CronJob/b", "Degraded Circle");
        assert_eq!(world.history("CronJob/b"), ["succeeded"; 2]);
    });
}

#[test]
fn five_hundred_that_are_late_at_once_each_have_their_run_beside_as_many_that_are_seldom_due() {
    let mut world = World::new(Way::Warm, 70);
    set_clocks(&mut world, 0);
    let lines = [
        "*/5 * * * *",
        "R/2026-01-01T00:00:00/PT5M",
        "0 0 29 2 *",
        "0 0 * 2 1#5",
    ];
    let specs = lines.map(|line| json!({"schedule": line, "timeZone": "America/New_York"}));
    let specs = specs.map(|spec| world.judge("CronJob", &spec).unwrap());
    let all = specs.iter().cycle().zip(0..1000);
    let all = all.map(|(spec, n)| {
        kelson_simulator::object("CronJob", "default", &format!("c{n}"), spec.clone())
    });
    let all = all.map(Result::unwrap).collect();
    world.cluster.accept(all, Vec::new()).unwrap();
    world.go();
    world.cluster.restart();
    world.wait(3000);
    assert_eq!(world.cluster.state.last_task.0, 500);
}

#[test]
fn each_listed_run_names_a_retained_task_that_explains_it() {
    each_way(1, |world| {
        hourly(world, json!({"retries": 1}));
        let mut expected = Vec::new();
        for codes in [&[3, 3][..], &[3, 0], &[0], &[0], &[0], &[0], &[0]] {
            world.wait(3601);
            let mut last = None;
            for code in codes {
                last = Some(world.task(CRON, 0));
                world.exit(CRON, 0, *code);
                world.wait(60);
            }
            expected.extend(last);
        }
        world.wait(3300);
        expected.push(world.task(CRON, 0));
        let ids = Vec::from_iter(expected.iter().map(ToString::to_string));
        assert_eq!(world.history_of(CRON, "task"), ids);
        let tasks = &world.cluster.state.tasks;
        let runs = expected.iter().map(|id| tasks.get(*id).unwrap().run());
        assert!(runs.eq((1..=8).map(Some)));
    });
}

#[test]
fn successful_runs_do_not_push_the_last_failures_out_of_the_history() {
    each_way(1, |world| {
        hourly(world, json!({"retries": 0, "history": 4}));
        for code in [3, 3, 3, 0, 0, 0, 0, 0] {
            world.wait(3601);
            world.exit(CRON, 0, code);
        }
        assert_eq!(
            world.history(CRON),
            ["failed", "failed", "succeeded", "succeeded"]
        );
    });
}

/// Writes the note with which the kernel pauses or resumes the schedule during a move.
fn set_paused(world: &mut World, is_paused: bool) {
    let (state, seat) = (&world.cluster.state, seat("batch"));
    let workload = state.objects[&key(CRON)].workload.unwrap();
    let turn = CommitTurn {
        turn_no: state.seats[&seat].turn_no + 1,
        component: state.frameworks[&seat.framework].component.clone().unwrap(),
        seat,
        cursor: Index(0),
        common_cursor: Index(0),
        operations: Vec::new(),
        writes: vec![StateWrite {
            group: 0,
            key: format!("of/{}/kelson.paused", workload.0),
            value: Some(is_paused.to_string().into_bytes()),
        }],
        demand: None,
        demand_changes: Vec::new(),
        wake_at: Some(world.cluster.now),
        wake_at_wall: None,
        heard: Index(0),
    };
    world.cluster.apply(Command::CommitTurn(turn));
    world.cluster.restart();
    world.go();
}

#[test]
fn a_paused_schedule_lets_its_run_finish_and_starts_the_due_one_when_it_resumes() {
    let mut world = World::new(Way::Warm, 1);
    hourly(&mut world, json!({"concurrency": "replace"}));
    world.wait(3600);
    set_paused(&mut world, true);
    world.wait(3600);
    assert_eq!(planned(&world, 0), "01:00");
    world.exit(CRON, 0, 0);
    assert_eq!(world.history(CRON), ["succeeded"]);
    assert!(world.status(CRON).contains("paused for a move"));
    let refusal = world.call("run", json!({"name": "a"})).unwrap_err();
    assert!(refusal.contains("moving to another cluster"), "{refusal}");
    set_paused(&mut world, false);
    assert_eq!(planned(&world, 0), "02:00");
}
