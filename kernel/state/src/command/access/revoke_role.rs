//! Revokes role grants.

use kelson_model::access::{Role, Subject};
use kelson_model::code::Code;
use kelson_model::object::Namespace;
use kelson_model::request::Refusal;

use super::audit_target::in_namespace;
use crate::access_scope::AccessScope;
use crate::command::ClientCommand;
use crate::context::Context;
use crate::record::GrantKey;
use crate::reply::{Reply, refusal};
use crate::state::State;

/// Revokes a grant. Roles in certificates and tokens are unaffected.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct RevokeRole {
    /// The grantee.
    pub who: Subject,
    /// The grant's namespace; `None` revokes all of the subject's grants.
    pub namespace: Option<Namespace>,
}

form!(RevokeRole { who, namespace });

impl ClientCommand for RevokeRole {
    fn required_role(&self, _: &State) -> (Role, AccessScope) {
        let scope = AccessScope::for_namespace(self.namespace.as_ref());
        (Role::Admin, scope)
    }

    fn audit_target(&self) -> Option<String> {
        let place = in_namespace(self.namespace.as_ref());
        Some(format!("{}{place}", self.who))
    }
}

pub(crate) fn apply(
    state: &mut State,
    context: &Context,
    command: &RevokeRole,
) -> Result<Reply, Refusal> {
    let RevokeRole { who, namespace } = command;
    let is_selected = |key: &&GrantKey| namespace.is_none() || key.namespace == *namespace;
    let granted = state.grants_of(who).map(|(key, _)| key);
    let selected: Vec<GrantKey> = granted.filter(is_selected).cloned().collect();
    if selected.is_empty() {
        return Err(refusal(
            Code::GrantRefused,
            format!("{who} has no role grant in that scope"),
            "see `kelson access list`; to revoke a token, use `kelson token revoke`",
        ));
    }
    for key in &selected {
        state.push_event(context.event(
            "RoleRevoked",
            None,
            format!("the role of {key} was revoked"),
        ));
        state.drop_grant(key);
    }
    Ok(context.done(None))
}
