//! Revokes a token.

use kelson_model::access::Role;
use kelson_model::code::Code;
use kelson_model::id::TokenId;
use kelson_model::request::Refusal;

use crate::access_scope::AccessScope;
use crate::command::ClientCommand;
use crate::context::Context;
use crate::reply::{Reply, refusal};
use crate::state::State;

/// Revokes a token. Nodes that joined with it are unaffected.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct RevokeToken {
    /// The token to revoke.
    pub token: TokenId,
}

form!(RevokeToken { token });

impl ClientCommand for RevokeToken {
    fn required_role(&self, state: &State) -> (Role, AccessScope) {
        let token = state.tokens.get(&self.token);
        let namespace = token.and_then(|token| token.namespace.as_ref());
        (Role::Admin, AccessScope::for_namespace(namespace))
    }

    fn audit_target(&self) -> Option<String> {
        Some(self.token.to_string())
    }
}

pub(crate) fn apply(
    state: &mut State,
    context: &Context,
    command: &RevokeToken,
) -> Result<Reply, Refusal> {
    let id = command.token;
    if !state.tokens.contains_key(&id) {
        let message = format!("there is no token {id}");
        return Err(refusal(
            Code::TokenRefused,
            message,
            "see `kelson token list`",
        ));
    }
    state.drop_token(id);
    state.push_event(context.event("TokenRevoked", None, format!("{id} was revoked")));
    Ok(context.done(None))
}
