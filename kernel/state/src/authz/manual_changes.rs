//! Manual changes: what Policies see of one, and whether a team would work around a cluster-wide
//! operator's pin or suspension with it.

use kelson_model::object::ObjectKey;
use kelson_model::request::Refusal;
use kelson_model::spec::Spec;

use crate::command::{Command, Proposer, set_at};
use crate::context::Context;
use crate::lifecycle::rollback::{UndoTarget, checked_target};
use crate::state::State;

impl Command {
    /// The object that an edit or a rollback changes, and its new specification. `None` for other
    /// commands, for a revert to git, and if `apply` will reject it.
    pub fn manual_change(&self, state: &State) -> Option<(&ObjectKey, Spec)> {
        if let Self::UndoRollout(undo) = self {
            let object = state.objects.get(&undo.object)?;
            let target = checked_target(state, object, UndoTarget::Generation(undo.to)).ok()?;
            let reader = state.template_reader(&undo.object);
            return Some((&undo.object, object.spec_after_restore(target, reader)));
        }
        let Self::SetField(set) = self else {
            return None;
        };
        let mut spec = state.objects.get(&set.object)?.spec.value();
        set_at(&mut spec, set.path.strip_prefix("/spec")?, &set.value)?;
        Some((&set.object, spec.into()))
    }

    /// Checks the request of a caller who has only a namespace role.
    ///
    /// # Errors
    /// It changes an object that is under a cluster-wide operator's override.
    pub(crate) fn check_team_change(
        &self,
        state: &State,
        context: &Context,
    ) -> Result<(), Refusal> {
        // An external autoscaler keeps the count that git leaves to it.
        if let Self::SetField(set) = self
            && let Some(object) = state.objects.get(&set.object)
            && object
                .lifecycle
                .is_owned_by(&set.path, &context.principal.actor)
            && let Some(pointer) = set.path.strip_prefix("/spec")
            && state.template_reader(&set.object).is_count(pointer)
        {
            return Ok(());
        }
        let Proposer::Client(command) = self.proposer() else {
            return Ok(());
        };
        let mut changed = command.changed_objects(state).into_iter();
        changed.try_for_each(|key| state.check_team_change(key, context.wall))
    }
}
