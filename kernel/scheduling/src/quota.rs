//! Finds the namespaces whose quota the leader should enforce by evicting tasks.

use kelson_model::object::Namespace;
use kelson_state::State;
use kelson_state::command::EnforceQuota;
use kelson_state::placement::quota_victims;

/// Maximum number of namespaces per pass.
const MAX_NAMESPACES: usize = 16;

/// The namespaces whose tasks can be given eviction notice now. Descendants come first, because
/// their evictions also count for their ancestors.
pub fn quotas_to_enforce(state: &State) -> Vec<EnforceQuota> {
    let has_victims = |namespace: &&Namespace| !quota_victims(state, namespace).is_empty();
    let due = state.enforcing().rev().filter(has_victims);
    let due = due.take(MAX_NAMESPACES).cloned();
    due.map(|namespace| EnforceQuota { namespace }).collect()
}
