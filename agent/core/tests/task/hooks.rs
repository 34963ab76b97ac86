//! Hooks, one-shot tasks, and the redaction of output.

use kelson_agent_core::HookKind::{PostStart, PreStop};
use kelson_agent_core::{
    AdoptedTask, BootTime, Effect, Input, Task, TaskCheckpoint, TaskSettings, redact,
};
use kelson_model::id::TaskId;
use kelson_model::quantity::Millis;
use kelson_model::restart::RestartPolicy;
use kelson_model::task::{CheckState, TaskState};
use kelson_model::time::WallTime;

use crate::{exited, noted, running, sent, settings};

fn hooked() -> TaskSettings {
    TaskSettings {
        has_post_start: true,
        has_pre_stop: true,
        ..settings()
    }
}

fn resumed_hook(checkpoint: Option<TaskCheckpoint>) -> Option<Effect> {
    let found = AdoptedTask {
        pid: 7,
        at: WallTime(1),
        started: BootTime(2),
        checkpoint,
    };
    let (_, effects) = Task::adopt_running(TaskId(1), hooked(), found, BootTime(200));
    effects
        .into_iter()
        .find(|it| matches!(it, Effect::RunHook(..)))
}

#[test]
fn post_start_gates_readiness_and_is_repeated_only_if_interrupted() {
    let mut task = running(hooked());
    assert!(!task.report().status.ready && resumed_hook(None).is_some());
    let failed = task.clone().apply(
        BootTime(3),
        Input::HookEnded(PostStart, Err("no".to_owned())),
    );
    let status = sent(&failed).unwrap();
    assert_eq!(
        (status.health, &*status.message),
        (CheckState::Unhealthy, "postStart: no")
    );
    let done = task.apply(BootTime(3), Input::HookEnded(PostStart, Ok(())));
    assert!(sent(&done).unwrap().ready && resumed_hook(noted(&done)).is_none());
}

#[test]
fn pre_stop_leaves_time_for_the_signal_and_does_not_delay_the_kill() {
    let (mut task, reason) = (running(hooked()), "replaced".to_owned());
    let stop = task.apply(BootTime(100), Input::Stop { reason });
    assert!(
        stop.contains(&Effect::RunHook(PreStop, Millis(500)))
            && !stop.contains(&Effect::Signal(15))
    );
    assert_eq!(
        resumed_hook(noted(&stop)),
        Some(Effect::RunHook(PreStop, Millis(400)))
    );
    assert!(
        task.clone()
            .apply(BootTime(1100), Input::Tick)
            .contains(&Effect::KillAll)
    );
    let ended = task.apply(
        BootTime(600),
        Input::HookEnded(PreStop, Err("hung".to_owned())),
    );
    assert!(ended.contains(&Effect::Signal(15)) && resumed_hook(noted(&ended)).is_none());
}

#[test]
fn an_eviction_skips_pre_stop() {
    let message = "low on memory".to_owned();
    assert!(
        running(hooked())
            .apply(BootTime(3), Input::Evict { message })
            .contains(&Effect::Signal(15))
    );
}

#[test]
fn a_one_shot_task_restarts_only_after_a_failure() {
    for (code, state) in [(0, TaskState::Finished), (1, TaskState::Starting)] {
        let policy = RestartPolicy {
            is_success_final: true,
            ..RestartPolicy::default()
        };
        let mut task = running(settings());
        task.apply(BootTime(3), Input::RestartPolicy(Some(policy)));
        task.apply(BootTime(4), exited(code));
        assert_eq!(task.state(), state);
    }
}

#[test]
fn output_loses_secrets_that_are_whole_cut_or_encoded() {
    let secrets = ["p@ss/word\n", "42x", "", "first-line\nsecond-row"];
    for (output, shown) in [
        ("denied: p@ss/word, 42x", "denied: ***, ***"),
        ("db://app:p%40ss%2Fword@db", "db://app:***@db"),
        ("Basic YXBwOnBAc3Mvd29yZA==", "Basic YXBwOnBA***=="),
        ("near 'second-r'", "near '***'"),
        ("connection refused", "connection refused"),
    ] {
        assert_eq!(
            redact(output.as_bytes(), secrets.iter().map(|it| it.as_bytes())),
            shown
        );
    }
}
