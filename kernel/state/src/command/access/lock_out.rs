//! Denies a subject all access, regardless of its credentials.

use kelson_model::access::{Role, Subject};
use kelson_model::code::Code;
use kelson_model::id::MemberId;
use kelson_model::request::Refusal;
use kelson_model::time::WallTime;

use crate::access_scope::AccessScope;
use crate::command::ClientCommand;
use crate::context::Context;
use crate::record::{LOCKOUT_DURATION, Lockout, MAX_LOCKOUTS};
use crate::reply::{Reply, refusal};
use crate::state::State;

/// Locks out a user, node or group.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct LockOut {
    /// The subject to lock out.
    pub who: Subject,
}

form!(LockOut { who });

impl ClientCommand for LockOut {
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
    command: &LockOut,
) -> Result<Reply, Refusal> {
    let who = &command.who;
    let member: Option<MemberId> = who.as_str().parse().ok();
    if member.is_some_and(|member| state.active_members().any(|known| known.id == member)) {
        return Err(refusal(
            Code::GrantRefused,
            format!("{who} is a member of the cluster"),
            format!("remove it to revoke its access: kelson members remove {who}"),
        ));
    }
    if state.lockouts.len() >= MAX_LOCKOUTS {
        state.drop_expired_lockouts(context.wall);
    }
    if state.lockouts.len() >= MAX_LOCKOUTS && !state.lockouts.contains_key(who) {
        return Err(refusal(
            Code::RequestLimitExceeded,
            format!("the limit of {MAX_LOCKOUTS} locked-out names is reached"),
            "unlock some: kelson access unlock",
        ));
    }
    // All credentials that the cluster issued have expired by then. An identity provider can issue
    // new ones indefinitely, so its users and groups stay locked.
    let is_own = !who.as_str().contains(':');
    let until = is_own.then(|| WallTime(context.wall.0.saturating_add(LOCKOUT_DURATION.0)));
    state.push_event(context.event("LockedOut", None, format!("{who} is locked out")));
    let lockout = Lockout {
        by: context.principal.clone(),
        created: context.wall,
        until,
    };
    state.put_lockout(who.clone(), lockout);
    Ok(context.done(None))
}
