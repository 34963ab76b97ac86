//! Assigns an ID to a new member before it joins.

use kelson_model::access::Role;
use kelson_model::member::MemberDescription;
use kelson_model::request::Refusal;

use super::member;
use crate::access_scope::AccessScope;
use crate::command::ClientCommand;
use crate::context::Context;
use crate::reply::Reply;
use crate::state::State;

/// Reserves an ID for the first member that joins from this address.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct AdmitMember {
    /// Its description, which has no version until it joins.
    pub description: MemberDescription,
}

form!(AdmitMember { description });

impl ClientCommand for AdmitMember {
    fn required_role(&self, _: &State) -> (Role, AccessScope) {
        (Role::Admin, AccessScope::ClusterWide)
    }

    fn audit_target(&self) -> Option<String> {
        let description = &self.description;
        Some(format!("{} at {}", description.name, description.address))
    }
}

pub(crate) fn apply(
    state: &mut State,
    context: &Context,
    command: &AdmitMember,
) -> Result<Reply, Refusal> {
    let member = member::admit(state, context, None, &command.description)?;
    Ok(Reply::Admitted { member })
}
