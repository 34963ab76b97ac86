//! Transfers: what one source wants no more and another one does changes hands, and runs on.

use std::collections::{BTreeMap, BTreeSet};

use kelson_model::declared::{Tenancy, declares};
use kelson_model::object::ObjectKey;
use kelson_model::reason::HoldReason;
use kelson_model::source::{Fault, SourceRecord};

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
    let rights = |other: &SourceRecord| {
        Tenancy::of(&other.name, |key| {
            observed.get(key).map(|it| (&it.spec, it.source.as_deref()))
        })
    };
    let others: Vec<(&SourceRecord, Tenancy)> = others
        .iter()
        .filter_map(|it| Some((*it, rights(it)?)))
        .collect();
    let may_have = |rights: &Tenancy, key: &ObjectKey| rights.objection_to_key(key).is_none();
    let claimed = others
        .iter()
        .flat_map(|(it, rights)| it.claims().filter(|key| may_have(rights, key)));
    let claimed: BTreeSet<&ObjectKey> = claimed.collect();
    let going: BTreeSet<&ObjectKey> = unwanted.iter().map(|live| &live.key).collect();
    let undecided = others.iter().filter_map(|(other, rights)| {
        let has = |key: &ObjectKey| observed.get(key).is_some_and(|it| is_ours(it, &other.name));
        let is_suspended = other
            .holds
            .iter()
            .any(|it| it.reason == HoldReason::Suspended);
        let is_here = other.observed.is_some() && other.observed.as_ref() == context.revision;
        // A source lists only the first of what it wants. Once it has those, it lists the next.
        let until =
            if other.waiting_more > 0 && other.claims().any(|it| going.contains(it) || has(it)) {
                "has taken all that it wants"
            } else if is_here && other.errors.iter().any(Fault::keeps_back) {
                "has no errors: a file of this commit that it cannot read may ask for it"
            } else if is_here && is_suspended {
                "is resumed: this commit may give it to that one"
            } else {
                return None;
            };
        Some((rights, format!("it stays until {} {until}", other.name)))
    });
    let undecided: Vec<(&Tenancy, String)> = undecided.collect();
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
        // One that may have everything must not keep a broken source from being taken away.
        let waits = undecided
            .iter()
            .find(|(rights, _)| may_have(rights, &live.key) && !declares(&live.key.kind));
        let lines = waits.map(|(_, message)| line(&live.key, Why::Transferring, message));
        plan.report.extend(lines);
        waits.is_none()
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
