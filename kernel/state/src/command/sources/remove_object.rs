//! Removes an orphan or a manually declared source.

use kelson_model::access::Role;
use kelson_model::code::Code;
use kelson_model::declared::{MANUAL_OWNER, RESERVED_KINDS};
use kelson_model::history::{Happening, Outcome};
use kelson_model::object::ObjectKey;
use kelson_model::request::{Refusal, RemoveObject};

use crate::access_scope::AccessScope;
use crate::command::ClientCommand;
use crate::context::Context;
use crate::lifecycle::{delete_unused_frameworks, remove_object};
use crate::reply::{Reply, refusal};
use crate::state::State;

form!(RemoveObject { object });

impl ClientCommand for RemoveObject {
    fn required_role(&self, _: &State) -> (Role, AccessScope) {
        if RESERVED_KINDS.contains(&&*self.object.kind) {
            return (Role::Admin, AccessScope::ClusterWide);
        }
        (Role::Operator, AccessScope::for_object(&self.object))
    }

    fn audit_target(&self) -> Option<String> {
        Some(self.object.to_string())
    }

    fn changed_objects<'a>(&'a self, _: &'a State) -> Vec<&'a ObjectKey> {
        vec![&self.object]
    }
}

pub(crate) fn apply(
    state: &mut State,
    context: &Context,
    command: &RemoveObject,
) -> Result<Reply, Refusal> {
    let key = &command.object;
    let Some(object) = state.objects.get(key).filter(|it| !it.is_removed) else {
        let message = format!("there is no {key}");
        return Err(refusal(Code::NoSuchObject, message, "see `kelson status`"));
    };
    let owner = object.source.clone().unwrap_or_default();
    if owner != MANUAL_OWNER && !state.is_orphan(object) {
        let message = format!("{key} is managed by the source {owner}");
        let hint = "remove its manifest from git";
        return Err(refusal(Code::OwnedBySource, message, hint));
    }
    let changes = remove_object(state, context, key).map(|(_, change)| change);
    delete_unused_frameworks(state);
    let message = format!("{key} was removed manually");
    state.push_history(Happening {
        changes: changes.into_iter().collect(),
        ..context.history_row(&owner, None, Outcome::Removed, &message)
    });
    Ok(context.done(None))
}
