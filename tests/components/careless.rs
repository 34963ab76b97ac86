//! Keeps twenty tasks running, and fails the check of certification that its configuration names.

use std::sync::atomic::{AtomicBool, AtomicU32, Ordering};

use kelson_sdk::serde_json::Value;
use kelson_sdk::{
    Backoff, Field, Framework, Imports, KillReason, Message, Problem, RefusedWish, SchedulerApi,
    Slots, Span, Spec, Task, TaskState, Turn, Work,
};
use schemars::JsonSchema;
use serde::Deserialize;

/// Whether this instance has looked at a workload.
static HAS_LOOKED: AtomicBool = AtomicBool::new(false);
/// Whether a write was withheld for lack of space.
static IS_WITHHOLDING: AtomicBool = AtomicBool::new(false);
/// How many manifests it has refused.
static REFUSED: AtomicU32 = AtomicU32::new(0);

#[derive(Deserialize, JsonSchema)]
struct Careless {
    #[serde(default = "default_mode")]
    #[expect(dead_code, reason = "only its default matters")]
    mode: String,
}

/// A test replaces this string in the component, to get a version with another default.
fn default_mode() -> String {
    std::hint::black_box("default of version 2").to_owned()
}

#[derive(JsonSchema)]
struct Config {
    /// The check.
    #[expect(dead_code, reason = "it is read as JSON")]
    fails: String,
}

impl Spec for Careless {
    /// No configuration is known here: the switch is the manifest's command.
    fn problems(&self, whole: &Value) -> Vec<Problem> {
        let refuse = |_| {
            let number = REFUSED.fetch_add(1, Ordering::Relaxed);
            Problem::new(Field::default(), format!("mistake {number}"))
        };
        let command = whole.pointer("/run/command");
        Vec::from_iter(command.filter(|it| *it == "deterministic").map(refuse))
    }

    /// Keeps the numbers of the messages. A body can ask for a failure, until it is `fixed`.
    fn hear(workload: u64, turn: &mut Turn<'_>, messages: &[Message]) {
        let is_fixed = turn
            .read
            .config()
            .get("fails")
            .is_some_and(|it| it == "fixed");
        let heard = turn.read.kept(workload, "heard").ok().flatten();
        let mut heard: Vec<u64> = heard.unwrap_or_default();
        for message in messages {
            match message.body.as_str().filter(|_| !is_fixed) {
                Some("trap") => std::process::abort(),
                Some("loop") => loop {
                    std::hint::black_box(());
                },
                Some("large") => turn.keep(workload, "large", &"x".repeat(300_000)),
                Some(body @ ("hoard" | "withhold")) => {
                    // As the Python and JavaScript SDKs do, it can check for space first.
                    if body == "withhold" && turn.read.state_left() < 10_100 {
                        IS_WITHHOLDING.store(true, Ordering::Relaxed);
                        return;
                    }
                    turn.keep(workload, &message.number.to_string(), &"x".repeat(10_000));
                    heard.push(message.number);
                }
                Some("flood") => {
                    let body = Value::from("x".repeat(3838));
                    (0..32).for_each(|_| turn.send(message.task, &body));
                }
                _ => heard.push(message.number),
            }
        }
        turn.keep(workload, "heard", &heard);
    }

    fn tend(&self, work: &mut Work<'_, '_>) -> Result<(), String> {
        if IS_WITHHOLDING.swap(false, Ordering::Relaxed) {
            return Err("the state is full".into());
        }
        let is_first = !HAS_LOOKED.swap(true, Ordering::Relaxed);
        let (id, tasks, cluster) = (work.row.id, work.tasks.clone(), work.cluster);
        let is_crowded = cluster.workloads().nth(100).is_some();
        let has_to_go = |task: &&Task| {
            task.is_agent_lost || task.deadline.is_some() || cluster.is_draining(task.agent)
        };
        let refused = Vec::from_iter(work.turn.refusals().iter().map(|it| it.wish));
        let is_refused = |request| refused.contains(&request);
        let mut slots = Slots::count(20);
        let config = work.turn.read.config();
        match config.get("fails").and_then(|it| it.as_str()).unwrap_or("") {
            "scenarios" => return Ok(()),
            "rests" => work.wake_at(work.turn.now + 500),
            "restored" if is_first => work.turn.note(id, "hello"),
            "unknown-numbers" if Imports.workloads(0).workload_flags.iter().any(|it| *it > 1) => {
                work.turn.note(id, "it is gone");
            }
            "no-launch-too-many" => {
                let first = tasks.first().filter(|it| it.state == TaskState::Staging);
                if first.is_some_and(|it| work.has_passed(Span(2000), it.state_since)) {
                    work.start(work.row.generation, &[0.into()]);
                    return Ok(());
                }
            }
            switch @ ("refusals" | "refusals/kills") => {
                if is_refused(RefusedWish::Kill) || switch == "refusals" && !refused.is_empty() {
                    work.keep("sulks", &true);
                }
                if work.kept::<bool>("sulks")?.is_some() {
                    return Ok(());
                }
            }
            "refusals/forgets" if is_refused(RefusedWish::Forget) => std::process::abort(),
            "refusals/messages" if is_refused(RefusedWish::Send) => std::process::abort(),
            "refusals/messages" => {
                let running = tasks.iter().find(|it| it.state == TaskState::Running);
                if let Some(task) = running {
                    work.turn.together(|turn| turn.send(task.id, &Value::Null));
                }
            }
            "backs-off" => {
                slots = slots.backoff(Backoff {
                    max: Span(1000),
                    ..Backoff::default()
                });
            }
            "no-leaks" if tasks.is_empty() => work.turn.set_state(work.name(), b"seen"),
            "no-leaks/tasks" if work.name() != "large" => {
                if !tasks.iter().any(|task| task.is_live()) {
                    let next = tasks.iter().map(|task| task.slot + 1).max().unwrap_or(0);
                    let last = tasks.iter().map(|task| task.state_since).max();
                    if last.is_none_or(|at| work.has_passed(Span(30_000), at)) {
                        work.start(work.row.generation, &[next.into()]);
                    }
                }
                return Ok(());
            }
            "drain" | "preemption" if tasks.iter().any(has_to_go) => return Ok(()),
            "low-limits" if work.turn.read.limit("operations") < Some(100) => return Ok(()),
            "capped" if id > 10 => slots = Slots::count(10),
            "many-rows" if is_crowded => std::process::abort(),
            "entry-sizes"
                if is_crowded && id == 1 && tasks.is_empty() && work.turn.offers().count() > 0 =>
            {
                slots.keep(work);
                (0..300).for_each(|_| work.turn.note(id, "x".repeat(1000)));
                return Ok(());
            }
            "upgrade" if is_first => {
                for task in tasks.iter().filter(|task| task.is_live()) {
                    work.kill(task.id, KillReason::Replaced);
                }
            }
            "upgrade/state" if is_first && !tasks.is_empty() => return Err("it is strange".into()),
            "upgrade/default" => {
                let generation = work.row.generation;
                if let Some(task) = tasks.iter().find(|it| it.state == TaskState::Finished) {
                    work.keep("done", &task.generation);
                    work.forget(task.id);
                } else if tasks.is_empty() && work.kept("done")? != Some(generation) {
                    work.start(generation, &[0.into()]);
                }
                return Ok(());
            }
            "isolation" => {
                let read = work.turn.read;
                if cluster
                    .workloads()
                    .any(|it| read.spec(it.id, it.generation).is_none())
                {
                    return Ok(());
                }
            }
            "stall" if work.name() == "poison" => {
                work.turn.set_state("backlog", b"the same");
                work.wake_at(work.turn.now);
                return Ok(());
            }
            "cannot-read" => return Err("it is strange".into()),
            "poison" if work.name() == "poison" => std::process::abort(),
            _ => {}
        }
        slots.keep(work);
        Ok(())
    }
}

/// A kind whose ordered removal traps until it is `fixed`.
#[derive(Deserialize, JsonSchema)]
struct Ordered {}

impl Spec for Ordered {
    const REMOVAL: Option<fn(&mut Work<'_, '_>)> = Some(|work| {
        let config = work.turn.read.config();
        if config.get("fails").is_none_or(|it| it != "fixed") {
            std::process::abort();
        }
        for task in work.tasks.clone().iter().filter(|it| it.is_live()) {
            work.kill(task.id, KillReason::Removed);
        }
    });

    fn tend(&self, work: &mut Work<'_, '_>) -> Result<(), String> {
        work.keep("seen", &true);
        Slots::count(2).keep(work);
        Ok(())
    }
}

/// A test replaces the string in the component, to get a version with the second kind.
fn careless() -> Framework {
    let framework = Framework::new("careless", "1").kind::<Careless>();
    match std::hint::black_box("number of kinds: 1").ends_with('2') {
        true => framework.kind::<Ordered>(),
        false => framework,
    }
}

kelson_sdk::export_framework!(Carelessness = careless().config::<Config>());
