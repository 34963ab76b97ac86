//! A kind as a struct: the fields of its manifests, and how it is reconciled.

use schemars::JsonSchema;
use serde::de::DeserializeOwned;
use serde_json::Value;
use serde_path_to_error::{Error, Segment};

use crate::constraints::Rule;
use crate::problem::{Field, Problem};
use crate::rows::{Call, Message, Workload};
use crate::scheduler_api::Reads;
use crate::turn::Turn;
use crate::work::Work;

/// The specification of a kind, which has the name of the type.
///
/// Its fields are added to those of a task template, such as `run`, `resources` and `ports`, which
/// the type need not declare. The schema, defaults and descriptions come from its derives and doc
/// comments. A manifest that does not deserialize is rejected with file, line and column.
pub trait Spec: DeserializeOwned + JsonSchema + 'static {
    /// The field with the desired number of tasks, for `kelson status`.
    const COUNT: Option<&'static str> = None;
    /// Whether it wants a task on each agent. It then gets a pass whenever agents change.
    const IS_PER_AGENT: bool = false;
    /// Whether agents restart its failed tasks in place, even without a control plane.
    const RESTARTS_IN_PLACE: bool = false;
    /// Whether manifests may have `autoscale`, which then sets the field [`Self::COUNT`].
    const AUTOSCALES: bool = false;
    /// Constraints that are added to those of the manifest, for each of its [`Self::TEMPLATES`].
    const CONSTRAINTS: &'static [Rule] = &[];
    /// The field that lists its task templates, if it has several and is not one itself. Its items
    /// have a flattened [`Listed`](crate::template::Listed); [`Work::start_listed`] starts them.
    const TEMPLATES: Option<&'static str> = None;
    /// How many bytes one pass may store, if that is more than 2,048; at most 200 KiB.
    const KEPT_BYTES: u64 = 0;
    /// The format version of its stored values. Raise it when they need [`Self::migrate`].
    const KEPT_FORM: u32 = 0;
    /// Stops the tasks of a removed workload in a custom order; without it, the kernel stops all
    /// immediately. It replaces [`Self::tend`] until the last task has terminated, and can start
    /// nothing. The stored values may have an earlier format. A manifest that returns meanwhile is
    /// the next generation of the same workload.
    const REMOVAL: Option<fn(&mut Work<'_, '_>)> = None;

    /// Reconciles one workload, whenever something about it has changed. Its launches, kills,
    /// forgets and writes are committed all or none.
    ///
    /// # Errors
    /// The workload is Degraded with this message. The operations requested before the error
    /// remain.
    fn tend(&self, work: &mut Work<'_, '_>) -> Result<(), String>;

    /// Validates more than the types of its fields. `whole` is the complete specification.
    fn problems(&self, _whole: &Value) -> Vec<Problem> {
        Vec::new()
    }

    /// Validates the change from `before`, so that `kelson plan` reports it and the commit is
    /// rejected. It is not called for every change, so [`Self::tend`] must check too.
    fn problems_of_change(&self, _before: &Self) -> Vec<Problem> {
        Vec::new()
    }

    /// The variables that it sets for its tasks, which manifests may refer to.
    fn variables(&self) -> Vec<&str> {
        Vec::new()
    }

    /// Further variables for the tasks of the template at this index of [`Self::TEMPLATES`].
    fn variables_of(&self, _template: usize) -> Vec<String> {
        Vec::new()
    }

    /// Handles the messages of one task, in order. They are dropped after this turn, so store what
    /// matters, in one write. Under a heavy load of messages, one may be delivered again. The write
    /// remains if a reply is refused, unless both are within [`Turn::together`] or another
    /// operation is requested, such as a kill. Then all of it is committed, or none.
    fn hear(_workload: u64, _turn: &mut Turn<'_>, _said: &[Message]) {}

    /// Handles a mutating command for the workload that its argument `name` names. A pass follows.
    ///
    /// # Errors
    /// The command is rejected.
    fn call(&self, _row: &Workload, _turn: &mut Turn<'_>, call: &Call) -> Result<Value, String> {
        Err(format!("there is no verb '{}'", call.verb))
    }

    /// Migrates a workload's stored values from an earlier format to [`Self::KEPT_FORM`], once,
    /// before anything else in a turn reads them. Its writes count against [`Self::KEPT_BYTES`],
    /// and are deducted from [`Turn::bytes_left`] when it returns.
    ///
    /// # Errors
    /// The workload is Degraded with this message, and the next pass tries again. Its writes are
    /// discarded, and no task is killed, forgotten or sent a message.
    fn migrate(_workload: u64, _from: u32, _turn: &mut Turn<'_>) -> Result<(), String> {
        Ok(())
    }

    /// Handles a read-only command for the workload that its argument `name` names.
    ///
    /// # Errors
    /// The query is invalid.
    fn query(&self, _row: &Workload, _read: Reads<'_>, verb: &str) -> Result<Value, String> {
        Err(format!("there is no verb '{verb}'"))
    }
}

/// Deserializes a specification, for an implementation of [`Scheduler`](crate::Scheduler).
///
/// # Errors
/// A field cannot be read. The problem names it.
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
