//! `kind: AgentPool`: what git expects of some machines. It sets nothing; what differs is drift.

use std::collections::BTreeMap;

use serde::Deserialize;

/// The kind.
pub const AGENT_POOL: &str = "AgentPool";

/// Its specification. Patterns are those of [`crate::placement::is_like`].
#[derive(Debug, Clone, PartialEq, Eq, Default, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct PoolSpec {
    /// Which agents are meant: those whose attributes are like all of these.
    pub select: BTreeMap<String, String>,
    /// What their attributes are to be like.
    pub attributes: BTreeMap<String, String>,
    /// How many of them there are to be, at the least.
    pub at_least: u64,
}
