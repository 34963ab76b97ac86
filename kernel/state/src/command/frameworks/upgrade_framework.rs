//! Replaces a framework's component and starts its probation.

use std::sync::Arc;

use kelson_model::code::Code;
use kelson_model::id::Digest;
use kelson_model::quantity::Millis;
use kelson_model::request::Refusal;

use super::install_framework;
use super::install_framework::{InstallFramework, activation_error};
use crate::context::Context;
use crate::record::{DryRun, Probation};
use crate::reply::{Reply, refusal};
use crate::state::State;

/// Activates a new component, retaining the previous one for rollback.
#[derive(Debug, Clone, PartialEq)]
pub struct UpgradeFramework {
    /// The new component.
    pub install: InstallFramework,
    /// The component that the dry run compared it with.
    pub replaces: Digest,
    /// The result of the dry run.
    pub dry_run: DryRun,
    /// The period in which a failure causes a rollback.
    pub probation: Millis,
}

form!(UpgradeFramework {
    install,
    replaces,
    dry_run,
    probation
});

pub(crate) fn apply(
    state: &mut State,
    context: &Context,
    command: &UpgradeFramework,
) -> Result<Reply, Refusal> {
    let (install, key) = (&command.install, &command.install.key);
    let before = state.frameworks.get(key).map(Arc::clone);
    let is_unchanged = state.objects.get(key).map(|it| it.generation) == install.generation;
    let before =
        before.filter(|it| is_unchanged && it.component.as_ref() == Some(&command.replaces));
    let Some(before) = before else {
        let message = format!("{key} has changed since the dry run");
        return Err(refusal(
            Code::NoSuchObject,
            message,
            "the upgrade is retried automatically",
        ));
    };
    let is_new = activation_error(state, install).is_none()
        && !state.is_rollback_target(key, &install.component);
    let reply = install_framework::apply(state, context, install)?;
    if is_new {
        // A component that has not passed its own probation is not a rollback target.
        let proven = state.probations.get(key).map(|it| Arc::clone(&it.before));
        if proven.is_none() {
            state.change_seats(key, |seat| seat.pairs_before = seat.pairs.clone());
        }
        let before = proven.unwrap_or(before);
        let probation = Probation {
            before,
            since: context.index,
            until: context.now.after(command.probation),
            dry_run: command.dry_run.clone(),
        };
        state.put_probation(key, Some(probation));
    }
    Ok(reply)
}
