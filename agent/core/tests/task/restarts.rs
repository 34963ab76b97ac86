//! Restarts in place and evictions.

use kelson_agent_core::{BootTime, CheckKind, Effect, Input, Task, TaskSettings};
use kelson_model::id::TaskId;
use kelson_model::quantity::Millis;
use kelson_model::restart::{RestartPolicy, RestartStage};
use kelson_model::task::TaskState;

use crate::{checked, died, exited, running, sent, settings, started};

fn answer(answered: u32, is_declined: bool) -> Input {
    Input::RestartPolicy(Some(RestartPolicy {
        answered,
        is_declined,
        ..RestartPolicy::default()
    }))
}

fn restartable(settings: TaskSettings) -> Task {
    let mut task = running(settings);
    assert_eq!(
        task.apply(BootTime(2), answer(0, false)),
        [Effect::SaveRestarts]
    );
    task
}

/// Runs the pending restart, and returns its time.
fn restart(task: &mut Task) -> u64 {
    let due = task.next_wake().unwrap();
    assert!(task.apply(due, Input::Tick).contains(&Effect::Prepare));
    assert!(
        task.apply(due, Input::Prepared)
            .contains(&Effect::StartShim)
    );
    task.apply(due, started());
    assert_eq!(task.state(), TaskState::Running);
    due.0
}

#[test]
fn the_backoff_grows_until_a_steady_run_and_needs_no_answer() {
    let mut task = restartable(settings());
    let status = sent(&task.apply(BootTime(100), exited(0))).unwrap();
    assert_eq!(
        (status.ready, status.restarts.unwrap().stage),
        (false, RestartStage::Proposed)
    );
    assert_eq!(restart(&mut task), 3100);
    task.apply(BootTime(4000), exited(1));
    task.apply(BootTime(4001), answer(2, false));
    assert_eq!(restart(&mut task), 5150);
    task.apply(BootTime(70_000), exited(1));
    assert!(
        task.apply(BootTime(70_001), answer(3, false))
            .contains(&Effect::Prepare)
    );
}

#[test]
fn a_frozen_program_is_killed_and_counts_as_one_failure() {
    let mut task = restartable(checked());
    let failed = Input::Probed {
        which: CheckKind::Health,
        result: Err("timed out".to_owned()),
    };
    assert!(
        task.apply(BootTime(100), failed)
            .contains(&Effect::Signal(15))
    );
    assert!(
        task.apply(BootTime(1100), Input::Tick)
            .contains(&Effect::KillAll)
    );
    task.apply(BootTime(1101), exited(137));
    restart(&mut task);
    let restarts = task.report().status.restarts.unwrap();
    assert_eq!(
        (restarts.count, &*restarts.reason),
        (1, "unhealthy: timed out")
    );
}

#[test]
fn a_stop_a_revocation_or_a_declined_proposal_makes_the_exit_final() {
    let stop = Input::Stop {
        reason: "byHand".to_owned(),
    };
    for input in [
        stop,
        Input::AgentShutdown,
        Input::RestartPolicy(None),
        answer(1, true),
    ] {
        let mut task = restartable(settings());
        task.apply(BootTime(100), exited(3));
        let effects = task.apply(BootTime(101), input);
        assert_eq!(effects.first(), Some(&Effect::SaveRestarts));
        let status = sent(&effects).unwrap();
        assert_eq!(
            (status.exit.unwrap().code, status.restarts),
            (Some(3), None)
        );
        task.apply(BootTime(102), answer(1, false));
        assert_eq!(
            (task.state(), task.restart_state()),
            (TaskState::Failed, None)
        );
    }
}

#[test]
fn a_restarted_agent_resumes_the_backoff_without_counting_again() {
    let mut before = restartable(settings());
    before.apply(BootTime(100), exited(1));
    before.apply(BootTime(101), answer(1, false));
    let (mut task, _) = Task::adopt_exited(TaskId(1), settings(), exited(1), None, BootTime(500));
    task.adopt_restarts(before.restart_state().unwrap().clone(), BootTime(500));
    assert_eq!(restart(&mut task), 1100);
    assert_eq!(task.report().status.restarts.unwrap().count, 1);
}

#[test]
fn after_a_reboot_only_a_replica_restarts_without_an_answer() {
    for is_replica in [true, false] {
        let mut state = restartable(settings()).restart_state().unwrap().clone();
        state.policy.is_replica = is_replica;
        let mut task = Task::adopt_orphaned(TaskId(1), settings());
        task.adopt_restarts(state, BootTime(0));
        task.apply(BootTime(0), died());
        // A member that is behind repeats the old order.
        task.apply(BootTime(1), answer(0, false));
        assert_eq!(task.next_wake(), is_replica.then_some(BootTime(3000)));
        assert!(
            task.apply(BootTime(2), answer(1, false))
                .contains(&Effect::Prepare)
        );
    }
}

#[test]
fn an_evicted_task_has_no_grace_period_and_fails_with_the_message() {
    let mut task = restartable(TaskSettings {
        stop_grace: Millis(60_000),
        stop_drain: Millis(5000),
        ..settings()
    });
    let evict = Input::Evict {
        message: "the disk is full".to_owned(),
    };
    assert!(
        task.apply(BootTime(100), evict)
            .contains(&Effect::Signal(15))
    );
    assert_eq!(task.next_wake(), Some(BootTime(100)));
    let status = sent(&task.apply(BootTime(200), exited(0))).unwrap();
    assert_eq!(status.exit.unwrap().reason, "evicted: the disk is full");
    assert_eq!((task.state(), task.next_wake()), (TaskState::Failed, None));
}

#[test]
fn without_an_answer_a_follower_restarts_once_its_upstream_is_reachable() {
    let mut task = running(settings());
    let policy = RestartPolicy {
        upstream: "PRIMARY".to_owned(),
        ..RestartPolicy::default()
    };
    task.apply(BootTime(2), Input::RestartPolicy(Some(policy)));
    task.apply(BootTime(100), exited(1));
    for due in [3100, 6100].map(BootTime) {
        assert_eq!(task.next_wake(), Some(due));
        let effects = task.apply(due, Input::Tick);
        assert!(effects.contains(&Effect::CheckUpstream) && !effects.contains(&Effect::Prepare));
    }
    let effects = task.apply(BootTime(6200), Input::UpstreamReachable);
    assert!(effects.contains(&Effect::Prepare));
    task.apply(BootTime(6200), Input::Prepared);
    task.apply(BootTime(6200), started());

    let reason = "replaced".to_owned();
    task.apply(BootTime(7000), Input::Stop { reason });
    let last = sent(&task.apply(BootTime(7001), exited(0))).unwrap();
    assert_eq!(
        (last.state, last.restarts.unwrap().accepted()),
        (TaskState::Killed, 1)
    );
}
