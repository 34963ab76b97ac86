//! UpgradeFramework: another component takes over, on probation.

use std::sync::Arc;

use kelson_model::code::Code;
use kelson_model::framework::FaultCause;
use kelson_model::id::Digest;
use kelson_model::object::ObjectKey;
use kelson_model::quantity::Millis;
use kelson_model::request::Refusal;

use super::install_framework::{self, InstallFramework, framework_objection};
use crate::context::Context;
use crate::probation::{DryRun, Probation};
use crate::reply::{Reply, refusal};
use crate::state::State;

/// Puts a component in force in place of another, which can come back.
#[derive(Debug, Clone, PartialEq)]
pub struct UpgradeFramework {
    /// The new one.
    pub install: InstallFramework,
    /// The one that its dry run was held against.
    pub replaces: Digest,
    /// What that has come to.
    pub dry_run: DryRun,
    /// For how long it goes back where it fails.
    pub probation: Millis,
}

impl UpgradeFramework {
    /// Since which cluster version there are probations.
    pub const SINCE: u32 = 2;
}

/// Whether this generation of a Framework has failed in its probation: it is not tried again.
pub fn has_gone_back(state: &State, key: &ObjectKey, generation: Option<u64>) -> bool {
    let known = state.frameworks.get(key);
    known.is_some_and(|it| it.cause == FaultCause::WentBack && it.fault_generation == generation)
}

pub(super) fn apply(
    state: &mut State,
    context: &Context,
    command: &UpgradeFramework,
) -> Result<Reply, Refusal> {
    let (install, key) = (&command.install, &command.install.key);
    let before = state.frameworks.get(key).map(Arc::clone);
    let is_as_tried = state.objects.get(key).map(|it| it.generation) == install.generation
        && !has_gone_back(state, key, install.generation);
    let before =
        before.filter(|it| is_as_tried && it.component.as_ref() == Some(&command.replaces));
    let Some(before) = before else {
        let message = format!("{key} is not what it was in the dry run");
        return Err(refusal(Code::NoSuchObject, message, "it is tried again"));
    };
    let is_objected_to = framework_objection(state, install).is_some();
    let reply = install_framework::apply(state, context, install)?;
    if !is_objected_to {
        state.change_seats(key, |seat| seat.pairs_before = seat.pairs.clone());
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
