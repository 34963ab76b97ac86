//! Explains why a Source or Environment is not healthy and in sync.

use std::cmp::Reverse;
use std::collections::BTreeMap;

use kelson_model::declared::{declares_source, is_for_reconciler, source_name};
use kelson_model::object::{Health, Namespace, ObjectKey};
use kelson_model::view::Explanation;
use kelson_state::State;
use kelson_state::report::{explain_overrides, explain_promotion, line, object_status};

use super::truncate_lines;

/// All conditions of the source that an object declares. Its status shows only one.
pub(super) fn explain_source(state: &State, key: &ObjectKey) -> Vec<Explanation> {
    let Some(record) = state.sources.get(&source_name(key)) else {
        return Vec::new();
    };
    let mut lines = truncate_lines(explain_overrides(record).collect(), "override");
    lines.extend(explain_promotion(state, &record.name));
    if state.is_fleet(&record.name) {
        // Its instances wait for a few common causes.
        let waiting = record.kept.iter().filter(|it| it.reason.is_waiting());
        let mut causes: BTreeMap<&str, &ObjectKey> = BTreeMap::new();
        for kept in waiting {
            causes.entry(&kept.message).or_insert(&kept.object);
        }
        let causes = causes.into_iter();
        let causes = causes.map(|(why, first)| line("Step", format!("{} {why}", first.name)));
        lines.extend(truncate_lines(causes.collect(), "cause"));
    }
    let health = record.health();
    let applied = record.applied.as_ref();
    if let Some(applied) = applied.filter(|_| health != Health::Healthy) {
        let message = format!("revision {} is {health} here", applied.short());
        lines.push(line("NotHealthy", message));
    }
    lines
}

/// The unhealthy objects of the source that an object declares, worst first, in `namespace` or in
/// all.
pub fn explain_unhealthy(
    state: &State,
    key: &ObjectKey,
    namespace: Option<&Namespace>,
) -> Vec<Explanation> {
    if !declares_source(&key.kind) {
        return Vec::new();
    }
    let source = source_name(key);
    let is_fleet = state.is_fleet(&source);
    let own = state.objects.values().filter(|it| {
        it.source.as_ref() == Some(&source)
            && (is_fleet || !is_for_reconciler(&it.key.kind))
            && namespace.is_none_or(|wanted| it.key.namespace == *wanted)
    });
    let mut unhealthy: Vec<_> = own
        .map(|it| (&it.key, object_status(state, it)))
        .filter(|(_, it)| !matches!(it.health, Health::Healthy | Health::Suspended))
        .collect();
    unhealthy.sort_by_key(|(_, it)| Reverse(it.health.severity()));
    let lines = unhealthy.into_iter().map(|(key, it)| {
        let details = [it.reason, it.message].into_iter().flatten();
        let because: String = details.map(|details| format!(": {details}")).collect();
        let why = format!("kelson why {}/{} -n {}", key.kind, key.name, key.namespace);
        let message = format!("{key} is {}{because}; see `{why}`", it.health);
        line("Object", message)
    });
    truncate_lines(lines.collect(), "object")
}
