//! AdvanceUpgrade: takes the steps of an upgrade that are due.

use kelson_model::cluster::CLUSTER;

use super::change_upgrade::ChangeUpgrade;
use super::set_cluster_version::raise;
use crate::command::catalogue::Command;
use crate::context::Context;
use crate::reply::Reply;
use crate::state::State;
use crate::upgrade::{AdvanceUpgrade, Outlook, plan_upgrade};

pub(crate) fn apply(state: &mut State, context: &Context, command: &AdvanceUpgrade) -> Reply {
    let outlook = plan_upgrade(state, command, context.now);
    take_steps(state, context, outlook)
}

/// The same where the leader has not made sure that a member may go. If one would by now, nothing
/// is done, and its next look finds that.
pub(crate) fn apply_glance(state: &mut State, context: &Context, sight: &AdvanceUpgrade) -> Reply {
    let outlook = plan_upgrade(state, sight, context.now);
    match outlook.lets_go {
        Some(_) => context.done(None),
        None => take_steps(state, context, outlook),
    }
}

fn take_steps(state: &mut State, context: &Context, outlook: Outlook) -> Reply {
    state.put_upgrade(outlook.upgrade);
    for (reason, message) in outlook.events {
        tell(state, context, reason, message);
    }
    if let Some(version) = outlook.version {
        raise(state, context, version);
    }
    context.done(None)
}

/// Makes an event of the Cluster.
pub(crate) fn tell(state: &mut State, context: &Context, reason: &str, message: String) {
    let key = state.objects_of_kind(CLUSTER).next().map(|(key, _)| key);
    let event = context.event(reason, key, message);
    state.push_event(event);
}

impl Outlook {
    /// The entry that takes these steps. Others may come before it, so it lets a member go only
    /// where this does: for that the leader looks more closely.
    pub fn command(&self, sight: AdvanceUpgrade) -> Command {
        match self.lets_go {
            Some(_) => Command::AdvanceUpgrade(sight),
            None => Command::ChangeUpgrade(Box::new(ChangeUpgrade::Glance(sight))),
        }
    }
}
