//! Explains the progress of quota enforcement in a namespace.

use std::collections::BTreeSet;

use kelson_model::namespace::{declared_namespace, describe_amount};
use kelson_model::object::ObjectKey;
use kelson_model::text::pluralize;
use kelson_model::view::Explanation;
use kelson_state::State;
use kelson_state::placement::QuotaEviction;
use kelson_state::report::{line, short_list, short_object_list};

/// Reports how many tasks a Namespace's quota evicts, and why an excess remains. `None` if the
/// quota is met or not enforced.
pub(super) fn explain_enforcement(state: &State, key: &ObjectKey) -> Option<Vec<Explanation>> {
    let namespace = declared_namespace(key)?;
    let limit = state.enforced_quota(namespace.as_str())?;
    let eviction = QuotaEviction::for_namespace(state, &namespace)?;
    let mut lines = Vec::new();
    let going = u64::try_from(eviction.leaving + eviction.chosen.len()).unwrap_or(u64::MAX);
    if going > 0 {
        let tasks = pluralize(going, "task");
        lines.push(line("Enforced", format!("{tasks} there to end")));
    }
    let beyond = limit.iter().filter_map(|(name, max)| {
        let beyond = eviction.left.amount_of(name).saturating_sub(max);
        (beyond > 0).then(|| describe_amount(name, beyond))
    });
    let beyond: Vec<String> = beyond.collect();
    if let Some(beyond) = short_list(&beyond) {
        let objects: BTreeSet<&ObjectKey> =
            eviction.protected.iter().map(|it| it.object()).collect();
        let why = match short_object_list(state, &objects) {
            Some(objects) => format!(
                "{objects} cannot lose more tasks, because of `update.maxUnavailable` or volumes"
            ),
            None => "volumes prevent it".to_owned(),
        };
        lines.push(line(
            "Spared",
            format!("{beyond} over the quota cannot be evicted: {why}"),
        ));
    }
    Some(lines)
}
