//! The CAs that the cluster believes, and which machines have followed their last change.

use std::sync::Arc;

use imbl::OrdMap;
use kelson_model::access::Subject;
use kelson_model::agent::AgentState;
use kelson_model::id::Index;

use super::State;
use crate::record::{Authorities, MemberRecord};

impl State {
    /// Members that have come, and have not followed the last change of the CAs.
    pub fn awaited_members(&self) -> impl Iterator<Item = &Arc<MemberRecord>> + '_ {
        let come = self.living_members();
        let come = come.filter(|member| !member.description.version.is_empty());
        come.filter(move |member| !self.has_followed(&member.id.to_string()))
    }

    /// The ids of agents that have not followed it, and may come back.
    pub fn awaited_agents(&self) -> impl Iterator<Item = String> + '_ {
        let living = self.agents.values();
        let living = living.filter(|agent| agent.state != AgentState::Gone);
        let names = living.map(|agent| agent.id.to_string());
        names.filter(move |name| {
            !self.has_followed(name) && !self.lockouts.contains_key(name.as_str())
        })
    }

    /// Whether a machine has followed the last change of the CAs, where there was one.
    pub fn has_followed(&self, machine: &str) -> bool {
        let since = self.authorities.as_ref().map(|known| known.since);
        since.is_none_or(|since| self.followers.get(machine) == Some(&since))
    }

    /// Everybody has to follow anew.
    pub(crate) fn set_authorities(&mut self, authorities: Authorities) {
        self.records.authorities = Some(Arc::new(authorities));
        self.records.followers = OrdMap::new();
        // Who listens for rules hears of it.
        self.change_rules();
    }

    pub(crate) fn put_follower(&mut self, machine: Subject, since: Index) {
        self.records.followers.insert(machine, since);
    }
}
