//! Grants a role in a namespace or cluster-wide.

use kelson_model::access::{Role, Subject};
use kelson_model::code::Code;
use kelson_model::id::{AgentId, MemberId};
use kelson_model::object::Namespace;
use kelson_model::request::Refusal;

use super::audit_target::in_namespace;
use crate::access_scope::AccessScope;
use crate::command::ClientCommand;
use crate::context::Context;
use crate::record::{Grant, GrantKey, MAX_GRANTS};
use crate::reply::{Reply, refusal};
use crate::state::State;

/// Grants a role, replacing any grant to the same subject in the same scope.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct GrantRole {
    /// The grantee.
    pub who: Subject,
    /// The role, which must be a user role.
    pub role: Role,
    /// Applies in this namespace and its descendants; `None` means cluster-wide.
    pub namespace: Option<Namespace>,
}

form!(GrantRole {
    who,
    role,
    namespace
});

impl ClientCommand for GrantRole {
    fn required_role(&self, _: &State) -> (Role, AccessScope) {
        // A namespace's administrator manages access to it.
        let scope = AccessScope::for_namespace(self.namespace.as_ref());
        (Role::Admin, scope)
    }

    fn audit_target(&self) -> Option<String> {
        let place = in_namespace(self.namespace.as_ref());
        Some(format!("{} {}{place}", self.who, self.role))
    }
}

pub(crate) fn apply(
    state: &mut State,
    context: &Context,
    command: &GrantRole,
) -> Result<Reply, Refusal> {
    let GrantRole {
        who,
        role,
        namespace,
    } = command;
    let is_node =
        who.as_str().parse::<AgentId>().is_ok() || who.as_str().parse::<MemberId>().is_ok();
    if is_node || !role.is_user_role() {
        return Err(refusal(
            Code::GrantRefused,
            format!("{who} cannot be given the role {role}"),
            "users can have the roles reader, operator and admin; a node's role comes from its certificate",
        ));
    }
    let key = GrantKey {
        who: who.clone(),
        namespace: namespace.clone(),
    };
    if state.grants.len() >= MAX_GRANTS && !state.grants.contains_key(&key) {
        return Err(refusal(
            Code::RequestLimitExceeded,
            format!("the limit of {MAX_GRANTS} role grants is reached"),
            "grant roles to groups, or revoke some: kelson access list",
        ));
    }
    let message = format!("{key} is {role}");
    state.push_event(context.event("RoleGranted", None, message));
    let grant = Grant {
        role: *role,
        by: context.principal.clone(),
        created: context.wall,
    };
    state.put_grant(key, grant);
    Ok(context.done(None))
}
