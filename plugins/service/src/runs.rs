//! Runs a Service's actions as one-off commands for users.
//!
//! *Guarantees*: a run has at most one task, whatever happens to it, and its exit is reported as an
//! event. It has its own slot, and its task is forgotten only after the run is.

use kelson_sdk::serde_json::{Value, json, to_vec};
use kelson_sdk::{Call, Span, Task, Work};
use serde::{Deserialize, Serialize};

use crate::actions;
use crate::lanes::{RUN_SLOTS, RUNS};
use crate::spec::Spec;

/// Maximum number of concurrent runs per Service.
const MAX_CONCURRENT: usize = 4;
/// Maximum number of parameters of a run, and their size as JSON.
const MAX_PARAMETERS: usize = 16;
const MAX_PARAMETER_BYTES: usize = 512;

/// The unfinished runs of a Service.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct Runs {
    /// Where the search for the next free slot starts.
    next: u32,
    open: Vec<Run>,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
struct Run {
    slot: u32,
    action: String,
    parameters: Vec<(String, String)>,
    /// When it was requested, in cluster time.
    since: u64,
    timeout: Span,
}

impl Runs {
    /// Handles the `run` command for the Service with this name.
    ///
    /// # Errors
    /// The action or its parameters are invalid, or too many runs are in progress.
    pub(crate) fn add(&mut self, spec: &Spec, name: &str, call: &Call) -> Result<Value, String> {
        let asked = call.arguments.get("action").and_then(Value::as_str);
        let Some(action) = asked.and_then(|asked| spec.action(asked)) else {
            let names: Vec<&str> = spec.actions.iter().map(|it| it.name.as_str()).collect();
            return Err(match names.is_empty() {
                true => "it has no `actions`".to_owned(),
                false => format!("specify an action: {}", names.join(", ")),
            });
        };
        let parameters = parameters(call, &action.parameters)?;
        let all = (0..RUN_SLOTS).map(|step| (self.next + step) % RUN_SLOTS);
        let mut free = all.filter(|it| self.open.iter().all(|run| run.slot != RUNS.slot(*it)));
        let index = free.next().filter(|_| self.open.len() < MAX_CONCURRENT);
        let index = index.ok_or(format!(
            "{MAX_CONCURRENT} of its actions are still running; wait for one to finish"
        ))?;
        let slot = RUNS.slot(index);
        self.next = index + 1;
        self.open.push(Run {
            slot,
            action: action.name.clone(),
            parameters,
            since: call.since,
            timeout: action.timeout,
        });
        let task = format!("{name}.{slot}");
        Ok(json!({"task": task, "message": format!("runs {} as {task}", action.name)}))
    }

    /// The event message for the newest run.
    pub(crate) fn request_message(&self, caller: &str) -> String {
        let action = self.open.last().map_or("", |run| &run.action);
        format!("action {action}: requested by {caller}")
    }

    /// Starts pending runs from the target generation, and reports finished ones.
    pub(crate) fn reconcile(
        &mut self,
        work: &mut Work<'_, '_>,
        (generation, spec): (u64, &Spec),
        tasks: &[&Task],
        instances: &[&Task],
    ) {
        let is_over = |task: &&&Task| self.open.iter().all(|run| run.slot != task.slot);
        for task in tasks.iter().filter(is_over) {
            if task.state.is_terminal() {
                work.forget(task.id);
            }
        }
        self.open.retain(|run| {
            let last = tasks.iter().rfind(|task| task.slot == run.slot);
            let end = match (last, spec.action(&run.action)) {
                (Some(task), _) if task.state.is_terminal() => {
                    // Another pass is needed to forget its task.
                    work.wake_at(work.turn.now);
                    actions::describe_exit(work, task, run.timeout)
                }
                (Some(task), _) => {
                    actions::enforce_timeout(work, task, run.timeout);
                    return true;
                }
                (None, None) => "it was not run, because the action was removed".into(),
                (None, Some(_)) if work.has_passed(run.timeout, run.since) => {
                    format!(
                        "it was not run, because it could not be placed within {}",
                        run.timeout
                    )
                }
                (None, Some(action)) => {
                    let (place, targets) = ((generation, run.slot), instances.iter().copied());
                    action.start(work, place, targets, &run.parameters);
                    return true;
                }
            };
            let note = format!("action {}: {end}", run.action);
            work.turn.note(work.row.id, note);
            false
        });
    }
}

/// The parameters of a call, if the action declares all of them.
fn parameters(call: &Call, known: &[String]) -> Result<Vec<(String, String)>, String> {
    let given = match call.arguments.get("parameters") {
        None => return Ok(Vec::new()),
        Some(Value::Object(given)) => given,
        Some(_) => return Err(r#"write parameters as {"NAME": "VALUE"}"#.to_owned()),
    };
    if given.len() > MAX_PARAMETERS || to_vec(given).unwrap_or_default().len() > MAX_PARAMETER_BYTES
    {
        return Err(format!(
            "a run can have at most {MAX_PARAMETERS} parameters, of {MAX_PARAMETER_BYTES} bytes in total"
        ));
    }
    let read = |(name, value): (&String, &Value)| match value.as_str() {
        _ if !known.contains(name) => Err(format!("{name} is not in the action's run.env")),
        Some(value) if !value.contains('\0') => Ok((name.clone(), value.to_owned())),
        _ => Err(format!("the value of {name} is not a string")),
    };
    given.iter().map(read).collect()
}
