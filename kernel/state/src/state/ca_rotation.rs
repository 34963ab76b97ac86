//! Stores the trusted CAs, and tracks which nodes have acknowledged the latest rotation step.

use std::sync::Arc;

use imbl::OrdMap;
use kelson_model::access::Subject;
use kelson_model::agent::AgentState;
use kelson_model::id::Index;

use super::State;
use crate::record::{MemberRecord, TrustedCas};

impl State {
    /// The joined members that have not acknowledged the latest step.
    pub fn members_pending_ca(&self) -> impl Iterator<Item = &Arc<MemberRecord>> + '_ {
        let joined = self.active_members();
        let joined = joined.filter(|member| !member.description.version.is_empty());
        joined.filter(move |member| !self.has_acknowledged_ca(&member.id.to_string()))
    }

    /// The IDs of agents that have not acknowledged it and may still return.
    pub fn agents_pending_ca(&self) -> impl Iterator<Item = String> + '_ {
        let agents = self.agents.values();
        let agents = agents.filter(|agent| agent.state != AgentState::Gone);
        let names = agents.map(|agent| agent.id.to_string());
        names.filter(move |name| {
            !self.has_acknowledged_ca(name) && !self.lockouts.contains_key(name.as_str())
        })
    }

    /// Whether a node has acknowledged the latest step, if there is one.
    pub fn has_acknowledged_ca(&self, node: &str) -> bool {
        let since = self.authorities.as_ref().map(|known| known.since);
        since.is_none_or(|since| self.followers.get(node) == Some(&since))
    }

    /// Stores a new step, which every node must acknowledge.
    pub(crate) fn set_trusted_cas(&mut self, authorities: TrustedCas) {
        self.records.authorities = Some(Arc::new(authorities));
        self.records.followers = OrdMap::new();
        // Notifies the watchers of the access rules.
        self.bump_rules_revision();
    }

    pub(crate) fn put_ca_acknowledgement(&mut self, node: Subject, since: Index) {
        self.records.followers.insert(node, since);
    }
}
