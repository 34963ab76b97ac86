//! Ends a probation: confirms the new component, or restores the previous one with its key-value
//! state.

use std::sync::Arc;

use kelson_model::code::Code;
use kelson_model::framework::FrameworkFailureCause;
use kelson_model::id::{Digest, Index};
use kelson_model::object::ObjectKey;
use kelson_model::request::Refusal;

use super::install_framework::{
    FailFramework, InstallFramework, activate, activation_error, clear_failure, record_failure,
};
use crate::context::Context;
use crate::object::references_component;
use crate::record::Framework;
use crate::reply::{Reply, refusal};
use crate::state::State;

/// Ends the probation of a framework's component.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct EndProbation {
    /// The framework's object.
    pub key: ObjectKey,
    /// The entry that started the probation.
    pub since: Index,
    /// Why the component failed; `None` if it passed.
    pub failure: Option<String>,
}

form!(EndProbation {
    key,
    since,
    failure
});

pub(crate) fn apply(
    state: &mut State,
    context: &Context,
    command: &EndProbation,
) -> Result<Reply, Refusal> {
    let key = &command.key;
    let is_due = command.failure.is_some() || state.is_probation_complete(key, context.now);
    let probation = state.probations.get(key);
    let probation = probation.filter(|it| is_due && it.since == command.since);
    let Some((probation, candidate)) = probation.zip(state.frameworks.get(key)) else {
        let message = format!("{key} has no such probation, or it is not over yet");
        return Err(refusal(Code::NoSuchObject, message, "nothing was changed"));
    };
    let (before, candidate) = (install_of(&probation.before), Arc::clone(candidate));
    match command.failure.as_ref().zip(before) {
        Some((failure, before)) => roll_back(state, context, &before, &candidate, failure),
        None => pass(state, context, &candidate),
    }
    Ok(context.done(None))
}

fn pass(state: &mut State, context: &Context, candidate: &Framework) {
    let (key, name) = (&candidate.key, &candidate.key.name);
    let message = format!("the component of framework {name} has passed its probation");
    state.push_event(context.event("ProbationPassed", Some(key), message));
    state.close_probation(key);
    // It may have failed temporarily while a rollback was impossible.
    let is_own = candidate.fault.as_ref().map(|(of, _)| of) == candidate.component.as_ref();
    if is_own && candidate.cause.is_transient() {
        clear_failure(state, candidate);
    }
}

fn install_of(before: &Framework) -> Option<InstallFramework> {
    Some(InstallFramework {
        key: before.key.clone(),
        component: before.component.clone()?,
        description: before.description.as_deref()?.clone(),
        namespaces: before.namespaces.clone(),
        limits: before.limits.clone(),
        config: before.config.to_string(),
        is_built_in: false,
        ceiling: None,
        generation: None,
    })
}

/// Restores the previous component. If that is impossible, the probation continues and the next
/// aborted turn retries.
fn roll_back(
    state: &mut State,
    context: &Context,
    before: &InstallFramework,
    failed: &Framework,
    failure: &str,
) {
    let key = &before.key;
    let (cause, reason) = match activation_error(state, before) {
        Some((_, why)) => {
            let reason = format!(
                "its turns are aborted, and the previous component cannot be restored: {why}"
            );
            (FrameworkFailureCause::Held, reason)
        }
        None => {
            activate(state, context, before);
            (FrameworkFailureCause::WentBack, failure.to_owned())
        }
    };
    let component = failed.component.clone().unwrap_or(Digest::of(b""));
    let asked = state
        .objects
        .get(key)
        .filter(|it| references_component(it, &component));
    let generation = asked.map(|it| it.generation);
    let fault = FailFramework {
        generation,
        ..FailFramework::new(key.clone(), component, cause, &reason)
    };
    record_failure(state, context, &fault);
    // Git may reference a third component by now, and users still need to see why that one is not
    // active.
    if let Some(known) = state.frameworks.get(key).filter(|_| generation.is_none()) {
        state.put_framework(Framework {
            fault: failed.fault.clone(),
            cause: failed.cause,
            fault_generation: failed.fault_generation,
            ..Framework::clone(known)
        });
    }
}
