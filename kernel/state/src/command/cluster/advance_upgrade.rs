//! Performs the steps of a cluster upgrade that are due.

use kelson_model::cluster::CLUSTER;

use super::change_upgrade::ChangeUpgrade;
use super::set_cluster_version::raise_version;
use crate::command::Command;
use crate::context::Context;
use crate::reply::Reply;
use crate::state::State;
use crate::upgrade::{AdvanceUpgrade, UpgradePlan, plan_upgrade};

form!(AdvanceUpgrade { leader, present });

pub(crate) fn apply(state: &mut State, context: &Context, command: &AdvanceUpgrade) -> Reply {
    let plan = plan_upgrade(state, command, context.now);
    apply_plan(state, context, plan)
}

/// Like `apply`, for when the leader has not verified that a member may restart. If a restart is
/// due by now, nothing happens, and the leader's next check finds it.
pub(crate) fn apply_without_restart(
    state: &mut State,
    context: &Context,
    view: &AdvanceUpgrade,
) -> Reply {
    let plan = plan_upgrade(state, view, context.now);
    match plan.released_member {
        Some(_) => context.done(None),
        None => apply_plan(state, context, plan),
    }
}

fn apply_plan(state: &mut State, context: &Context, plan: UpgradePlan) -> Reply {
    state.put_upgrade(plan.upgrade);
    for (reason, message) in plan.events {
        emit_cluster_event(state, context, reason, message);
    }
    if let Some(version) = plan.version {
        raise_version(state, context, version);
    }
    context.done(None)
}

/// Emits an event for the Cluster object.
pub(crate) fn emit_cluster_event(
    state: &mut State,
    context: &Context,
    reason: &str,
    message: String,
) {
    let key = state.objects_of_kind(CLUSTER).next().map(|(key, _)| key);
    let event = context.event(reason, key, message);
    state.push_event(event);
}

impl UpgradePlan {
    /// The command that performs these steps. Other entries may precede it, so it can restart a
    /// member only if this plan does, in which case the leader runs stricter checks.
    pub fn command(&self, view: AdvanceUpgrade) -> Command {
        match self.released_member {
            Some(_) => Command::AdvanceUpgrade(view),
            None => Command::ChangeUpgrade(Box::new(ChangeUpgrade::AdvanceWithoutRestart(view))),
        }
    }
}
