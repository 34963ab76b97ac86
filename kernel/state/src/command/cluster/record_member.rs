//! Records a member's description each time it starts.

use kelson_model::id::MemberId;
use kelson_model::member::MemberDescription;
use kelson_model::request::Refusal;

use super::member::{BOOTSTRAP_MEMBER, check, refuse};
use crate::context::Context;
use crate::record::MemberRecord;
use crate::reply::Reply;
use crate::state::State;

/// Updates a member's description.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct RecordMember {
    /// The member.
    pub member: MemberId,
    /// Its self-description.
    pub description: MemberDescription,
}

form!(RecordMember {
    member,
    description
});

pub(crate) fn apply(
    state: &mut State,
    context: &Context,
    command: &RecordMember,
) -> Result<Reply, Refusal> {
    let key = match state.members.get(&command.member) {
        Some(known) => known.key.clone(),
        // The bootstrap member was never admitted.
        None if command.member == BOOTSTRAP_MEMBER => None,
        None => {
            return Err(refuse(
                format!("{} is not a member of this cluster", command.member),
                "see `kelson members`",
            ));
        }
    };
    check(state, command.member, &command.description)?;
    let record = MemberRecord {
        id: command.member,
        key,
        description: command.description.clone(),
        removed_at: None,
    };
    if state.members.get(&command.member).map(AsRef::as_ref) != Some(&record) {
        state.put_member(record);
    }
    Ok(context.done(None))
}
