//! Jobs: indexes, retries, policies, what makes one run again, and Jobs that wait for others.

#![expect(clippy::unwrap_used, clippy::indexing_slicing, reason = "tests")]

use std::collections::BTreeSet;

use kelson_model::agent::AgentState;
use kelson_model::id::Digest;
use kelson_model::request::{DeclareGone, Request, StopTask};
use kelson_state::command::{Command, RecordBlobs, RecordTaskMessages, TaskMessageUpdate};
use serde_json::{Value, json};

use crate::built_in::{Way, World, each_way, seat};

const JOB: &str = "Job/a";
const NONE: [u32; 0] = [];

fn say(world: &mut World, name: &str, body: &Value) {
    let task = world.task(name, 0);
    let words = TaskMessageUpdate {
        task,
        first: 1,
        messages: vec![body.to_string()],
        acknowledged: 0,
        recorded: 0,
    };
    let agent = world.cluster.state.tasks.get(task).unwrap().agent();
    world
        .cluster
        .apply(Command::RecordTaskMessages(RecordTaskMessages {
            agent,
            incarnation: 1,
            tasks: vec![words],
        }));
}

#[test]
fn each_index_runs_once_and_no_more_at_a_time_than_asked_for() {
    each_way(1, |world| {
        world.commit(&[(JOB, &json!({"completions": 4, "parallelism": 2}))]);
        assert_eq!(world.slots(JOB), [0, 1]);
        assert_eq!(world.variable(JOB, 1, "KELSON_INDEX"), "1");
        world.exit(JOB, 1, 0);
        assert_eq!(world.slots(JOB), [0, 2]);
        world.says(JOB, "Progressing Running: run 1: 1 of 4 done");
        for slot in [2, 3, 0] {
            world.exit(JOB, slot, 0);
        }
        world.says(JOB, "Healthy Complete: run 1 has succeeded: 4 of 4 done");
        assert_eq!(world.cluster.state.last_task.0, 4);
        let index = world.cluster.state.index;
        world.wait(3600);
        assert_eq!(world.cluster.state.index, index, "it is at rest");
    });
}

#[test]
fn a_failure_is_retried_after_longer_and_longer_pauses_and_then_the_job_has_failed() {
    each_way(1, |world| {
        world.commit(&[(
            JOB,
            &json!({"retries": 2, "backoff": {"initial": "10s", "factor": 2}}),
        )]);
        for (pause, next) in [(10, "2"), (20, "3")] {
            world.exit(JOB, 0, 7);
            world.wait(pause - 2);
            world.says(JOB, "Progressing BackOff");
            world.wait(2);
            assert_eq!(world.variable(JOB, 0, "KELSON_TRY"), next);
        }
        world.exit(JOB, 0, 7);
        world.wait(3600);
        let said = "Degraded Failed: run 1 has failed: index 0, attempt 3: exited with status 7";
        world.says(JOB, said);
        assert_eq!(world.cluster.state.last_task.0, 3);
    });
}

#[test]
fn a_finished_job_runs_again_for_another_task_or_trigger_and_for_nothing_else() {
    each_way(1, |world| {
        let mut spec = json!({"history": 0});
        world.commit(&[(JOB, &spec)]);
        world.exit(JOB, 0, 0);
        // More generations than are kept.
        for retries in 0..12 {
            (spec["retries"], spec["suspend"]) = (json!(retries), json!(retries % 2 == 0));
            world.commit(&[(JOB, &spec)]);
            world.says(JOB, "Healthy Complete: run 1");
        }
        world.cluster.state = world.cluster.state.restored_as("another", 1000, &[]);
        world.cluster.restart();
        world.cluster.attach("new", 4).unwrap();
        world.wait(60);
        assert_eq!(world.slots(JOB), NONE);
        for (field, value) in [("trigger", json!("x")), ("run", json!({"command": "y"}))] {
            spec[field] = value;
            world.commit(&[(JOB, &spec)]);
            world.exit(JOB, 0, 0);
        }
        world.says(JOB, "Healthy Complete: run 3");
    });
}

fn commit_with_secret(world: &mut World, kind: &str, spec: &Value, name: &str, file: &[u8]) {
    let blobs = vec![(Digest::of(file), 1)];
    world
        .cluster
        .apply(Command::RecordBlobs(RecordBlobs { blobs }));
    let mut spec = world.judge(kind, spec).unwrap();
    spec["run"]["env"] = json!({"KEY": {"secretRef": name, "digest": Digest::of(file)}});
    let object = kelson_simulator::object(kind, "default", "a", spec).unwrap();
    world.cluster.accept(vec![object], Vec::new()).unwrap();
    world.go();
}

#[test]
fn a_rotated_secret_reaches_the_retry_of_a_cron_job_and_hides_no_failure() {
    each_way(1, |world| {
        let (cron, spec) = ("CronJob/a", json!({"schedule": "@hourly", "retries": 1}));
        commit_with_secret(world, "CronJob", &spec, "db", b"1");
        world.wait(3600);
        commit_with_secret(world, "CronJob", &spec, "db", b"2");
        world.exit(cron, 0, 1);
        world.wait(10);
        let retry = world.cluster.state.tasks.get(world.task(cron, 0)).unwrap();
        assert_eq!(retry.generation(), 2);
        world.exit(cron, 0, 1);
        commit_with_secret(world, "CronJob", &spec, "db", b"3");
        world.says(cron, "Degraded");
    });
}

#[test]
fn a_rotated_secret_neither_ends_a_run_nor_begins_one() {
    each_way(1, |world| {
        let commit = |world: &mut World, name: &str, file: &[u8]| {
            let spec = json!({"completions": 2, "retries": file[0], "suspend": name == "held"});
            commit_with_secret(world, "Job", &spec, name, file);
        };
        commit(world, "db", b"1");
        let first = world.task(JOB, 0);
        commit(world, "db", b"2");
        assert_eq!(world.task(JOB, 0), first);
        world.exit(JOB, 0, 0);
        let second = world.cluster.state.tasks.get(world.task(JOB, 1)).unwrap();
        assert_eq!(second.generation(), 2);
        world.exit(JOB, 1, 0);
        commit(world, "held", b"2");
        commit(world, "db", b"3");
        world.says(JOB, "Healthy Complete: run 1");
        commit(world, "other", b"3");
        assert_eq!(world.variable(JOB, 0, "KELSON_RUN"), "2");
    });
}

#[test]
fn a_job_that_changes_ends_its_run_first_also_where_git_goes_back_at_once() {
    each_way(1, |world| {
        let [one, other] =
            ["1", "2"].map(|it| world.judge("Job", &json!({"trigger": it})).unwrap());
        world.commit(&[(JOB, &one)]);
        let first = world.task(JOB, 0);
        for spec in [other, one] {
            let job = kelson_simulator::object("Job", "default", "a", spec).unwrap();
            world.cluster.accept(vec![job], Vec::new()).unwrap();
            world.turns();
            assert_eq!(world.task(JOB, 0), first, "it has not ended");
        }
        world.go();
        assert_eq!(world.variable(JOB, 0, "KELSON_RUN"), "2");
        assert_eq!(world.history(JOB), ["replaced", "running"]);
    });
}

#[test]
fn an_index_waits_for_its_agent_and_a_lost_machine_or_a_hand_uses_up_no_retry() {
    each_way(5, |world| {
        world.commit(&[(JOB, &json!({"retries": 0}))]);
        let first = world.task(JOB, 0);
        let agent = world.cluster.state.tasks.get(first).unwrap().agent();
        world.set_agent(agent, AgentState::Unreachable);
        world.wait(3600);
        assert_eq!(world.task(JOB, 0), first);
        world.says(JOB, "Progressing Unreachable");
        let gone = Request::DeclareGone(DeclareGone { agent });
        world.cluster.request(gone).unwrap();
        world.go();
        let task = world.task(JOB, 0);
        assert_ne!(task, first);
        let stop = Request::StopTask(StopTask { task });
        world.cluster.request(stop).unwrap();
        world.go();
        world.exit(JOB, 0, 0);
        world.says(JOB, "Healthy Complete");
    });
}

#[test]
fn a_task_and_a_run_each_have_their_time() {
    each_way(1, |world| {
        let spec = json!({"timeout": "1m", "retries": 1});
        world.commit(&[(JOB, &spec), ("Job/b", &json!({"deadline": "100s"}))]);
        for seconds in [61, 2, 61] {
            world.wait(seconds);
        }
        let said =
            "Degraded Failed: run 1 has failed: index 0, attempt 2: it ran for longer than 1m";
        world.says(JOB, said);
        let said = "Degraded Failed: run 1 has failed: 0 of 1 done within its deadline";
        world.says("Job/b", said);
        assert_eq!(world.slots("Job/b"), NONE);
    });
}

#[test]
fn exit_codes_decide_what_follows_from_a_failure() {
    each_way(1, |world| {
        let rules = json!([{"exitCodes": [1], "then": "ignore"},
            {"exitCodes": [2], "then": "failIndex"}, {"causes": ["exit"], "then": "failRun"}]);
        let spec = json!({"completions": 3, "parallelism": 3, "retries": 0, "onFailure": rules,
            "success": {"atLeast": 1}});
        world.commit(&[(JOB, &spec)]);
        world.exit(JOB, 0, 1);
        world.exit(JOB, 1, 2);
        world.wait(2);
        assert_eq!(world.slots(JOB), [0, 2]);
        world.exit(JOB, 2, 3);
        world.says(JOB, "Degraded Failed: run 1 has failed: index 2");
        assert_eq!(world.slots(JOB), NONE);
    });
}

#[test]
fn success_may_need_some_indexes_or_certain_ones_and_the_others_end_or_finish() {
    each_way(1, |world| {
        let with =
            |it: Value| json!({"completions": 3, "parallelism": 3, "retries": 0, "success": it});
        let (two, leader) = (with(json!({"atLeast": 2})), with(json!({"indexes": [0]})));
        let patient = with(json!({"others": "finish"}));
        world.commit(&[(JOB, &two), ("Job/b", &leader), ("Job/c", &patient)]);
        for (slot, code) in [(0, 1), (1, 0), (2, 0)] {
            world.says("Job/c", "Progressing");
            world.exit(JOB, slot, code);
            world.exit("Job/c", slot, code);
        }
        world.says(JOB, "Healthy Complete");
        world.says("Job/c", "Degraded Failed");
        world.exit("Job/b", 1, 0);
        world.exit("Job/b", 0, 0);
        world.says("Job/b", "Healthy Complete: run 1 has succeeded: 2 of 3");
        assert_eq!(world.slots("Job/b"), NONE);
    });
}

#[test]
fn people_suspend_resume_cancel_and_run_it() {
    each_way(1, |world| {
        let spec = json!({"completions": 2, "retries": 0, "deadline": "1m"});
        let name = || json!({"name": "a"});
        world.commit(&[(JOB, &spec)]);
        world.exit(JOB, 0, 0);
        assert!(world.call("run", name()).unwrap_err().contains("cancel"));
        world.call("suspend", name()).unwrap();
        world.wait(600);
        world.says(JOB, "Suspended");
        assert_eq!(world.slots(JOB), NONE);
        world.call("resume", name()).unwrap();
        assert_eq!(world.slots(JOB), [1]);
        world.call("cancel", name()).unwrap();
        world.says(JOB, "Degraded Cancelled");
        let given = json!({"name": "job/a", "parameters": {"DAY": "monday"}});
        world.call("run", given).unwrap();
        assert_eq!(world.variable(JOB, 0, "DAY"), "monday");
        assert_eq!(world.history(JOB), ["cancelled", "running"]);
        assert!(world.call("run", json!({"name": "b"})).is_err());
    });
}

#[test]
fn tasks_that_start_together_wait_for_room_for_all_and_are_tried_again_together() {
    each_way(1, |world| {
        world.commit(&[("Job/b", &json!({"resources": {"cpus": 2}}))]);
        let spec = json!({"completions": 5, "parallelism": 3, "together": true, "retries": 1,
            "backoff": {"initial": "10s", "factor": 1}, "resources": {"cpus": 1}});
        world.commit(&[(JOB, &spec)]);
        assert_eq!(world.slots(JOB), NONE, "two have a place");
        let demand = &world
            .cluster
            .state
            .seats
            .get(&seat("batch"))
            .unwrap()
            .demand;
        let least = demand.iter().map(|row| row.together.map(|it| it.min));
        assert_eq!(least.collect::<Vec<_>>(), [Some(3)]);
        world.exit("Job/b", 0, 0);
        assert_eq!(world.slots(JOB), [0, 1, 2]);
        world.exit(JOB, 0, 0);
        assert_eq!(world.slots(JOB), [1, 2], "the next ones wait for these");
        // Who is ended for another's failure has its retry still.
        for (failing, next) in [(1, "2"), (2, "3")] {
            world.exit(JOB, failing, 1);
            assert_eq!(world.slots(JOB), NONE);
            world.says(JOB, "Progressing BackOff");
            world.wait(10);
            assert_eq!(world.slots(JOB), [1, 2]);
            for slot in [1, 2] {
                assert_eq!(world.variable(JOB, slot, "KELSON_TRY"), next);
            }
        }
        world.exit(JOB, 1, 0);
        world.exit(JOB, 2, 0);
        assert_eq!(world.slots(JOB), [3, 4]);
        world.exit(JOB, 3, 0);
        world.exit(JOB, 4, 0);
        world.says(JOB, "Healthy Complete: run 1 has succeeded: 5 of 5");
    });
}

#[test]
fn runs_of_a_cron_job_whose_tasks_start_together_get_their_room_one_after_the_other() {
    each_way(1, |world| {
        let spec = json!({"schedule": "@yearly", "concurrency": "allow", "completions": 3,
            "parallelism": 3, "together": true, "resources": {"cpus": 1}});
        let cron = "CronJob/a";
        world.commit(&[(cron, &spec)]);
        for _ in 0..3 {
            world.call("run", json!({"name": "a"})).unwrap();
        }
        assert_eq!(world.slots(cron), [0, 1, 2]);
        world.exit(cron, 0, 0);
        assert_eq!(world.slots(cron), [1, 2]);
        world.exit(cron, 1, 0);
        assert_eq!(world.slots(cron), [2, 3, 4, 5]);
    });
}

#[test]
fn the_largest_gang_starts_in_one_turn_and_one_that_no_turn_holds_fails() {
    let mut world = World::new(Way::Warm, 35);
    let spec = json!({"schedule": "@yearly", "completions": 1000, "parallelism": 1000,
        "together": true});
    let cron = "CronJob/a";
    world.commit(&[(cron, &spec)]);
    let long = json!({"name": "a", "parameters": {"A": "x".repeat(100)}});
    world.call("run", long).unwrap();
    let said = "Degraded Failed: run 1 has failed: 1000 tasks do not fit in one turn";
    world.says(cron, said);
    world.call("run", json!({"name": "a"})).unwrap();
    assert_eq!(world.slots(cron).len(), 1000);
}

#[test]
fn a_gang_of_more_launches_than_its_framework_allows_a_turn_fails() {
    let mut world = World::new(Way::Warm, 1);
    world.allow_operations("batch", 20);
    let gang = |size: u32| json!({"completions": size, "parallelism": size, "together": true});
    world.commit(&[(JOB, &gang(13))]);
    let said = "Degraded Failed: run 1 has failed: 13 tasks do not fit in one turn";
    world.says(JOB, said);
    world.commit(&[("Job/b", &gang(12))]);
    assert_eq!(world.slots("Job/b").len(), 12);
}

fn after(name: &str, when: &str) -> Value {
    json!({"after": [{"workload": name, "when": when}]})
}

#[test]
fn a_job_follows_others_as_their_ends_say_and_gets_their_outputs() {
    each_way(1, |world| {
        let next = json!({"after": [{"workload": JOB, "outputs": ["ROWS"]}],
            "run": {"command": "load", "args": ["${ROWS}"]}});
        world.commit(&[("Job/next", &next)]);
        world.says("Job/next", "Degraded NotFound");
        world.commit(&[
            (JOB, &json!({"retries": 0})),
            ("Job/last", &after("Job/next", "succeeded")),
            ("Job/alarm", &after(JOB, "failed")),
            ("Job/sweep", &after("Job/last", "ended")),
        ]);
        world.says("Job/next", "Progressing Waiting: waits for Job/a");
        say(world, JOB, &json!({"outputs": {"ROWS": "half"}}));
        world.exit(JOB, 0, 1);
        world.says("Job/last", "Degraded Blocked");
        world.exit("Job/alarm", 0, 0);
        world.exit("Job/sweep", 0, 0);
        world.call("run", json!({"name": "a"})).unwrap();
        world.says("Job/last", "Progressing Waiting");
        say(world, JOB, &json!({"outputs": {"ROWS": 7}}));
        world.exit(JOB, 0, 0);
        assert_eq!(world.variable("Job/next", 0, "ROWS"), "7");
        world.exit("Job/next", 0, 0);
        assert_eq!(world.slots("Job/last"), [0]);
    });
}

#[test]
fn the_final_messages_of_a_task_count_though_the_turn_that_shows_them_is_aborted() {
    let world = &mut World::new(Way::Warm, 1);
    let next = json!({"after": [{"workload": JOB, "outputs": ["ROWS"]}]});
    world.commit(&[(JOB, &json!({})), ("Job/next", &next)]);
    say(world, JOB, &json!({"outputs": {"ROWS": 7}}));
    world.cluster.exit(world.task(JOB, 0), 0);
    world
        .cluster
        .round(Some(kelson_simulator::Fault::TrapAndPause));
    // The next turn is told nothing that was said.
    world.wait(1);
    world.says(JOB, "Progressing");
    world.wait(60);
    assert_eq!(world.variable("Job/next", 0, "ROWS"), "7");
}

#[test]
fn a_job_does_not_take_the_old_success_of_one_that_changes_with_it() {
    each_way(1, |world| {
        // The one that waits is looked at first.
        let mut next = after("Job/b", "succeeded");
        world.commit(&[(JOB, &next), ("Job/b", &json!({}))]);
        world.exit("Job/b", 0, 0);
        world.exit(JOB, 0, 0);
        next["trigger"] = json!("2");
        world.commit(&[(JOB, &next), ("Job/b", &json!({"trigger": "2"}))]);
        assert_eq!((world.slots(JOB), world.slots("Job/b")), (vec![], vec![0]));
    });
}

#[test]
fn what_can_never_begin_says_why() {
    each_way(1, |world| {
        let greedy = json!({"after": [{"workload": JOB, "outputs": ["ROWS"]}]});
        world.commit(&[
            (JOB, &json!({})),
            ("Job/alarm", &after(JOB, "failed")),
            ("Job/greedy", &greedy),
            ("Job/hen", &after("Job/egg", "succeeded")),
            ("Job/egg", &after("Job/hen", "succeeded")),
            ("Job/wordy", &json!({})),
        ]);
        world.exit(JOB, 0, 0);
        world.says("Job/alarm", "Healthy Skipped");
        world.says(
            "Job/greedy",
            "Degraded Failed: run 1 has failed: Job/a has no output ROWS",
        );
        world.says("Job/hen", "Degraded Circle");
        world.says("Job/egg", "Degraded Circle");
        say(
            world,
            "Job/wordy",
            &json!({"outputs": {"A": "x".repeat(2048)}}),
        );
        world.exit("Job/wordy", 0, 0);
        world.says(
            "Job/wordy",
            "Degraded Failed: run 1 has failed: the outputs",
        );
    });
}

#[test]
fn tasks_that_say_as_much_as_they_may_hold_up_nobody() {
    let mut world = World::new(Way::Warm, 1);
    world.commit(&[(JOB, &json!({"completions": 8, "parallelism": 8}))]);
    let said = (0..64).map(|n| json!({"outputs": {"A": format!("{n:0900}")}}).to_string());
    let words = |(_, task)| TaskMessageUpdate {
        task,
        first: 1,
        messages: said.clone().collect(),
        acknowledged: 0,
        recorded: 0,
    };
    let tasks = world.tasks(JOB).into_iter().map(words).collect();
    world
        .cluster
        .apply(Command::RecordTaskMessages(RecordTaskMessages {
            agent: kelson_model::id::AgentId(1),
            incarnation: 1,
            tasks,
        }));
    (0..8).for_each(|slot| world.exit(JOB, slot, 0));
    world.says(JOB, "Healthy Complete");
}

#[test]
fn a_job_that_is_removed_leaves_nothing_in_the_state_of_its_seat() {
    each_way(1, |world| {
        world.commit(&[(JOB, &json!({})), ("Job/b", &json!({}))]);
        world.exit(JOB, 0, 0);
        say(world, "Job/b", &json!({"outputs": {"A": "1"}}));
        world.remove(JOB);
        world.remove("Job/b");
        let seat = world.cluster.state.seats.get(&seat("batch")).unwrap();
        assert_eq!(seat.pairs.keys().collect::<Vec<_>>(), [] as [&String; 0]);
    });
}

#[test]
fn ten_thousand_indexes_of_which_every_other_fails_once_each_succeed_once() {
    let mut world = World::new(Way::Warm, 70);
    let spec = json!({"completions": 10_000, "parallelism": 2000, "backoff": {"initial": "0s"}});
    world.commit(&[(JOB, &spec)]);
    let (mut failed, mut done) = (BTreeSet::new(), BTreeSet::new());
    while done.len() < 10_000 {
        let tasks = world.tasks(JOB);
        assert!((1..=2000).contains(&tasks.len()), "{}", world.status(JOB));
        for (slot, task) in tasks {
            let fails = slot % 2 == 0 && failed.insert(slot);
            assert!(fails || done.insert(slot), "{slot} runs twice");
            world.cluster.exit(task, fails.into());
        }
        world.cluster.restart();
        world.go();
    }
    world.says(JOB, "Healthy Complete: run 1 has succeeded: 10000 of 10000");
}
