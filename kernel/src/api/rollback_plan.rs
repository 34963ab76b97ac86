//! Chooses the revision that undoes a source's last change, and derives the plan from its history.
//!
//! Commits that only scale do not count as a change. The target is the revision before it.
//! An older one is chosen only if an object of that change had failed there too; failures of other
//! objects do not matter. No repository is read, so a rollback can be planned while the forge or a
//! registry is down. A fleet with `steps` returns only to a release that has completed.

mod fleet;

use std::collections::{BTreeMap, BTreeSet};

use kelson_model::history::{Change, Happening, Operation, Outcome};
use kelson_model::id::Revision;
use kelson_model::object::{ObjectKey, PrunePolicy};
use kelson_model::repository::RollbackTarget;
use kelson_model::rollback::{RestoredField, RollbackChange};
use kelson_state::State;
use kelson_state::lifecycle::rollback::restored_fields;

use super::rollback_warnings::{WithWarnings, ended_undo};

/// An applied revision that has not been rolled back.
struct Deployment<'a> {
    revision: &'a Revision,
    changes: Vec<&'a Change>,
    omitted: u64,
    /// The message of its `degraded` row, unless it recovered.
    failure: Option<&'a str>,
    /// The message of its last `refused` row, unless it became healthy afterwards.
    refusal: Option<&'a str>,
    /// Whether it was returned to. The changes of that rollback are not its own.
    is_restored: bool,
    /// Whether it was ever fully released and healthy.
    was_healthy: bool,
}

/// Replays rows, oldest first. Returning to a revision discards the later ones.
fn deployments<'a>(rows: impl Iterator<Item = &'a Happening>) -> Vec<Deployment<'a>> {
    let mut stack: Vec<Deployment<'a>> = Vec::new();
    let mut refusals = BTreeMap::new();
    for (row, revision) in rows.filter_map(|it| Some((it, it.revision.as_ref()?))) {
        if row.outcome == Outcome::Refused {
            refusals.insert(revision, row.message.as_str());
        } else if row.outcome == Outcome::Healthy {
            refusals.remove(revision);
        }
        let depth = stack.len();
        if row.outcome == Outcome::Applied {
            match stack.iter().rposition(|it| it.revision == revision) {
                Some(known) => stack.truncate(known + 1),
                None => stack.push(Deployment {
                    revision,
                    changes: Vec::new(),
                    omitted: 0,
                    failure: None,
                    refusal: None,
                    is_restored: false,
                    was_healthy: false,
                }),
            }
        }
        let has_returned = stack.len() < depth;
        let Some(top) = stack.last_mut().filter(|it| it.revision == revision) else {
            continue;
        };
        top.is_restored |= has_returned;
        top.was_healthy |= row.outcome == Outcome::Healthy;
        if row.outcome == Outcome::Applied && !top.is_restored {
            top.changes.extend(&row.changes);
            top.omitted += row.more;
        } else if matches!(row.outcome, Outcome::Healthy | Outcome::Degraded) {
            top.failure = (row.outcome == Outcome::Degraded).then_some(&row.message);
        }
    }
    for deployment in &mut stack {
        deployment.refusal = refusals.get(deployment.revision).copied();
    }
    stack
}

/// Whether an object's file was rejected at a revision, so that a pin would leave it as it is.
fn is_invalid_at(state: &State, key: &ObjectKey, deployment: &Deployment<'_>) -> bool {
    let origin = state.objects.get(key).and_then(|it| it.origin.as_ref());
    origin
        .zip(deployment.refusal)
        .is_some_and(|(origin, message)| {
            message.contains(&format!(": {} ", origin.file))
                && deployment.changes.iter().all(|it| it.object != *key)
        })
}

/// The position of the newest of `earlier` at which no object of `last` had a failed version.
fn newest_working(
    state: &State,
    earlier: &[Deployment<'_>],
    last: &Deployment<'_>,
) -> Option<usize> {
    // A fix of an object that had failed is the only reason to look further back.
    let changed = last
        .changes
        .iter()
        .filter(|it| it.operation == Operation::Changed);
    let names: BTreeMap<&ObjectKey, String> = changed
        .map(|it| (&it.object, format!("{} ", it.object)))
        .collect();
    let mut failing = BTreeSet::new();
    for (position, deployment) in earlier.iter().enumerate().rev() {
        if let Some(message) = deployment.failure {
            failing.extend(
                names
                    .iter()
                    .filter(|(_, name)| message.starts_with(*name))
                    .map(|it| *it.0),
            );
        }
        let mut seen = BTreeSet::new();
        let versions = earlier
            .iter()
            .take(position + 1)
            .flat_map(|it| &it.changes)
            .rev();
        let mut versions =
            versions.filter(|it| names.contains_key(&it.object) && seen.insert(&it.object));
        let is_valid = !names.keys().any(|it| is_invalid_at(state, it, deployment));
        if is_valid && failing.is_empty() && !versions.any(|it| is_unproven(state, it)) {
            return Some(position);
        }
        for change in deployment
            .changes
            .iter()
            .filter(|it| names.contains_key(&it.object))
        {
            if change.operation == Operation::Created {
                // Deleting the object would not repair it.
                return None;
            }
            failing.remove(&change.object);
        }
    }
    None
}

fn is_unproven(state: &State, change: &Change) -> bool {
    let object = state.objects.get(&change.object);
    object.is_some_and(|object| {
        object
            .generation_of(change.generation)
            .is_some_and(|it| object.is_unproven(it))
    })
}

/// Whether a change sets nothing but the counts of a workload.
fn is_scaling(state: &State, change: &Change) -> bool {
    let reader = state.template_reader(&change.object);
    let is_count = |it: &String| {
        it.strip_prefix("/spec")
            .is_some_and(|it| reader.is_count(it))
    };
    // The history lists a whole list as one field, so a count in it shows only in the generations.
    let has_same_rest = || {
        let object = state.objects.get(&change.object)?;
        let before = object.generation_of(change.generation.checked_sub(1)?)?;
        let after = object.generation_of(change.generation)?;
        Some(reader.with_counts(&before.spec, &after.spec) == after.spec)
    };
    change.operation == Operation::Changed
        && !change.fields.is_empty()
        && (change.fields.iter().all(is_count) || has_same_rest() == Some(true))
}

/// Plans the rollback of a source.
pub(super) fn plan(state: &State, source: &str) -> Option<WithWarnings<RollbackTarget>> {
    let stack = deployments(
        state
            .history
            .iter()
            .map(AsRef::as_ref)
            .filter(|it| it.source == source),
    );
    let does_more_than_scale = |it: &Deployment<'_>| {
        it.omitted > 0 || it.changes.iter().any(|change| !is_scaling(state, change))
    };
    // The first revision has no predecessor to return to.
    let position = stack
        .iter()
        .rposition(does_more_than_scale)
        .filter(|it| *it > 0);
    let position = position.or_else(|| stack.iter().rposition(|it| !it.changes.is_empty()))?;
    let last = stack.get(position)?;
    // A hook or a wave may have delayed the change, so that earlier revisions contain it too.
    let has_change = |it: &Deployment<'_>| {
        let mut commits = last.changes.iter().filter_map(|it| it.commit.as_ref());
        commits.any(|commit| commit.revision == *it.revision)
    };
    let is_hook = |it: &&Change| {
        let object = state.objects.get(&it.object);
        object.is_some_and(|it| it.lifecycle.hook.is_some())
    };
    let has_only_run_hooks = |it: &&Deployment<'_>| {
        !it.was_healthy && !it.changes.is_empty() && it.changes.iter().all(is_hook)
    };
    let earlier = stack.get(..position)?;
    let start = position - earlier.iter().rev().take_while(has_only_run_hooks).count();
    let start = earlier
        .iter()
        .take(start)
        .position(has_change)
        .unwrap_or(start);
    let start = if start > 0 { start } else { position };
    let target = newest_working(state, stack.get(..start)?, last).or(start.checked_sub(1))?;
    let instances = fleet::instances(state, source);
    let preferred = target;
    let target = fleet::newest_complete(state, source, &instances, &stack, preferred)?;
    let undone = stack.get(target + 1..)?;
    let mut by_object: BTreeMap<&ObjectKey, Vec<&Change>> = BTreeMap::new();
    for change in undone.iter().flat_map(|it| &it.changes) {
        by_object.entry(&change.object).or_default().push(change);
    }
    let changes: Vec<RollbackChange> = by_object
        .values()
        .filter_map(|it| reverse(state, source, it, last))
        .collect();
    let omitted = undone.iter().map(|it| it.omitted).sum();
    let ended = changes
        .iter()
        .filter_map(|it| ended_undo(state.objects.get(&it.object)?, by_object.get(&it.object)?));
    let scalings = stack.get(position + 1..)?.iter().flat_map(|it| &it.changes);
    let scaled = BTreeSet::from_iter(scalings.map(|it| &it.object));
    let rescaled = scaled.into_iter().map(|key| {
        format!("this also undoes the later scaling of {key}; `kelson rollout undo` keeps counts")
    });
    let skipped = stack.get(target + 1..=preferred)?.iter();
    let skipped = skipped.filter(|it| !it.changes.is_empty()).map(|it| {
        let revision = it.revision.short();
        format!("this also undoes {revision}, whose release did not complete")
    });
    let warnings = ended.chain(rescaled).chain(skipped).collect();
    let mut plan = RollbackTarget {
        revision: Some(stack.get(target)?.revision.clone()),
        undoes: Some(last.revision.clone()),
        needs_confirmation: omitted > last.omitted
            || changes.iter().any(|it| it.needs_confirmation),
        changes,
        omitted,
    };
    fleet::describe(state, source, &instances, stack.get(..=target)?, &mut plan);
    Some(WithWarnings { plan, warnings })
}

/// What undoing these changes of one object, oldest first, does to it.
fn reverse(
    state: &State,
    source: &str,
    changes: &[&Change],
    last: &Deployment<'_>,
) -> Option<RollbackChange> {
    let first = changes.first()?;
    let live = state.objects.get(&first.object).filter(|it| !it.is_removed);
    if live.is_some_and(|it| it.source.as_deref() != Some(source)) {
        return None;
    }
    let is_new = matches!(first.operation, Operation::Created | Operation::Renamed);
    let (operation, fields) = match (live, is_new) {
        (Some(live), true) if live.lifecycle.prune != PrunePolicy::Never => {
            (Operation::Removed, Vec::new())
        }
        (_, true) => return None,
        // A rollback leaves a hook as it is.
        (Some(live), false) if live.lifecycle.hook.is_some() => return None,
        (None, false) => (Operation::Created, Vec::new()),
        (Some(live), false) => {
            let previous = live
                .history
                .iter()
                .rev()
                .find(|it| it.number < first.generation && it.is_from_git());
            let fields = match previous.filter(|_| first.operation == Operation::Changed) {
                Some(previous) => {
                    let spec = live
                        .lifecycle
                        .preserve_ignored(&previous.spec, live.accepted_spec());
                    restored_fields(&live.spec, &spec)
                }
                None => {
                    let paths: BTreeSet<&String> =
                        changes.iter().flat_map(|it| &it.fields).collect();
                    paths
                        .into_iter()
                        .map(|it| RestoredField {
                            path: it.clone(),
                            before: None,
                            after: None,
                        })
                        .collect()
                }
            };
            (Operation::Changed, fields)
        }
    };
    let is_own = || first.operation == Operation::Created && last.changes.contains(first);
    Some(RollbackChange {
        object: first.object.clone(),
        needs_confirmation: operation == Operation::Removed && !is_own(),
        operation,
        fields,
    })
}

#[cfg(test)]
mod tests {
    #![expect(clippy::unwrap_used, reason = "tests")]
    use std::sync::Arc;

    use kelson_state::Records;
    use serde_json::json;

    use super::*;

    /// The target for a history, oldest first. `1+` changes web, `1*` creates it, `1o` changes
    /// another object and `1=` nothing. `1h` is healthy; at `1d` web is degraded, at `1x` another.
    /// `3<` changes web with the commit 2.
    fn target(events: &str) -> Option<String> {
        let row = |word: &str| {
            let (digit, what) = word.split_at(1);
            let outcome = match what {
                "h" => "healthy",
                "d" | "x" => "degraded",
                _ => "applied",
            };
            let name = if "ox".contains(what) { "web2" } else { "web" };
            let object = json!({"kind": "Service", "namespace": "a", "name": name});
            let operation = if what == "*" { "created" } else { "changed" };
            let commit = (what == "<").then(|| json!({"revision": "2".repeat(40), "author": "a"}));
            let change = json!({
                "object": object, "operation": operation, "generation": 1, "commit": commit,
            });
            let row = json!({
                "number": 1, "index": 1, "at": "2020-01-01T00:00:00Z", "source": "dev", "more": 0,
                "by": {"actor": "a", "via": "git"}, "revision": digit.repeat(40),
                "message": format!("Service a/{name} is Degraded"), "outcome": outcome,
                "changes": Vec::from_iter("+*o<".contains(what).then_some(change)),
            });
            Arc::new(serde_json::from_value::<Happening>(row).unwrap())
        };
        let state = State::from(Records {
            history: events.split(' ').map(row).collect(),
            ..Records::default()
        });
        Some(
            plan(&state, "dev")?
                .plan
                .revision?
                .short()
                .chars()
                .take(1)
                .collect(),
        )
    }

    #[test]
    fn a_rollback_returns_to_before_the_commit_of_a_delayed_change() {
        assert_eq!(target("1+ 1h 2o 3<").as_deref(), Some("1"));
    }

    #[test]
    fn a_rollback_undoes_the_last_change_and_skips_only_failures_of_its_objects() {
        for (events, back) in [
            ("1+ 1h", None),
            ("1+ 1h 2+ 2h", Some("1")),
            ("1+ 1h 2o 2x 3o 3x 4+ 4x", Some("3")),
            ("1+ 1h 2o 2x 3+ 3x 4+ 4x", Some("3")),
            // A commit that changed nothing is not the last change.
            ("1+ 1h 2+ 2h 3= 3h", Some("1")),
            // One that was released in waves.
            ("1+ 1h 2+ 2h 3= 3+", Some("2")),
            ("1+ 1h 2+ 2h 3= 3h 3+ 3h", Some("2")),
            // A second rollback goes further, and none returns to what was rolled back.
            ("1+ 1h 2+ 2h 3+ 2+ 2h", Some("1")),
            ("1+ 1h 2+ 2h 3+ 3h 2+ 2h 4+", Some("2")),
            // A version that has since degraded is skipped, unless it recovered.
            ("1+ 1h 2+ 2h 2d 3+", Some("1")),
            ("1+ 1h 2+ 2h 2d 2h 3+ 3d", Some("2")),
            ("1+ 1h 2+ 2h 3= 3d 4+", Some("1")),
            ("1+ 1h 2+ 2h 3+ 2+ 2d 4+", Some("1")),
            // Without a working version, only the last change is undone.
            ("1o 1h 2* 2d 3+", Some("2")),
        ] {
            assert_eq!(target(events).as_deref(), back, "{events}");
        }
    }
}
