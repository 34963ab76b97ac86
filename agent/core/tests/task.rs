//! Tests the task state machine through its public API.
#![expect(clippy::unwrap_used, reason = "tests")]

#[path = "task/hooks.rs"]
mod hooks;
#[path = "task/restarts.rs"]
mod restarts;

use kelson_agent_core::{
    AdoptedTask, BootTime, CheckKind, Effect, Input, ProbeCheckpoint, ProbeTiming, ProcessExit,
    StopCheckpoint, Task, TaskCheckpoint, TaskSettings,
};
use kelson_model::id::TaskId;
use kelson_model::quantity::Millis;
use kelson_model::task::{CheckState, ExitCause, TaskState, TaskStatus};
use kelson_model::time::WallTime;
use proptest::prelude::*;

fn settings() -> TaskSettings {
    TaskSettings {
        stop_signal: 15,
        stop_grace: Millis(1000),
        ..TaskSettings::default()
    }
}

fn checked() -> TaskSettings {
    TaskSettings {
        health: Some(ProbeTiming {
            interval: Millis(1000),
            timeout: Millis(100),
            grace: Millis(0),
            failures: 1,
        }),
        ..settings()
    }
}

fn started() -> Input {
    Input::Started {
        pid: 7,
        at: WallTime(1),
    }
}

fn exited(code: i32) -> Input {
    Input::Exited(ProcessExit {
        code: Some(code),
        ..ProcessExit::default()
    })
}

fn running(settings: TaskSettings) -> Task {
    let (mut task, effects) = Task::new(TaskId(1), settings);
    assert_eq!(effects.first(), Some(&Effect::Prepare));
    assert_eq!(
        task.apply(BootTime(1), Input::Prepared),
        [Effect::StartShim]
    );
    assert!(task.apply(BootTime(1), Input::ShimSpawned).is_empty());
    task.apply(BootTime(2), started());
    assert_eq!(task.state(), TaskState::Running);
    task
}

fn sent(effects: &[Effect]) -> Option<TaskStatus> {
    effects.iter().find_map(|effect| match effect {
        Effect::EmitStatus(report) => Some(report.status.clone()),
        _ => None,
    })
}

fn noted(effects: &[Effect]) -> Option<TaskCheckpoint> {
    effects.iter().find_map(|effect| match effect {
        Effect::Checkpoint(note) => Some(note.clone()),
        _ => None,
    })
}

fn died() -> Input {
    Input::SupervisorDied {
        reason: "supervisor died".to_owned(),
        cause: ExitCause::ShimDied,
    }
}

fn stop() -> Input {
    Input::Stop {
        reason: "byHand".to_owned(),
    }
}

#[test]
fn a_task_that_is_preempted_has_a_minute_at_the_most() {
    for (reason, grace) in [("preempted", 60_000), ("drained", 3_600_000)] {
        let mut task = running(TaskSettings {
            stop_grace: Millis(3_600_000),
            ..settings()
        });
        let reason = reason.to_owned();
        task.apply(BootTime(10), Input::Stop { reason });
        assert_eq!(task.next_wake(), Some(BootTime(10 + grace)));
    }
}

#[test]
fn a_stop_signals_once_then_kills_after_the_grace_and_again_until_it_is_gone() {
    let mut task = running(settings());
    let effects = task.apply(BootTime(10), stop());
    let stopping = StopCheckpoint {
        reason: "byHand".to_owned(),
        kill_at: BootTime(1010),
        drain_until: None,
        cause: None,
    };
    assert_eq!(
        effects.iter().take(2).collect::<Vec<_>>(),
        [
            &Effect::Checkpoint(TaskCheckpoint {
                stop: Some(stopping),
                ..TaskCheckpoint::default()
            }),
            &Effect::Signal(15)
        ],
        "what is noted first is not done twice"
    );
    assert_eq!(sent(&effects).unwrap().state, TaskState::Stopping);
    assert!(
        task.apply(BootTime(20), stop()).is_empty(),
        "a second stop is no second signal"
    );
    assert_eq!(task.next_wake(), Some(BootTime(1010)));
    assert!(task.apply(BootTime(1009), Input::Tick).is_empty());
    assert_eq!(task.apply(BootTime(1010), Input::Tick), [Effect::KillAll]);
    assert_eq!(task.apply(BootTime(3010), Input::Tick), [Effect::KillAll]);
    let status = sent(&task.apply(BootTime(3020), exited(0))).unwrap();
    assert_eq!(
        status.state,
        TaskState::Killed,
        "exit status 0 after a stop is no finish"
    );
}

#[test]
fn the_exit_message_spells_out_the_stop_reason() {
    for (reason, text) in [
        ("scaledDown", "(scaled down)"),
        ("byHand", "(manual stop)"),
        ("replaced", "(replaced)"),
    ] {
        let mut task = running(settings());
        let reason = reason.to_owned();
        task.apply(BootTime(10), Input::Stop { reason });
        let status = sent(&task.apply(BootTime(20), exited(0))).unwrap();
        let message = status.exit.unwrap().reason;
        assert!(message.ends_with(text), "{message}");
    }
}

#[test]
fn a_stop_before_the_start_starts_nothing() {
    let (mut task, _) = Task::new(TaskId(1), settings());
    assert!(task.apply(BootTime(1), stop()).is_empty());
    let effects = task.apply(BootTime(2), Input::Prepared);
    assert!(!effects.contains(&Effect::StartShim));
    assert_eq!(sent(&effects).unwrap().state, TaskState::Killed);
}

#[test]
fn a_stop_while_it_starts_is_carried_out_when_it_has_started() {
    let (mut task, _) = Task::new(TaskId(1), settings());
    task.apply(BootTime(1), Input::Prepared);
    task.apply(BootTime(2), stop());
    assert!(
        task.apply(BootTime(3), started())
            .contains(&Effect::Signal(15))
    );
    assert_eq!(task.state(), TaskState::Stopping);
}

#[test]
fn the_exit_reason_distinguishes_causes() {
    let end = |ending: ProcessExit| {
        let status = sent(&running(settings()).apply(BootTime(5), Input::Exited(ending))).unwrap();
        (status.state, status.exit.unwrap().reason)
    };
    let killed = ProcessExit {
        signal: Some(9),
        ..ProcessExit::default()
    };
    assert_eq!(
        end(killed.clone()),
        (TaskState::Failed, "killed by SIGKILL".to_owned())
    );
    let oom = ProcessExit {
        oom: true,
        ..killed.clone()
    };
    assert_eq!(
        end(oom),
        (
            TaskState::Failed,
            "killed by SIGKILL: out of memory".to_owned()
        )
    );
    // A predecessor of this agent had asked for it.
    let asked = ProcessExit {
        by_agent: true,
        ..killed
    };
    assert_eq!(end(asked).0, TaskState::Killed);
    let not_started = ProcessExit {
        not_started: Some("no such program".to_owned()),
        ..ProcessExit::default()
    };
    assert_eq!(
        end(not_started),
        (
            TaskState::Failed,
            "could not be started: no such program".to_owned()
        )
    );
}

#[test]
fn a_dead_supervisor_means_lost_and_why() {
    let mut task = running(settings());
    let status = sent(&task.apply(BootTime(5), died())).unwrap();
    assert_eq!(status.state, TaskState::Lost);
    assert_eq!(status.exit.unwrap().cause, Some(ExitCause::ShimDied));
}

#[test]
fn a_task_stopped_with_its_agent_reports_that_also_to_the_next_agent() {
    let cause_of = |effects: &[Effect]| {
        let status = sent(effects).unwrap();
        (status.state, status.exit.unwrap().cause)
    };
    let ended = (TaskState::Killed, Some(ExitCause::AgentEnds));
    let mut task = running(settings());
    let stop_note = noted(&task.apply(BootTime(10), Input::AgentShutdown))
        .unwrap()
        .stop;
    assert_eq!(stop_note.as_ref().unwrap().cause, ended.1);
    assert_eq!(cause_of(&task.apply(BootTime(20), exited(0))), ended);
    // It ended once the agent was gone.
    let (_, effects) =
        Task::adopt_exited(TaskId(1), settings(), exited(0), stop_note, BootTime(30));
    assert_eq!(cause_of(&effects), ended);
    // It was not started yet.
    let (mut task, _) = Task::new(TaskId(1), settings());
    assert!(task.apply(BootTime(1), Input::AgentShutdown).is_empty());
    assert_eq!(cause_of(&task.apply(BootTime(2), Input::Prepared)), ended);
    // What the kernel had asked for before is no doing of the agent.
    let mut task = running(settings());
    task.apply(BootTime(10), stop());
    assert!(task.apply(BootTime(11), Input::AgentShutdown).is_empty());
    let effects = task.apply(BootTime(20), exited(0));
    assert_eq!(cause_of(&effects), (TaskState::Killed, None));
}

#[test]
fn a_fenced_task_is_reported_as_fenced_unless_it_was_already_stopping() {
    let fenced = ProcessExit {
        signal: Some(15),
        by_agent: true,
        is_fenced: true,
        ..ProcessExit::default()
    };
    let end = |mut task: Task| {
        let status = sent(&task.apply(BootTime(20), Input::Exited(fenced.clone()))).unwrap();
        assert_eq!(status.state, TaskState::Killed);
        let exit = status.exit.unwrap();
        (exit.cause, exit.reason.contains("fenced"))
    };
    assert_eq!(end(running(settings())), (Some(ExitCause::Fenced), true));
    let mut stopped = running(settings());
    stopped.apply(BootTime(10), stop());
    assert_eq!(end(stopped), (None, false));
}

#[test]
fn a_task_fenced_before_its_start_has_not_failed() {
    let (mut task, _) = Task::new(TaskId(1), settings());
    task.apply(BootTime(1), Input::Prepared);
    task.apply(BootTime(1), Input::ShimSpawned);
    let refused = Input::Exited(ProcessExit {
        not_started: Some("its agent has no lease".to_owned()),
        is_fenced: true,
        ..ProcessExit::default()
    });
    let status = sent(&task.apply(BootTime(2), refused)).unwrap();
    let exit = status.exit.unwrap();
    assert_eq!(
        (status.state, exit.cause, exit.has_run()),
        (TaskState::Killed, Some(ExitCause::Fenced), Some(false))
    );
    assert!(exit.reason.contains("fenced"), "{}", exit.reason);
}

#[test]
fn a_task_that_outlives_a_stopping_agent_continues_under_the_next_one() {
    let mut task = running(settings());
    let note = noted(&task.apply(BootTime(10), Input::AgentShutdown));
    let (mut next, effects) = adopt(settings(), note.clone(), 1_000_000);
    assert_eq!(sent(&effects).unwrap().state, TaskState::Running);
    let later = next.apply(BootTime(2_000_000), Input::Tick);
    assert!(!later.contains(&Effect::KillAll));
    // Long after it was asked it ends by itself.
    let ending = ProcessExit {
        code: Some(3),
        by_agent: true,
        ..ProcessExit::default()
    };
    let ended = sent(&next.apply(BootTime(2_000_001), Input::Exited(ending))).unwrap();
    assert_eq!(ended.state, TaskState::Failed);
    let exit = ended.exit.unwrap();
    assert_eq!((exit.cause, exit.by_agent), (None, false));
    // What it was asked still explains an end soon after, unless the kernel asks as well.
    let (mut next, _) = adopt(settings(), note.clone(), 20);
    let ended = sent(&next.apply(BootTime(21), exited(0))).unwrap();
    assert_eq!(ended.exit.unwrap().cause, Some(ExitCause::AgentEnds));
    let (mut next, _) = adopt(settings(), note, 1_000_000);
    next.apply(BootTime(2_000_001), stop());
    let ended = sent(&next.apply(BootTime(2_000_002), exited(0))).unwrap();
    assert_eq!(ended.exit.unwrap().cause, None);
}

#[test]
fn an_unsupervised_task_is_not_reported_until_its_processes_are_gone() {
    let mut task = Task::adopt_orphaned(TaskId(1), settings());
    assert!(task.apply(BootTime(1), stop()).is_empty());
    assert!(task.apply(BootTime(2), Input::Forget).is_empty());
    let effects = task.apply(BootTime(3), died());
    assert_eq!(sent(&effects).unwrap().state, TaskState::Lost);
    assert_eq!(effects.last(), Some(&Effect::Cleanup));
}

#[test]
fn a_port_that_another_program_uses_is_the_cause_of_a_failure() {
    let (mut task, _) = Task::new(TaskId(1), settings());
    task.apply(BootTime(1), Input::Prepared);
    task.apply(BootTime(1), Input::ShimSpawned);
    let taken = Input::Exited(ProcessExit {
        not_started: Some("another program listens at port 20000".to_owned()),
        taken_ports: vec![20_000],
        ..ProcessExit::default()
    });
    let status = sent(&task.apply(BootTime(1), taken)).unwrap();
    let exit = status.exit.unwrap();
    assert_eq!(
        (status.state, exit.cause, exit.taken_ports),
        (TaskState::Failed, Some(ExitCause::PortsTaken), vec![20_000])
    );
}

#[test]
fn a_node_that_cannot_prepare_a_task_is_the_cause_of_a_failure() {
    let (mut task, _) = Task::new(TaskId(1), settings());
    let full = Input::PrepareFailed {
        reason: "spec.json: No space left on device".to_owned(),
        cause: Some(ExitCause::MachineUnfit),
    };
    let status = sent(&task.apply(BootTime(1), full)).unwrap();
    assert_eq!(
        (status.state, status.exit.unwrap().cause),
        (TaskState::Failed, Some(ExitCause::MachineUnfit))
    );
}

#[test]
fn an_unhealthy_task_is_reported_and_not_killed() {
    let mut task = running(checked());
    let probe = |result| Input::Probed {
        which: CheckKind::Health,
        result,
    };
    let effects = task.apply(BootTime(5), probe(Err("refused".to_owned())));
    let status = sent(&effects).unwrap();
    assert_eq!(
        (status.state, status.health),
        (TaskState::Running, CheckState::Unhealthy)
    );
    assert!(!effects.contains(&Effect::KillAll));
    let effects = task.apply(BootTime(150), probe(Ok(())));
    let note = noted(&effects).unwrap().health.unwrap();
    assert_eq!(
        (note.succeeded, note.state, note.since),
        (true, CheckState::Healthy, Some(BootTime(150)))
    );
    let status = sent(&effects).unwrap();
    assert!(status.ready);
    assert!(
        task.apply(BootTime(1150), probe(Ok(()))).is_empty(),
        "no news"
    );
}

#[test]
fn a_message_of_the_agent_is_reported_while_the_checks_have_none() {
    let mut task = running(checked());
    let mut sent = |input| sent(&task.apply(BootTime(3), input)).map(|status| status.message);
    let remark = |text: &str| Input::StatusMessage(text.to_owned());
    assert_eq!(sent(remark("full")).as_deref(), Some("full"));
    assert_eq!(sent(remark("full")), None, "once");
    let failing = sent(probed(Err("bad".to_owned()))).unwrap();
    assert!(failing.contains("bad"), "{failing}");
    assert_eq!(sent(probed(Ok(()))).as_deref(), Some("full"));
    assert_eq!(sent(remark("")).as_deref(), Some(""));
}

#[test]
fn a_volume_measurement_does_not_clear_the_failure_of_a_role_check() {
    let mut task = running(checked());
    task.apply(BootTime(3), Input::RoleFailure("no role".to_owned()));
    task.apply(BootTime(4), Input::StatusMessage(String::new()));
    assert_eq!(task.report().status.message, "no role");
}

fn adopt(settings: TaskSettings, note: Option<TaskCheckpoint>, now: u64) -> (Task, Vec<Effect>) {
    let found = AdoptedTask {
        pid: 7,
        at: WallTime(1),
        started: BootTime(100),
        checkpoint: note,
    };
    Task::adopt_running(TaskId(1), settings, found, BootTime(now))
}

fn probed(result: Result<(), String>) -> Input {
    Input::Probed {
        which: CheckKind::Health,
        result,
    }
}

#[test]
fn an_adopted_healthy_task_stays_healthy_after_one_failed_probe() {
    let mut settings = checked();
    settings.health.as_mut().unwrap().failures = 2;
    let healthy = TaskCheckpoint {
        health: Some(ProbeCheckpoint {
            succeeded: true,
            state: CheckState::Healthy,
            since: Some(BootTime(300)),
        }),
        ..TaskCheckpoint::default()
    };
    let (mut task, effects) = adopt(settings, Some(healthy), 900_000);
    let status = sent(&effects).unwrap();
    assert_eq!(
        (status.state, status.health, status.ready, status.pid),
        (TaskState::Running, CheckState::Healthy, true, Some(7))
    );
    assert_eq!(task.report().healthy_since, Some(BootTime(300)));
    let effects = task.apply(BootTime(900_100), probed(Err("busy".to_owned())));
    assert!(effects.is_empty(), "{effects:?}");
    let again = task.next_wake().unwrap();
    assert!(again >= BootTime(901_000), "at its usual pace: {again:?}");
}

#[test]
fn an_adopted_task_without_a_record_is_reported_once_its_health_is_known() {
    let mut settings = checked();
    settings.health.as_mut().unwrap().grace = Millis(500);
    let (mut task, effects) = adopt(settings.clone(), None, 500);
    assert!(effects.is_empty());
    assert!(task.next_wake().unwrap() <= BootTime(1500));
    let status = sent(&task.apply(BootTime(505), probed(Ok(())))).unwrap();
    assert_eq!(
        (status.state, status.health, status.pid),
        (TaskState::Running, CheckState::Healthy, Some(7))
    );
    // The grace counts from the start of the program, not of the agent.
    let (mut old, _) = adopt(settings.clone(), None, 600);
    let status = sent(&old.apply(BootTime(605), probed(Err("refused".to_owned())))).unwrap();
    assert_eq!(status.health, CheckState::Unhealthy, "its grace was over");
    let (mut ended, _) = adopt(settings, None, 600);
    assert_eq!(
        sent(&ended.apply(BootTime(605), exited(0))).unwrap().state,
        TaskState::Finished
    );
}

#[test]
fn a_stop_continues_under_the_next_agent_without_a_second_signal_or_grace_period() {
    let mut first = running(settings());
    let note = noted(&first.apply(BootTime(150), stop())).unwrap();
    let (mut next, effects) = adopt(settings(), Some(note), 600);
    assert_eq!(sent(&effects).unwrap().state, TaskState::Stopping);
    assert!(next.apply(BootTime(700), stop()).is_empty());
    assert_eq!(next.next_wake(), Some(BootTime(1150)));
    assert_eq!(next.apply(BootTime(1150), Input::Tick), [Effect::KillAll]);
    let status = sent(&next.apply(BootTime(1160), exited(0))).unwrap();
    assert_eq!(status.state, TaskState::Killed);
}

#[test]
fn a_task_that_is_queued_to_start_does_not_time_out() {
    let (mut task, _) = Task::new(TaskId(1), settings());
    task.apply(BootTime(0), Input::Prepared);
    assert_eq!(task.next_wake(), None);
    assert!(task.apply(BootTime(900_000), Input::Tick).is_empty());
    task.apply(BootTime(900_000), Input::ShimSpawned);
    assert_eq!(task.next_wake(), Some(BootTime(960_000)));
    let status = sent(&task.apply(BootTime(959_999), started())).unwrap();
    assert_eq!(status.state, TaskState::Running);
}

#[test]
fn a_forgotten_task_is_cleaned_up_once_and_only_when_it_has_ended() {
    let mut task = running(settings());
    assert!(
        task.apply(BootTime(5), Input::Forget)
            .contains(&Effect::KillAll)
    );
    let effects = task.apply(BootTime(6), exited(1));
    assert_eq!(effects.last(), Some(&Effect::Cleanup));
    assert!(
        !task
            .apply(BootTime(7), Input::Tick)
            .contains(&Effect::Cleanup)
    );
}

#[test]
fn a_forgotten_task_is_killed_again_until_it_is_gone_without_a_grace() {
    let mut task = running(settings());
    let effects = task.apply(BootTime(5), Input::Forget);
    let stopping = StopCheckpoint {
        reason: "forgotten".to_owned(),
        kill_at: BootTime(2005),
        drain_until: None,
        cause: None,
    };
    assert_eq!(
        effects.iter().take(2).collect::<Vec<_>>(),
        [
            &Effect::Checkpoint(TaskCheckpoint {
                stop: Some(stopping),
                ..TaskCheckpoint::default()
            }),
            &Effect::KillAll
        ],
        "the next agent goes on with it"
    );
    assert_eq!(task.state(), TaskState::Stopping);
    assert_eq!(task.next_wake(), Some(BootTime(2005)));
    assert!(task.apply(BootTime(2004), Input::Tick).is_empty());
    assert_eq!(task.apply(BootTime(2005), Input::Tick), [Effect::KillAll]);
    assert_eq!(task.apply(BootTime(4005), Input::Tick), [Effect::KillAll]);
    let effects = task.apply(BootTime(4010), exited(0));
    assert_eq!(sent(&effects).unwrap().state, TaskState::Killed);
    assert_eq!(effects.last(), Some(&Effect::Cleanup));

    let mut patient = running(TaskSettings {
        stop_grace: Millis(60_000),
        ..settings()
    });
    patient.apply(BootTime(10), stop());
    assert_eq!(
        patient.apply(BootTime(20), Input::Forget),
        [Effect::KillAll]
    );
    assert_eq!(patient.next_wake(), Some(BootTime(2020)));
}

#[test]
fn an_unresponsive_shim_is_abandoned() {
    let (mut task, _) = Task::new(TaskId(1), settings());
    task.apply(BootTime(0), Input::Prepared);
    task.apply(BootTime(0), Input::ShimSpawned);
    let deadline = task.next_wake().unwrap();
    assert_eq!(task.apply(deadline, Input::Tick), [Effect::KillAll]);
    let killed = ProcessExit {
        signal: Some(9),
        by_agent: true,
        ..ProcessExit::default()
    };
    let status = sent(&task.apply(deadline.after(Millis(1)), Input::Exited(killed))).unwrap();
    assert_eq!(status.state, TaskState::Failed);
}

fn draining() -> TaskSettings {
    TaskSettings {
        stop_drain: Millis(9000),
        ..settings()
    }
}

#[test]
fn a_drain_precedes_the_signal_and_survives_an_agent_restart() {
    for (at, end) in [(600, Input::Drained), (9010, Input::Tick)] {
        let effects = running(draining()).apply(BootTime(10), stop());
        assert!(effects.contains(&Effect::Drain) && !effects.contains(&Effect::Signal(15)));
        assert!(!sent(&effects).unwrap().ready);
        let found = AdoptedTask {
            pid: 7,
            at: WallTime(1),
            started: BootTime(2),
            checkpoint: noted(&effects),
        };
        let (mut task, effects) = Task::adopt_running(TaskId(1), draining(), found, BootTime(20));
        assert!(effects.contains(&Effect::Drain));
        assert_eq!(task.next_wake(), Some(BootTime(9010)));
        assert!(task.apply(BootTime(30), stop()).is_empty());
        let effects = task.apply(BootTime(at), end);
        assert!(effects.contains(&Effect::Signal(15)));
        let note = noted(&effects).unwrap().stop.unwrap();
        assert_eq!(
            (note.drain_until, note.kill_at),
            (None, BootTime(at + 1000))
        );
        assert!(task.apply(BootTime(at), Input::Drained).is_empty());
    }
}

#[test]
fn only_the_voluntary_stop_of_a_ready_task_drains() {
    let wait = |settings, input| {
        let effects = running(settings).apply(BootTime(10), input);
        noted(&effects)
            .unwrap()
            .stop
            .unwrap()
            .drain_until
            .map(|it| it.0 - 10)
    };
    let because = |reason: &str| Input::Stop {
        reason: reason.to_owned(),
    };
    for reason in ["replaced", "scaledDown", "removed", "drained"] {
        assert_eq!(wait(draining(), because(reason)), Some(9000));
    }
    assert_eq!(wait(draining(), Input::AgentShutdown), Some(9000));
    assert_eq!(wait(draining(), because("preempted")), Some(5000));
    assert_eq!(wait(draining(), because("unhealthy")), None);
    assert_eq!(wait(draining(), Input::Forget), None);
    let unready = TaskSettings {
        health: checked().health,
        ..draining()
    };
    assert_eq!(wait(unready, stop()), None);
}

fn input() -> impl Strategy<Value = Input> {
    prop_oneof![
        Just(Input::Prepared),
        Just(Input::PrepareFailed {
            reason: "no".to_owned(),
            cause: None,
        }),
        Just(Input::ShimSpawned),
        Just(started()),
        (0i32..3).prop_map(exited),
        Just(died()),
        any::<bool>().prop_map(|agent_ends| {
            if agent_ends {
                Input::AgentShutdown
            } else {
                stop()
            }
        }),
        Just(Input::Forget),
        Just(Input::Drained),
        any::<bool>().prop_map(|good| Input::Probed {
            which: CheckKind::Health,
            result: if good { Ok(()) } else { Err("bad".to_owned()) },
        }),
        Just(Input::Tick),
    ]
}

proptest! {
    #[test]
    fn a_terminal_state_is_final_and_reported_once_and_nothing_starts_twice(steps in prop::collection::vec((0u64..900, input()), 0..60)) {
        let (mut task, mut all) = Task::new(TaskId(1), TaskSettings { stop_drain: Millis(700), ..checked() });
        let mut now = 0;
        let mut end = None;
        for (later, input) in steps {
            now += later;
            let effects = task.apply(BootTime(now), input);
            if let Some(end) = end {
                prop_assert_eq!(task.state(), end);
                prop_assert!(!effects.contains(&Effect::StartShim));
                prop_assert!(sent(&effects).is_none());
            } else if task.state().is_terminal() {
                end = Some(task.state());
                prop_assert!(sent(&effects).unwrap().exit.is_some());
            }
            all.extend(effects);
        }
        prop_assert!(all.iter().filter(|effect| **effect == Effect::StartShim).count() <= 1);
        prop_assert!(all.iter().filter(|effect| matches!(effect, Effect::Signal(_))).count() <= 1);
        prop_assert!(all.iter().filter(|effect| **effect == Effect::Cleanup).count() <= 1);
    }
}
