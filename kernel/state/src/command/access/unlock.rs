//! Lifts a lockout. The subject regains its previous access.

use kelson_model::access::{Role, Subject};
use kelson_model::code::Code;
use kelson_model::request::Refusal;

use crate::access_scope::AccessScope;
use crate::command::ClientCommand;
use crate::context::Context;
use crate::reply::{Reply, refusal};
use crate::state::State;

/// Unlocks a subject.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Unlock {
    /// The subject to unlock.
    pub who: Subject,
}

form!(Unlock { who });

impl ClientCommand for Unlock {
    fn required_role(&self, _: &State) -> (Role, AccessScope) {
        (Role::Admin, AccessScope::ClusterWide)
    }

    fn audit_target(&self) -> Option<String> {
        Some(self.who.to_string())
    }
}

pub(crate) fn apply(
    state: &mut State,
    context: &Context,
    command: &Unlock,
) -> Result<Reply, Refusal> {
    let who = &command.who;
    if !state.lockouts.contains_key(who) {
        let message = format!("{who} is not locked out");
        return Err(refusal(
            Code::GrantRefused,
            message,
            "see `kelson access list`",
        ));
    }
    state.drop_lockout(who);
    state.push_event(context.event("LetIn", None, format!("{who} is unlocked")));
    Ok(context.done(None))
}
