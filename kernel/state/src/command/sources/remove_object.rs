//! Removes an orphan or a manually declared source.

use kelson_model::code::Code;
use kelson_model::declared::MANUAL_OWNER;
use kelson_model::history::{Happening, Outcome};
use kelson_model::request::{Refusal, RemoveObject};

use crate::context::Context;
use crate::lifecycle::{delete_unused_frameworks, remove_object};
use crate::reply::{Reply, refusal};
use crate::state::State;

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
