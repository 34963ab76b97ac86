//! Requests an immediate fetch of a source. It goes through the log, so that any member can receive
//! a webhook and the leader learns of it.

use kelson_model::access::Role;
use kelson_model::declared::source_key;
use kelson_model::request::{AskFetch, Refusal};
use kelson_model::source::SourceRecord;

use super::set_override::no_source;
use crate::access_scope::AccessScope;
use crate::command::ClientCommand;
use crate::context::Context;
use crate::reply::Reply;
use crate::state::State;

form!(AskFetch { source as Name });

impl ClientCommand for AskFetch {
    fn required_role(&self, _: &State) -> (Role, AccessScope) {
        let declaring = source_key(&self.source).map(|key| key.namespace);
        (
            Role::Operator,
            AccessScope::for_namespace(declaring.as_ref()),
        )
    }

    fn audit_target(&self) -> Option<String> {
        None
    }
}

pub(crate) fn apply(
    state: &mut State,
    context: &Context,
    command: &AskFetch,
) -> Result<Reply, Refusal> {
    let name = &command.source;
    let record = match state.sources.get(name) {
        Some(record) => SourceRecord::clone(record),
        // Its first fetch may have begun before the push.
        None if state.declaration(name).is_some() => SourceRecord::default(),
        None => return Err(no_source(name)),
    };
    state.put_source(SourceRecord {
        name: name.clone(),
        asked: context.index,
        ..record
    });
    Ok(context.done(None))
}
