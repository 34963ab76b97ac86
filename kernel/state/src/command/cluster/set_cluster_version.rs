//! Raises the cluster version, which enables the features that all members now support.

use kelson_model::code::Code;
use kelson_model::request::Refusal;

use crate::context::Context;
use crate::lifecycle::{enable_by_default, fill_reservations, migrate};
use crate::reply::{Reply, refusal};
use crate::state::State;

/// Raises the cluster version.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct SetClusterVersion {
    /// The new version, which must be higher. Members that do not support it stop.
    pub version: u32,
}

form!(SetClusterVersion { version });

pub(crate) fn apply(
    state: &mut State,
    context: &Context,
    command: &SetClusterVersion,
) -> Result<Reply, Refusal> {
    let SetClusterVersion { version } = command;
    let current = state.cluster_version;
    if *version <= current {
        let message = format!("the cluster has version {current}, and {version} is not above it");
        return Err(refusal(
            Code::ClusterVersion,
            message,
            "the cluster version can only increase",
        ));
    }
    if state.is_version_held() {
        let message = "the cluster version cannot be raised until the upgrade's soak period ends";
        let hint = "see `kelson why Cluster/NAME`";
        return Err(refusal(Code::UpgradeRefused, message, hint));
    }
    raise_version(state, context, *version);
    Ok(context.done(None))
}

/// Adopts a higher cluster version.
pub(crate) fn raise_version(state: &mut State, context: &Context, version: u32) {
    let current = state.cluster_version;
    state.raise_cluster_version(version);
    // Setting it for the first time is not a change worth an event.
    if current > 0 {
        let message = format!("the cluster version is now {version} (was {current})");
        state.push_event(context.event("ClusterVersionRaised", None, message));
    } else {
        enable_by_default(state);
    }
    migrate(state, current);
    fill_reservations(state, context, None);
}
