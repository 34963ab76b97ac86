//! Places a group of tasks on one agent, all or nothing.
//!
//! *Flow*: an offer covers one template, so demand for main tasks first finds agents that satisfy
//! the Service's placement. Nothing is launched from those offers. Demand for every member is then
//! pinned to these agents, and the group launches atomically where one turn offers all of it.
//! *Limits*: groups do not preempt, because capacity would be freed for only one member.

use std::collections::BTreeSet;

use kelson_sdk::{Agent, Offer, Span, Unmet, Work};
use serde::{Deserialize, Serialize};

use crate::containers::GROUP;
use crate::deadline::OFFER_GRACE;
use crate::lanes;
use crate::manifest::Manifest;
use crate::spec::Spec;

/// The variable in which the members of a group find the slot of their instance.
pub(crate) const SLOT: &str = "SERVICE_SLOT";
/// Maximum number of groups for which agents are tried at a time.
const MAX_CANDIDATE_GROUPS: usize = 64;
/// Maximum number of agents rejected as too full before the search pauses.
const MAX_REJECTED_AGENTS: usize = 128;
/// How long they are avoided, in ms: a base, and an increment per agent.
const REJECTION_BACKOFF: (u64, u64) = (10_000, 1000);

/// The total resources of a group, in millicpus and bytes.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct GroupResources {
    cpus: u64,
    memory: u64,
}

impl GroupResources {
    /// Sums CPU and memory. Other requirements are discovered by trying.
    pub(crate) fn from_manifest(manifest: &Manifest) -> Self {
        manifest.members().fold(Self::default(), |sum, task| Self {
            cpus: sum.cpus.saturating_add(task.cpus),
            memory: sum.memory.saturating_add(task.memory),
        })
    }

    /// How many groups fit in an agent's free resources.
    fn count_fitting(self, agent: &Agent) -> u64 {
        let times = |free: u64, needed| free.checked_div(needed).unwrap_or(u64::MAX);
        times(agent.free_cpus, self.cpus).min(times(agent.free_memory, self.memory))
    }
}

/// The progress of the agent search for one generation's groups.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub(crate) struct GroupPlacement {
    /// The candidate agents with their group counts, and since when they are tried.
    tried: Vec<(u32, usize)>,
    tried_since: u64,
    /// The agents that were too full, and when the last was found.
    tight: Vec<u32>,
    tight_since: u64,
    /// Whether the last attempt failed, so that the next does not count as progress.
    was_in_vain: bool,
}

/// The result of trying to launch a group on an agent.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum LaunchResult {
    Launched,
    TooLittle,
    NotYet,
}

/// The groups of one generation.
#[derive(Clone, Copy)]
struct Group {
    generation: u64,
    sidecars: u32,
    has_containers: bool,
}

impl GroupPlacement {
    /// Starts groups in these slots, most urgent first.
    pub(crate) fn start(
        &mut self,
        work: &mut Work<'_, '_>,
        generation: u64,
        spec: &Spec,
        slots: &[u32],
    ) -> Unmet {
        let group = Group {
            generation,
            sidecars: spec.sidecars.count,
            has_containers: spec.is_container_group,
        };
        let homes = work.turn.read.volumes(work.row.id, generation, 0);
        let (mut free, mut waiting, mut asked) = (Vec::new(), Vec::new(), BTreeSet::new());
        for slot in slots.iter().copied() {
            match homes.get(&slot).copied() {
                None => free.push(slot),
                Some(Some(home)) if asked.insert(home) => {
                    if group.launch(work, slot, home) != LaunchResult::Launched {
                        group.request_offers(work, home, 1);
                        waiting.push(slot);
                    }
                }
                Some(_) => waiting.push(slot),
            }
        }
        self.launch_on_candidates(work, group, &mut free);
        self.add_candidates(work, group, spec, free.len());
        for (agent, count) in &self.tried {
            group.request_offers(work, *agent, *count);
            work.wake_at(self.tried_since.saturating_add(OFFER_GRACE));
        }
        waiting.extend(free);
        Unmet {
            had_offers: waiting.len() < slots.len() || !self.tried.is_empty() && !self.was_in_vain,
            slots: waiting,
        }
    }

    /// Launches on the candidates that have capacity, leaving the unfilled slots in `slots`.
    fn launch_on_candidates(
        &mut self,
        work: &mut Work<'_, '_>,
        group: Group,
        slots: &mut Vec<u32>,
    ) {
        let now = work.turn.now;
        let is_late = now >= self.tried_since.saturating_add(OFFER_GRACE);
        let mut launched = 0;
        for (agent, count) in std::mem::take(&mut self.tried) {
            let (before, mut answer) = (launched, LaunchResult::Launched);
            for slot in slots.iter().skip(launched).take(count) {
                answer = group.launch(work, *slot, agent);
                if answer != LaunchResult::Launched {
                    break;
                }
                launched += 1;
            }
            match answer {
                LaunchResult::Launched => {}
                _ if launched > before => {}
                LaunchResult::NotYet if !is_late => self.tried.push((agent, count)),
                // Offers for many copies of one member may use the capacity that another needs.
                LaunchResult::TooLittle if count > 1 => {
                    self.tried.push((agent, 1));
                    self.tried_since = now;
                }
                LaunchResult::NotYet | LaunchResult::TooLittle => {
                    self.tight.push(agent);
                    (self.tight_since, self.was_in_vain) = (now, true);
                }
            }
        }
        self.was_in_vain &= launched == 0;
        slots.drain(..launched);
    }

    /// Takes candidates from the offers for main tasks, or requests such offers. It waits until no
    /// candidate is pending, because topology constraints count only existing tasks.
    fn add_candidates(
        &mut self,
        work: &mut Work<'_, '_>,
        group: Group,
        spec: &Spec,
        wanted: usize,
    ) {
        let count = u64::try_from(self.tight.len()).unwrap_or(0);
        if count > 0
            && work.has_passed(
                Span(REJECTION_BACKOFF.0 + REJECTION_BACKOFF.1 * count),
                self.tight_since,
            )
        {
            self.tight.clear();
        }
        if wanted == 0 || !self.tried.is_empty() || self.tight.len() >= MAX_REJECTED_AGENTS {
            return;
        }
        let mut left = wanted.min(MAX_CANDIDATE_GROUPS);
        for offer in work.offers_for(group.generation, 0, None) {
            let agent = work.cluster.agent(offer.agent);
            let fitting = agent.map_or(u64::MAX, |agent| spec.needs.count_fitting(agent));
            let count = usize::try_from(fitting.min(offer.count.into())).unwrap_or(0);
            if count.min(left) > 0 && !self.tight.contains(&offer.agent) {
                self.tried.push((offer.agent, count.min(left)));
                left = left.saturating_sub(count);
            }
        }
        if self.tried.is_empty() {
            work.demand(group.generation, 0, None, left).spares_others = true;
        } else {
            self.tried_since = work.turn.now;
        }
    }
}

impl Group {
    fn launch(self, work: &mut Work<'_, '_>, slot: u32, agent: u32) -> LaunchResult {
        let offer_for = |member| {
            let offer = work.offers_for(self.generation, member, Some(agent)).next();
            Some((lanes::INSTANCES.nth(member).slot(slot), offer?))
        };
        let offers: Vec<(u32, Offer)> = (0..=self.sidecars).filter_map(offer_for).collect();
        match u32::try_from(offers.len()) {
            Ok(0) => LaunchResult::NotYet,
            Ok(count) if count <= self.sidecars => LaunchResult::TooLittle,
            _ if self.launch_from(work, slot, &offers) => LaunchResult::Launched,
            _ => LaunchResult::NotYet,
        }
    }

    fn launch_from(self, work: &mut Work<'_, '_>, slot: u32, offers: &[(u32, Offer)]) -> bool {
        let slot = slot.to_string();
        if !self.has_containers {
            return work.launch_together(offers, &[(SLOT, &slot)]);
        }
        // A replacement must not join the network of a predecessor that is still stopping.
        let group = format!("{}-{slot}-{}", self.generation, work.turn.now);
        work.launch_together(offers, &[(SLOT, &slot), (GROUP, &group)])
    }

    /// Requests offers for `count` groups on an agent, replacing earlier demand for it in this
    /// pass.
    fn request_offers(self, work: &mut Work<'_, '_>, agent: u32, count: usize) {
        for member in 0..=self.sidecars {
            let demand = work.demand(self.generation, member, Some(agent), count);
            demand.count = u32::try_from(count).unwrap_or(u32::MAX);
            demand.spares_others = true;
        }
    }
}

#[cfg(test)]
mod tests {
    use kelson_sdk::serde_json::json;

    use super::*;

    #[test]
    fn a_group_needs_what_its_members_need_together() {
        let with =
            |cpus, memory| json!({"name": "a", "resources": {"cpus": cpus, "memory": memory}});
        let sidecars = [with("0.05", "64Ki"), with("2", "1Gi")];
        let spec = json!({"resources": {"cpus": "0.5", "memory": "3"}, "sidecars": sidecars});
        let (cpus, memory) = (2550, (1 << 30) + (64 << 10) + 3);
        assert_eq!(
            Manifest::read(&spec).map(|it| GroupResources::from_manifest(&it)),
            Ok(GroupResources { cpus, memory })
        );
    }
}
