//! Transfers: what one source wants no more and another one does changes hands, and runs on.

use std::collections::{BTreeMap, BTreeSet};

use kelson_model::object::ObjectKey;
use kelson_model::source::SourceRecord;

use super::shape::{Context, Plan, Step, StepKind, Why, is_ours, line};
use crate::observed::ObservedObject;

/// Takes out of `unwanted` what goes over to another source, or may be about to.
pub(super) fn hand_over(
    unwanted: &mut Vec<&ObservedObject>,
    observed: &BTreeMap<ObjectKey, ObservedObject>,
    context: Context<'_>,
    plan: &mut Plan,
) {
    let others = context.terms.others;
    let claimed: BTreeSet<&ObjectKey> = others.iter().flat_map(|it| it.claims()).collect();
    if claimed.is_empty() {
        return;
    }
    let going: BTreeSet<&ObjectKey> = unwanted.iter().map(|live| &live.key).collect();
    // A source lists only the first of what it wants. Once it has those, it lists the next.
    let is_taking = |other: &&&SourceRecord| {
        let has = |key: &ObjectKey| observed.get(key).is_some_and(|it| is_ours(it, &other.name));
        other.waiting_more > 0 && other.claims().any(|key| going.contains(key) || has(key))
    };
    let taking = others.iter().find(is_taking);
    unwanted.retain(|live| {
        if claimed.contains(&live.key) {
            plan.steps.push(Step {
                wave: 2,
                kind: StepKind::Transfer,
                object: live.key.clone(),
                fields: Vec::new(),
                origin: live.origin.clone(),
                is_drift: false,
                held: None,
            });
            return false;
        }
        if let Some(other) = taking {
            let message = format!("it stays until {} has taken all that it wants", other.name);
            plan.report
                .push(line(&live.key, Why::Transferring, message));
        }
        taking.is_none()
    });
}

/// Whether the source that had an object is declared no more, so that any other may have it.
pub(super) fn is_orphan(
    live: &ObservedObject,
    observed: &BTreeMap<ObjectKey, ObservedObject>,
) -> bool {
    let declaring = live
        .source
        .as_deref()
        .and_then(kelson_model::declared::key_of);
    declaring.is_some_and(|key| !observed.contains_key(&key))
}
