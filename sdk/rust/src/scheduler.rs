//! What a framework author writes.

use serde_json::Value;

use crate::cluster::Cluster;
use crate::describe::Description;
use crate::problem::Problem;
use crate::rows::Call;
use crate::treaty::Reads;
use crate::turn::Turn;

/// A scheduler: a function of what it is shown.
///
/// One value of the type serves one seat (one framework in one namespace). It may be dropped
/// between any two turns and made anew with `Default`; the cluster is then restored and handed to
/// the next turn with everything in [`Cluster::changes`]. So whatever it keeps is a cache: a
/// restored scheduler must answer as a warm one would.
pub trait Scheduler: Default + 'static {
    /// Says what the framework is. Pure.
    fn describe() -> Description;

    /// Checks one normalised specification beyond its schema and its templates, and the change from
    /// the one `before`. Pure. That is not told of every change: a turn may still be shown one that
    /// cannot be made.
    fn validate(_kind: &str, _spec: &Value, _before: Option<&Value>) -> Vec<Problem> {
        Vec::new()
    }

    /// The variables that it gives to tasks of a template, so that manifests may name them. `item`:
    /// of a template in a list, the list's field and the place in it. `None`: the specification
    /// cannot be read. Pure.
    fn variables(_kind: &str, _spec: &Value, _item: Option<(&str, usize)>) -> Option<Vec<String>> {
        Some(Vec::new())
    }

    /// Answers what has changed. A turn with nothing to do should ask for nothing.
    ///
    /// # Errors
    /// An error voids the turn: nothing of it has happened, the instance is dropped, and the seat
    /// backs off.
    fn turn(&mut self, cluster: &Cluster, turn: &mut Turn<'_>) -> Result<(), String>;

    /// Answers a verb of the framework that changes something, before the turn in which it is
    /// asked. What is asked for here becomes true together with the answer. `None`: the answer
    /// takes its time, and the call comes again in the next turn; nobody waits for longer than ten
    /// minutes.
    fn call(
        &mut self,
        _cluster: &Cluster,
        _turn: &mut Turn<'_>,
        call: &Call,
    ) -> Option<Result<Value, String>> {
        Some(Err(format!("there is no verb '{}'", call.verb)))
    }

    /// Answers a read-only verb of the framework.
    ///
    /// # Errors
    /// Says what is wrong with the question.
    fn query(
        &self,
        _cluster: &Cluster,
        _read: Reads<'_>,
        verb: &str,
        _arguments: &Value,
    ) -> Result<Value, String> {
        Err(format!("there is no verb '{verb}'"))
    }
}
