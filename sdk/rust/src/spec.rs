//! A kind as a struct: what its manifests say, and what is to be done about one.

use schemars::JsonSchema;
use serde::de::DeserializeOwned;
use serde_json::Value;
use serde_path_to_error::{Error, Segment};

use crate::constraints::Rule;
use crate::problem::{Field, Problem};
use crate::rows::{Call, Message, Workload};
use crate::treaty::Reads;
use crate::turn::Turn;
use crate::work::Work;

/// The specification of a kind, which has the name of the type.
///
/// Its fields stand beside those of a task template (`run`, `resources`, `ports` and so on), which
/// the type need not know. Schema, defaults and the sentences for editors come from its derives and
/// doc comments; what cannot be read into it is told with file, line and column.
pub trait Spec: DeserializeOwned + JsonSchema + 'static {
    /// The field that says how many tasks are to run, for `kelson status`.
    const COUNT: Option<&'static str> = None;
    /// Whether it wants a task on each agent: it is looked at whenever agents change.
    const IS_PER_AGENT: bool = false;
    /// Whether agents restart its failed tasks in place, even without a control plane.
    const RESTARTS_IN_PLACE: bool = false;
    /// Whether manifests may have `autoscale`, which then sets the field [`Self::COUNT`].
    const AUTOSCALES: bool = false;
    /// What holds for the tasks of each of its workloads, beside the constraints of the manifest.
    /// Each of its [`Self::TEMPLATES`] gets them.
    const CONSTRAINTS: &'static [Rule] = &[];
    /// The field that lists its task templates, where it has several and is none itself. Its items
    /// have a flattened [`Listed`](crate::template::Listed); [`Work::start_listed`] starts them.
    const TEMPLATES: Option<&'static str> = None;
    /// How many bytes one look may keep, where that is more than 2,048; 200 KiB at the most.
    const KEPT_BYTES: u64 = 0;
    /// Counts the forms that its kept values have had; raise it where they need [`Self::migrate`].
    const KEPT_FORM: u32 = 0;
    /// Ends the tasks of a removed workload in an order of its own; absent: the kernel ends all at
    /// once. It is called in place of [`Self::tend`] until the last has ended, with what was kept,
    /// which may be of an earlier form, and can start nothing. A manifest that comes back meanwhile
    /// is the next generation of the same workload.
    const REMOVAL: Option<fn(&mut Work<'_, '_>)> = None;

    /// Says all that is wanted for one workload, whenever something about it has changed. What it
    /// starts, ends, forgets and keeps becomes true together or not at all.
    ///
    /// # Errors
    /// The workload is Degraded with this message; what was asked for until then holds.
    fn tend(&self, work: &mut Work<'_, '_>) -> Result<(), String>;

    /// What is wrong beyond the types of its fields; `whole` is all of the specification.
    fn problems(&self, _whole: &Value) -> Vec<Problem> {
        Vec::new()
    }

    /// What cannot change from the specification `before`, so that `kelson plan` tells and the
    /// commit is not accepted. It is not asked of every change: [`Self::tend`] has the last word.
    fn problems_of_change(&self, _before: &Self) -> Vec<Problem> {
        Vec::new()
    }

    /// The variables that it gives to tasks as it starts them, so that manifests may name them.
    fn variables(&self) -> Vec<&str> {
        Vec::new()
    }

    /// Those that it gives beside them to tasks of the template at this place of
    /// [`Self::TEMPLATES`].
    fn variables_of(&self, _template: usize) -> Vec<String> {
        Vec::new()
    }

    /// Takes what one task has said, in its order. That is gone after this turn: keep what matters,
    /// with one write. Where many tasks say much at once, the same may come again. What is kept
    /// stays where an answer is refused, unless both are within [`Turn::together`] or more is asked
    /// for, such as the end of a task: then all of it counts, or nothing.
    fn hear(_workload: u64, _turn: &mut Turn<'_>, _said: &[Message]) {}

    /// Answers a verb that changes something of the workload that its argument `name` names. The
    /// workload is looked at afterwards.
    ///
    /// # Errors
    /// Says why nothing is done.
    fn call(&self, _row: &Workload, _turn: &mut Turn<'_>, call: &Call) -> Result<Value, String> {
        Err(format!("there is no verb '{}'", call.verb))
    }

    /// Brings what is kept of a workload from an earlier form to [`Self::KEPT_FORM`]: once, before
    /// anything else in a turn sees it. What it writes counts among [`Self::KEPT_BYTES`], and is
    /// taken from [`Turn::bytes_left`] when it has ended.
    ///
    /// # Errors
    /// The workload is Degraded with this message, and it is asked again at the next look. Nothing
    /// that it has written is kept, and no task is ended, forgotten or told anything.
    fn migrate(_workload: u64, _from: u32, _turn: &mut Turn<'_>) -> Result<(), String> {
        Ok(())
    }

    /// Answers a verb that only reads, about the workload that its argument `name` names.
    ///
    /// # Errors
    /// Says what is wrong with the question.
    fn query(&self, _row: &Workload, _read: Reads<'_>, verb: &str) -> Result<Value, String> {
        Err(format!("there is no verb '{verb}'"))
    }
}

/// Reads a specification into its type, for whoever takes [whole turns](crate::Scheduler).
///
/// # Errors
/// Says which field cannot be read.
pub fn read_spec<T: DeserializeOwned>(whole: &Value) -> Result<T, Problem> {
    serde_path_to_error::deserialize(whole).map_err(problem)
}

fn problem(error: Error<serde_json::Error>) -> Problem {
    let step = |field: Field, segment: &Segment| match segment {
        Segment::Seq { index } => field.then(index),
        Segment::Map { key } | Segment::Enum { variant: key } => field.then(key),
        Segment::Unknown => field,
    };
    let field = error.path().iter().fold(Field::default(), step);
    Problem::new(field, error.inner().to_string())
}
