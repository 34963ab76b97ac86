//! What is kept of a Service that has sidecars, actions or a `killSelection`. It is one value, so
//! that a Service without these costs one read after a restore, and none from then on.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use crate::placing::Placing;
use crate::runs::Runs;
use crate::sidecars::Lineups;

/// Under which name it is kept.
pub(crate) const EXTRAS: &str = "extras";

/// All that rows do not tell of such a Service.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub(crate) struct Extras {
    pub(crate) lineups: Lineups,
    /// By generation, while groups of it wait for a place.
    pub(crate) placing: BTreeMap<u64, Placing>,
    pub(crate) runs: Runs,
    /// Whether its slots have gaps. They stay when `killSelection` goes, or tasks would end for it.
    pub(crate) has_gaps: bool,
    /// How the newest generation has failed a gate, while it is given up for that.
    pub(crate) failed_gate: Option<String>,
}
