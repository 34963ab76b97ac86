//! EndProbation: a new component stays, or the one before it comes back with the pairs that it left.

use std::sync::Arc;

use kelson_model::code::Code;
use kelson_model::framework::FaultCause;
use kelson_model::id::{Digest, Index};
use kelson_model::object::ObjectKey;
use kelson_model::request::Refusal;

use super::commit_turn::pair_size;
use super::install_framework::{self, FailFramework, InstallFramework, framework_objection};
use crate::context::Context;
use crate::record::Framework;
use crate::reply::{Reply, refusal};
use crate::report::names;
use crate::state::State;

/// Ends the probation of a framework's component.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct EndProbation {
    /// The framework's object.
    pub key: ObjectKey,
    /// The entry with which it has begun.
    pub since: Index,
    /// How the component has failed; absent: it stays.
    pub failure: Option<String>,
}

pub(super) fn apply(
    state: &mut State,
    context: &Context,
    command: &EndProbation,
) -> Result<Reply, Refusal> {
    let key = &command.key;
    let is_due = command.failure.is_some() || state.has_served(key, context.now);
    let probation = state.probations.get(key);
    let probation = probation.filter(|it| is_due && it.since == command.since);
    let Some((probation, failed)) = probation.zip(state.frameworks.get(key)) else {
        let message = format!("{key} has no such probation, or has not served it");
        return Err(refusal(Code::NoSuchObject, message, "nothing was changed"));
    };
    let (before, failed) = (install_of(&probation.before), Arc::clone(failed));
    let name = &key.name;
    let (reason, message) = match (&command.failure, before) {
        (Some(failure), Some(before)) => match framework_objection(state, &before) {
            None => return go_back(state, context, &before, &failed, failure),
            Some((_, why)) => (
                "FrameworkFailed",
                format!("framework {name} fails and cannot go back, since {why}: {failure}"),
            ),
        },
        _ => (
            "ProbationPassed",
            format!("the component of framework {name} has passed its probation"),
        ),
    };
    state.push_event(context.event(reason, Some(key), message));
    state.close_probation(key);
    Ok(context.done(None))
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

fn go_back(
    state: &mut State,
    context: &Context,
    before: &InstallFramework,
    failed: &Framework,
    failure: &str,
) -> Result<Reply, Refusal> {
    let key = &before.key;
    state.change_seats(key, |seat| {
        seat.pairs = seat.pairs_before.clone();
        let sizes = seat.pairs.iter().map(|(key, it)| pair_size(key, it.len()));
        seat.pairs_size = sizes.sum();
    });
    install_framework::apply(state, context, before)?;
    let component = failed.component.clone().unwrap_or(Digest::of(b""));
    let asked = state.objects.get(key).filter(|it| names(it, &component));
    let generation = asked.map(|it| it.generation);
    let fault = FailFramework {
        generation,
        ..FailFramework::new(key.clone(), component, FaultCause::WentBack, failure)
    };
    let reply = install_framework::apply_fault(state, context, &fault)?;
    // Git may name a third one by now, and why that is not in force is still what people ask.
    if let Some(known) = state.frameworks.get(key).filter(|_| generation.is_none()) {
        state.put_framework(Framework {
            fault: failed.fault.clone(),
            cause: failed.cause,
            fault_generation: failed.fault_generation,
            ..Framework::clone(known)
        });
    }
    Ok(reply)
}
