//! Checks manual changes against the Policies, before they are proposed.
//!
//! The reconciler owns the rule language, so the host supplies the evaluator.
//!
//! *Caveats*: the check reads this member's state, so it can miss a Policy or another edit that is
//! committed at the same moment. `apply` never evaluates a rule.

use kelson_kernel_runtime::blocking::blocking;
use kelson_model::access::Role;
use kelson_model::code::Code;
use kelson_model::declared::POLICY;
use kelson_model::object::ObjectKey;
use kelson_model::request::Refusal;
use kelson_model::spec::Spec;
use kelson_state::State;
use kelson_state::authz::{AccessScope, Requester};
use kelson_state::command::Command;

use super::kernel::Kernel;

/// Lists the Policies that deny an existing object this specification, each with its message.
pub type PolicyEvaluator = fn(&State, &ObjectKey, &Spec) -> Vec<(ObjectKey, String)>;

/// What a request wants if a Policy denies it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum OnDenial {
    Refuse,
    /// Only an administrator of the cluster may ask for this.
    Override,
}

/// The refusal of a manual change that a Policy denies.
pub(super) async fn refusal(
    kernel: &Kernel,
    who: &Requester,
    state: &State,
    command: &Command,
    on_denial: OnDenial,
) -> Option<Refusal> {
    let evaluate = kernel.policy_evaluator()?;
    let (key, spec) = command.manual_change(state)?;
    state.objects_of_kind(POLICY).next()?;
    let (key, snapshot) = (key.clone(), state.clone());
    let is_undo = matches!(command, Command::UndoRollout(_));
    let denial = blocking(move || first_denial(evaluate, &snapshot, &key, &spec, is_undo)).await;
    let message =
        denial.unwrap_or_else(|it| Some(format!("cannot evaluate the Policies: {it}")))?;
    if on_denial == OnDenial::Refuse {
        let hint = "nothing was changed; an administrator of the cluster can add --anyway";
        return Some(Refusal {
            code: Code::PolicyDenies.into(),
            message,
            hint: hint.to_owned(),
        });
    }
    let rules = kernel.rules(state);
    let denied = rules
        .authorize(who, &[Role::Admin], &AccessScope::ClusterWide)
        .err();
    match &denied {
        Some(refusal) => kernel.record_denial(who, command.name(), refusal),
        None => tracing::warn!(denial = message, "an administrator overrides a Policy"),
    }
    denied
}

/// A workload that already breaks a Policy can still be scaled down or rolled back.
fn first_denial(
    evaluate: PolicyEvaluator,
    state: &State,
    key: &ObjectKey,
    spec: &Spec,
    is_undo: bool,
) -> Option<String> {
    let before = &state.objects.get(key).filter(|it| it.spec != *spec)?.spec;
    let mut denials = evaluate(state, key, spec);
    if !denials.is_empty() && (is_undo || only_lowers_count(state, key, before, spec).is_some()) {
        let known = evaluate(state, key, before);
        denials.retain(|(policy, _)| known.iter().all(|it| it.0 != *policy));
    }
    denials.into_iter().next().map(|(_, message)| message)
}

fn only_lowers_count(state: &State, key: &ObjectKey, before: &Spec, after: &Spec) -> Option<()> {
    let (_, kind) = state
        .framework_for(&key.kind, &key.namespace)?
        .kind(&key.kind)?;
    let pointer = kind.count.as_deref()?;
    let (mut before, mut after) = (before.value(), after.value());
    let old = before.pointer_mut(pointer)?.take().as_u64()?;
    let new = after.pointer_mut(pointer)?.take().as_u64()?;
    (new < old && before == after).then_some(())
}
