//! Removes a member permanently.

use kelson_model::access::Role;
use kelson_model::id::MemberId;
use kelson_model::request::Refusal;

use super::member::refuse;
use crate::access_scope::AccessScope;
use crate::command::ClientCommand;
use crate::context::Context;
use crate::record::MemberRecord;
use crate::reply::Reply;
use crate::state::State;

/// Removes a member and revokes its join token. Its record stays, so that it can learn of its
/// removal.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct RemoveMember {
    /// The member to remove.
    pub member: MemberId,
}

form!(RemoveMember { member });

impl ClientCommand for RemoveMember {
    fn required_role(&self, _: &State) -> (Role, AccessScope) {
        (Role::Admin, AccessScope::ClusterWide)
    }

    fn audit_target(&self) -> Option<String> {
        Some(self.member.to_string())
    }
}

pub(crate) fn apply(
    state: &mut State,
    context: &Context,
    command: &RemoveMember,
) -> Result<Reply, Refusal> {
    let id = command.member;
    let Some(known) = state.members.get(&id).cloned() else {
        return Err(refuse(
            format!("{id} is not a member of this cluster"),
            "see `kelson members`",
        ));
    };
    if known.is_removed() {
        return Ok(context.done(None));
    }
    if state.active_members().all(|member| member.id == id) {
        return Err(refuse(
            format!("{id} is the only member"),
            "a cluster needs at least one member",
        ));
    }
    state.push_event(context.event(
        "MemberRemoved",
        None,
        format!("{id} ({}) was removed", known.description.name),
    ));
    // With its join token, the node could obtain the CA key again.
    let tokens = state.tokens.values();
    let of_members = tokens.filter(|token| token.role == Role::Member);
    let join_tokens = of_members.filter(|token| token.joined.iter().any(|one| one.id == id.0));
    for token in join_tokens.map(|token| token.id).collect::<Vec<_>>() {
        state.drop_token(token);
    }
    state.put_member(MemberRecord {
        removed_at: Some(context.now),
        ..(*known).clone()
    });
    Ok(context.done(None))
}
