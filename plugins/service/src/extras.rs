//! The stored state of a Service with sidecars, actions, autoscaling, a `killSelection` or an
//! unready task. It is one value, so any other Service costs one read after a restore and none
//! later.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};

use crate::group_placement::GroupPlacement;
use crate::runs::Runs;
use crate::scaling::Scaling;
use crate::sidecars::SidecarHistory;

/// Its key in the workload's state.
pub(crate) const EXTRAS: &str = "extras";

/// The state of such a Service that its rows do not contain.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub(crate) struct Extras {
    pub(crate) lineups: SidecarHistory,
    /// The placement searches of waiting groups, by generation.
    pub(crate) placing: BTreeMap<u64, GroupPlacement>,
    pub(crate) runs: Runs,
    /// Whether its slots have gaps. They persist if `killSelection` is removed, because closing
    /// them would stop tasks.
    pub(crate) has_gaps: bool,
    /// The failure of a gate or an analysis for which the newest generation is rolled back.
    pub(crate) failed_gate: Option<String>,
    /// Since when a good generation has had a running task that does not serve. No row shows that.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) impaired_since: Option<u64>,
    /// The generations that get no traffic.
    #[serde(skip_serializing_if = "BTreeSet::is_empty")]
    pub(crate) standby: BTreeSet<u64>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) scaling: Option<Scaling>,
}
