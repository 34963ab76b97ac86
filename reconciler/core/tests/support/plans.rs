//! Plans of small commits, and what tests read of them.

use kelson_model::id::Revision;
use kelson_model::reason::HoldReason;
use kelson_model::source::{Held, Release};
use kelson_reconciler_core::manifest::{Kinds, LoadedCommit};
pub(crate) use kelson_reconciler_core::observed::Observed;
use kelson_reconciler_core::observed::ObservedObject;
use kelson_reconciler_core::plan::{Comparison, Plan, PlanContext, StepKind};
use kelson_reconciler_core::render::{FileContents, plan_lines};

use super::{load_commit, service};

/// The plan of one who remembers nothing.
pub(crate) fn plan(loaded: &LoadedCommit, observed: &Observed, context: PlanContext<'_>) -> Plan {
    let compared = Comparison::new(loaded, observed, context);
    kelson_reconciler_core::plan::plan(loaded, &compared, context)
}

pub(crate) fn change_all(observed: &mut Observed, change: impl Fn(&mut ObservedObject)) {
    for key in observed.clone().keys() {
        change(observed.get_mut(key).unwrap());
    }
}

/// One Service of each name, in a file of its own.
pub(crate) fn services(names: &[&str]) -> LoadedCommit {
    let texts: Vec<(String, String)> = names
        .iter()
        .map(|name| (format!("{name}.yaml"), service(name)))
        .collect();
    let commit: Vec<(&str, &[u8])> = texts
        .iter()
        .map(|(path, text)| (path.as_str(), text.as_bytes()))
        .collect();
    load_commit(&commit)
}

pub(crate) fn revision(digit: char) -> Revision {
    digit.to_string().repeat(40).parse().unwrap()
}

/// The plan from revision a to revision b.
pub(crate) fn plan_in(
    loaded: &LoadedCommit,
    observed: &Observed,
    released: &[Release],
    is_rewritten: bool,
) -> Plan {
    let (newest, applied) = (revision('b'), revision('a'));
    plan(
        loaded,
        observed,
        PlanContext {
            source: "dev",
            revision: Some(&newest),
            applied: Some(&applied),
            is_rewritten,
            released,
            ..PlanContext::default()
        },
    )
}

/// The plan of revision b, with the effects that depend on kinds.
pub(crate) fn plan_with(
    loaded: &LoadedCommit,
    observed: &Observed,
    kinds: &Kinds,
    released: &[Release],
) -> Plan {
    let context = PlanContext {
        source: "dev",
        revision: Some(&revision('b')),
        kinds: Some(kinds),
        released,
        ..PlanContext::default()
    };
    plan(loaded, observed, context)
}

/// A user's confirmation of a hold, as the kernel records it.
pub(crate) fn release(held: &Held) -> Release {
    Release {
        reason: held.reason.clone(),
        digest: held.digest.clone().unwrap(),
    }
}

/// The deletions of a plan, with what holds them.
pub(crate) fn deletions(plan: &Plan) -> Vec<(&str, Option<&str>)> {
    let deletions = plan.steps.iter().filter(|it| it.kind == StepKind::Delete);
    deletions
        .map(|step| {
            (
                step.object.name.as_str(),
                step.held.as_ref().map(HoldReason::word),
            )
        })
        .collect()
}

/// The lines of the rendered plan.
pub(crate) fn rendered_lines(plan: &Plan, texts: &FileContents) -> Vec<String> {
    plan_lines(plan, texts)
        .into_iter()
        .map(|line| line.text)
        .collect()
}
