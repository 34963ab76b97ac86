//! Derives the slots of elected subsets from the claims of agents.
//!
//! An agent's open stream decides the roles of its tasks. Without one, both its last claim and the
//! scheduler's view count, so a silent primary keeps its name until a higher epoch appears.

use std::collections::BTreeMap;

use kelson_model::id::TaskId;
use kelson_model::roles::{Claim, Election, TaskRole};

use crate::entry::Entry;

/// The last claim that this node has received about a task.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct KnownClaim {
    /// The claim.
    pub claim: Claim,
    /// Whether its agent still confirms it.
    pub is_live: bool,
}

/// The claims about the tasks of one service.
pub type KnownClaims = BTreeMap<TaskId, KnownClaim>;

/// Returns the slots that an election selects.
pub(crate) fn elect(entry: &Entry, election: &Election, claims: &KnownClaims) -> Vec<String> {
    let (mut primaries, mut followers) = (Vec::new(), Vec::new());
    for slot in &election.candidates {
        let label = slot.to_string();
        let endpoints = entry.of_slot(&label);
        let known = endpoints.iter().find_map(|it| claims.get(&it.task));
        let live = known.filter(|it| it.is_live).map(|it| it.claim);
        let is_published = election.primary == Some(*slot);
        let claimed = known
            .map(|it| it.claim.report)
            .filter(|it| it.role == TaskRole::Primary);
        let published =
            (is_published && live.is_none() && !endpoints.is_empty()).then_some(election.epoch);
        if let Some(epoch) = claimed.map(|it| it.epoch).max(published) {
            primaries.push((epoch, live.is_some(), is_published, *slot));
        } else if live.map_or(election.followers.contains(slot), |it| {
            it.is_ready && it.report.role == TaskRole::Follower
        }) {
            followers.push(label);
        }
    }
    match election.prefers_followers && !followers.is_empty() {
        true => followers,
        false => Vec::from_iter(primaries.iter().max().map(|it| it.3.to_string())),
    }
}
