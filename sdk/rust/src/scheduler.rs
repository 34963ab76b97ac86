//! What a framework author writes.

use serde_json::Value;

use crate::cluster::Cluster;
use crate::describe::Description;
use crate::problem::Problem;
use crate::rows::Call;
use crate::scheduler_api::Reads;
use crate::turn::Turn;

/// A scheduler: a deterministic function of its input.
///
/// One value serves one seat, which is one framework in one namespace. It may be dropped between
/// any two turns and recreated with `Default`. The cluster is then restored, and the next turn
/// finds everything in [`Cluster::changes`]. All of its fields are therefore caches: a restored
/// scheduler must answer as a warm one would.
pub trait Scheduler: Default + 'static {
    /// Describes the framework. Pure.
    fn describe() -> Description;

    /// Validates a normalized specification beyond its schema and templates, and the change from
    /// `before`. Pure. It is not called for every change, so a turn may still see an invalid one.
    fn validate(_kind: &str, _spec: &Value, _before: Option<&Value>) -> Vec<Problem> {
        Vec::new()
    }

    /// The variables that it sets for tasks of a template, which manifests may refer to. For a
    /// template in a list, `item` is the list's field and the index. Returns `None` if the
    /// specification cannot be read. Pure.
    fn variables(_kind: &str, _spec: &Value, _item: Option<(&str, usize)>) -> Option<Vec<String>> {
        Some(Vec::new())
    }

    /// Reacts to the changes. A turn with nothing to do should request nothing.
    ///
    /// # Errors
    /// An error aborts the turn: it has no effect, the instance is dropped, and the seat backs off.
    fn turn(&mut self, cluster: &Cluster, turn: &mut Turn<'_>) -> Result<(), String>;

    /// Handles a mutating command, at the start of a turn. Its operations are committed together
    /// with the reply. After `None`, the call is delivered again in the next turn, for at most ten
    /// minutes.
    fn call(
        &mut self,
        _cluster: &Cluster,
        _turn: &mut Turn<'_>,
        call: &Call,
    ) -> Option<Result<Value, String>> {
        Some(Err(format!("there is no verb '{}'", call.verb)))
    }

    /// Handles a read-only command.
    ///
    /// # Errors
    /// The query is invalid.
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
