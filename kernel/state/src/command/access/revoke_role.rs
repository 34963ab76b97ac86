//! Revokes role grants.

use kelson_model::access::Subject;
use kelson_model::code::Code;
use kelson_model::object::Namespace;
use kelson_model::request::Refusal;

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
