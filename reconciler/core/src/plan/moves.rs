//! `movedFrom`: an object that no manifest wants under its name, since one has it under another.

use std::collections::BTreeMap;

use kelson_model::object::{Health, ObjectKey};
use kelson_model::overrides::Order;

use super::make::changes;
use super::shape::{Context, Plan, Step, StepKind, Why, is_ours, line};
use crate::diff::{Difference, diff};
use crate::manifest::{Loaded, LoadedObject};
use crate::observed::{Observed, ObservedObject};

/// Takes out of `unwanted` what is renamed, and what stays until the object that it has become is
/// healthy. Gives the keys of those that may go now: nothing is lost with them.
pub(super) fn follow_moves(
    unwanted: &mut Vec<&ObservedObject>,
    loaded: &Loaded,
    observed: &Observed,
    context: Context<'_>,
    plan: &mut Plan,
) -> Vec<ObjectKey> {
    let moved = loaded.objects.iter().filter_map(|object| {
        let desired = &object.desired;
        Some((desired.lifecycle.former(&desired.key)?, &**object))
    });
    let moved: BTreeMap<ObjectKey, &LoadedObject> = moved.collect();
    if moved.is_empty() {
        return Vec::new();
    }
    let steps = std::mem::take(&mut plan.steps).into_iter();
    let mut steps: BTreeMap<ObjectKey, Step> = steps.map(|it| (it.object.clone(), it)).collect();
    let mut replaced = Vec::new();
    unwanted.retain(|old| {
        let Some(object) = moved.get(&old.key) else {
            return true;
        };
        let key = &object.desired.key;
        let new = observed.get(key);
        let is_suspended = Order::Suspend(Some(old.key.clone()));
        let mut overrides = context.terms.overrides.iter();
        if let Some(suspension) = overrides.find(|it| it.order == is_suspended) {
            steps.remove(key);
            let message = suspension.to_string();
            plan.report.push(line(key, Why::Suspended, message));
            return false;
        }
        if new.is_none() && key.namespace == old.key.namespace {
            if let Some(step) = steps.get_mut(key) {
                rename(step, object, old, context);
            }
            return false;
        }
        let is_well = new.is_some_and(|it| {
            is_ours(it, context.source) && it.health == Health::Healthy && !it.quarantined
        });
        if is_well && !steps.contains_key(key) {
            replaced.push(old.key.clone());
            return true;
        }
        let message = format!("it has moved, and goes once {key} is healthy");
        plan.report
            .push(line(&old.key, Why::WaitsForOthers, message));
        false
    });
    plan.steps = steps.into_values().collect();
    replaced
}

/// The kernel gives the old object the new name when it is set; so it is changed, and not made.
fn rename(step: &mut Step, object: &LoadedObject, old: &ObservedObject, context: Context<'_>) {
    let name = Difference {
        path: "/metadata/name".to_owned(),
        at: "metadata.name".to_owned(),
        desired: Some(object.desired.key.name.as_str().into()),
        live: Some(old.key.name.as_str().into()),
    };
    let mut differences = diff(&object.desired, old, context.kinds);
    differences.retain(|it| !it.path.starts_with("/metadata/lifecycle/movedFrom"));
    differences.insert(0, name);
    step.kind = StepKind::Update;
    step.fields = changes(object, differences);
}
