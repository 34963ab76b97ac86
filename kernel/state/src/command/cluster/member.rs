//! Admission and validation shared by the membership commands.

use kelson_model::code::Code;
use kelson_model::id::{Digest, MemberId};
use kelson_model::member::MemberDescription;
use kelson_model::request::Refusal;

use crate::context::Context;
use crate::record::MemberRecord;
use crate::reply::refusal;
use crate::state::State;
use crate::version::ensure_supported;

/// The member that bootstraps a cluster.
pub(crate) const BOOTSTRAP_MEMBER: MemberId = MemberId(1);
/// Maximum number of members at a time.
const MAX_MEMBERS: usize = 9;

/// Rejects a membership change.
pub(crate) fn refuse(message: impl Into<String>, hint: &str) -> Refusal {
    refusal(Code::MemberRefused, message, hint)
}

/// Assigns a member ID: the one already bound to its key, else the one reserved for its address,
/// else a new one. Without a key, the ID is reserved for the address.
pub(crate) fn admit(
    state: &mut State,
    context: &Context,
    key: Option<&Digest>,
    description: &MemberDescription,
) -> Result<MemberId, Refusal> {
    let is_known = |member: &MemberRecord| key.is_some() && member.key.as_ref() == key;
    let is_awaited = |member: &MemberRecord| {
        !member.is_removed()
            && member.key.is_none()
            && member.description.version.is_empty()
            && member.description.address == description.address
    };
    let find = |is: &dyn Fn(&MemberRecord) -> bool| {
        let mut members = state.members.values();
        members.find(|member| is(member)).map(|member| member.id)
    };
    let found = find(&is_known).or_else(|| find(&is_awaited));
    let id = match found {
        Some(id) => id,
        None if state.active_members().count() >= MAX_MEMBERS => {
            return Err(refuse(
                format!("this cluster has {MAX_MEMBERS} members already"),
                "remove one first: kelson members remove",
            ));
        }
        None => state.next_member(),
    };
    check(state, id, description)?;
    state.put_member(MemberRecord {
        id,
        key: key.cloned(),
        description: description.clone(),
        removed_at: None,
    });
    if found.is_none() {
        let MemberDescription { name, address, .. } = description;
        let message = format!("{id} ({name}) was admitted, at {address}");
        state.push_event(context.event("MemberAdmitted", None, message));
    }
    Ok(id)
}

/// Rejects a description that is invalid, belongs to a removed member, reports a binary that is too
/// old, or duplicates another member's name or address.
pub(crate) fn check(
    state: &State,
    id: MemberId,
    description: &MemberDescription,
) -> Result<(), Refusal> {
    if let Some(objection) = description.validation_error() {
        return Err(refuse(objection, "choose another with --name or --listen"));
    }
    let known = state.members.get(&id);
    if known.is_some_and(|known| known.is_removed()) {
        return Err(refuse(
            format!("{id} was removed from this cluster"),
            "a removed member must rejoin with an empty data directory",
        ));
    }
    // A member that has not joined yet has no version.
    if !description.version.is_empty() {
        ensure_supported(description.supports.newest, state.cluster_version)?;
    }
    for other in state.active_members().filter(|other| other.id != id) {
        let taken = if other.description.name == description.name {
            format!("the name {}", description.name)
        } else if other.description.address == description.address {
            format!("the address {}", description.address)
        } else {
            continue;
        };
        return Err(refuse(
            format!("{} has {taken}", other.id),
            "choose another with --name or --listen, or remove that member first",
        ));
    }
    Ok(())
}
