//! Adapts the plan of a rollback to a fleet of files, whose instances can have different releases.

use std::collections::{BTreeMap, BTreeSet};

use kelson_model::declared::{ENVIRONMENT, Instance, source_name};
use kelson_model::history::{Change, Happening, Operation, Outcome};
use kelson_model::id::Revision;
use kelson_model::object::ObjectKey;
use kelson_model::repository::RollbackTarget;
use kelson_model::rollback::{RestoredField, RollbackChange};
use kelson_state::State;
use serde_json::json;

use super::{Deployment, deployments, reverse};

/// Maximum number of instances whose objects a plan lists. The others usually change alike.
const MAX_DETAILED: usize = 5;

/// The revision of each instance of a fleet of files.
type Instances<'a> = BTreeMap<&'a ObjectKey, Revision>;

/// Empty for any other source.
pub(super) fn instances<'a>(state: &'a State, source: &str) -> Instances<'a> {
    let objects = state.objects.values();
    let own =
        objects.filter(|it| it.key.kind == ENVIRONMENT && it.source.as_deref() == Some(source));
    own.filter_map(|object| {
        let instance = Instance::of(&object.key, object.accepted_spec());
        let revision = instance.filter(|it| it.file().is_some())?.revision?;
        Some((&object.key, revision))
    })
    .collect()
}

/// The position of the newest deployment up to `preferred` that left no instance waiting for its
/// step: it became healthy, or it changed every instance that existed.
pub(super) fn newest_complete(
    state: &State,
    source: &str,
    instances: &Instances<'_>,
    stack: &[Deployment<'_>],
    preferred: usize,
) -> Option<usize> {
    if state
        .declaration(source)
        .is_none_or(|it| it.steps.is_empty())
    {
        return Some(preferred);
    }
    let mut existing: BTreeSet<&ObjectKey> = instances.keys().copied().collect();
    for (position, deployment) in stack.iter().enumerate().rev() {
        let changed = BTreeSet::from_iter(deployment.changes.iter().map(|it| &it.object));
        let unlisted = existing.difference(&changed).count() as u64;
        if position <= preferred && (deployment.was_healthy || unlisted <= deployment.omitted) {
            return Some(position);
        }
        for change in &deployment.changes {
            if change.operation == Operation::Created {
                existing.remove(&change.object);
            }
        }
    }
    None
}

/// Lists every instance that goes back, with its commits and the changes of its objects instead of
/// its digests. `kept` ends with the target.
pub(super) fn describe(
    state: &State,
    source: &str,
    instances: &Instances<'_>,
    kept: &[Deployment<'_>],
    plan: &mut RollbackTarget,
) {
    if instances.is_empty() {
        return;
    }
    let applied = rows(state, source).filter(|it| it.outcome == Outcome::Applied);
    let mut undone = BTreeSet::from_iter(applied.filter_map(|it| it.revision.as_ref()));
    for deployment in kept {
        undone.remove(deployment.revision);
    }
    let listed = std::mem::take(&mut plan.changes).into_iter();
    let mut changes = BTreeMap::from_iter(listed.map(|it| (it.object.clone(), it)));
    // The history truncates long lists, and has no changes of a release that was returned to.
    for (key, revision) in instances {
        let was_updated = state.objects.get(*key).is_some_and(|it| it.generation > 1);
        if was_updated && undone.contains(revision) && !changes.contains_key(*key) {
            let change = RollbackChange {
                object: ObjectKey::clone(key),
                operation: Operation::Changed,
                fields: Vec::new(),
                needs_confirmation: false,
            };
            changes.insert(change.object.clone(), change);
            plan.omitted = plan.omitted.saturating_sub(1);
        }
    }
    let mut detailed = 0;
    for (key, mut change) in changes {
        let Some(revision) = instances
            .get(&key)
            .filter(|_| change.operation == Operation::Changed)
        else {
            plan.changes.push(change);
            continue;
        };
        change
            .fields
            .retain(|it| !it.path.starts_with("/spec/instance"));
        change.fields.push(RestoredField {
            path: "/spec/instance/revision".to_owned(),
            before: Some(json!(revision)),
            after: Some(json!(plan.revision)),
        });
        plan.changes.push(change);
        if detailed < MAX_DETAILED {
            detailed += 1;
            plan.changes
                .extend(object_changes(state, &source_name(&key), &undone));
        }
    }
}

fn rows<'a>(state: &'a State, source: &'a str) -> impl Iterator<Item = &'a Happening> {
    let all = state.history.iter().map(|it| &**it);
    all.filter(move |it| it.source == source)
}

/// What undoing these revisions does to the objects of an instance, whose own guard holds it if
/// that is destructive.
fn object_changes(
    state: &State,
    source: &str,
    undone: &BTreeSet<&Revision>,
) -> Vec<RollbackChange> {
    let stack = deployments(rows(state, source));
    let Some(last) = stack.last() else {
        return Vec::new();
    };
    let mut by_object: BTreeMap<&ObjectKey, Vec<&Change>> = BTreeMap::new();
    let later = stack.iter().filter(|it| undone.contains(it.revision));
    for change in later.flat_map(|it| &it.changes) {
        by_object.entry(&change.object).or_default().push(change);
    }
    let changes = by_object
        .values()
        .filter_map(|it| reverse(state, source, it, last));
    changes
        .map(|it| RollbackChange {
            needs_confirmation: false,
            ..it
        })
        .collect()
}
