//! Finds the namespaces whose quota the leader should enforce by evicting tasks.

use kelson_model::object::Namespace;
use kelson_state::State;
use kelson_state::command::EnforceLimit;
use kelson_state::placement::to_be_told;

/// Namespaces of one look.
const MOST_NAMESPACES: usize = 16;

/// Says in which namespaces tasks can be given notice now. Inner ones come first: what ends for
/// them counts for those around them.
pub fn limits_to_enforce(state: &State) -> Vec<EnforceLimit> {
    let can_tell = |namespace: &&Namespace| !to_be_told(state, namespace).is_empty();
    let due = state.enforcing().rev().filter(can_tell);
    let due = due.take(MOST_NAMESPACES).cloned();
    due.map(|namespace| EnforceLimit { namespace }).collect()
}
