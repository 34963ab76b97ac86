//! AdmitMember: gives a further member its id before it comes.

use kelson_model::member::MemberDescription;
use kelson_model::request::Refusal;

use super::member;
use crate::context::Context;
use crate::reply::Reply;
use crate::state::State;

/// Makes room for a member: the one that joins from this address first.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct AdmitMember {
    /// What is known of it; it has no version before it comes.
    pub description: MemberDescription,
}

pub(crate) fn apply(
    state: &mut State,
    context: &Context,
    command: &AdmitMember,
) -> Result<Reply, Refusal> {
    let member = member::admit(state, context, None, &command.description)?;
    Ok(Reply::Admitted { member })
}
