//! How a group of tasks comes to one agent, all of it or none.
//!
//! *Flow*: an offer is for one template. So room is asked for main tasks, which finds agents by the
//! Service's placement. Nothing is launched from that: room for every member is asked of these
//! agents alone, and where all of it is offered in one turn, the group is launched as one.
//! *Caveats*: nobody gives way to a group, since room would be made for one member only.

use std::collections::BTreeSet;

use kelson_sdk::{Agent, Offer, Span, Unmet, Work};
use serde::{Deserialize, Serialize};

use crate::containers::GROUP;
use crate::lanes;
use crate::manifest::Manifest;
use crate::pace::PATIENCE;
use crate::spec::Spec;

/// The variable in which the members of a group find the slot of their instance.
pub(crate) const SLOT: &str = "SERVICE_SLOT";
/// The most groups for which agents are tried at a time.
const TRIED: usize = 64;
/// The most agents that are found too tight before there is a pause.
const TIGHT: usize = 128;
/// For how long they are left alone, in ms, and for how much longer for each of them.
const REST: (u64, u64) = (10_000, 1000);

/// What a whole group takes of an agent, in thousandths of a cpu and bytes.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct Needs {
    cpus: u64,
    memory: u64,
}

impl Needs {
    /// Reads them off a specification. What else a group takes is found out by trying.
    pub(crate) fn of(manifest: &Manifest) -> Self {
        manifest.members().fold(Self::default(), |sum, task| Self {
            cpus: sum.cpus.saturating_add(task.cpus),
            memory: sum.memory.saturating_add(task.memory),
        })
    }

    /// For how many groups an agent has that free.
    fn times_in(self, agent: &Agent) -> u64 {
        let times = |free: u64, needed| free.checked_div(needed).unwrap_or(u64::MAX);
        times(agent.free_cpus, self.cpus).min(times(agent.free_memory, self.memory))
    }
}

/// How far the search for agents is, for the groups of one generation.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub(crate) struct Placing {
    /// The agents of which room is asked, for how many groups, and since when.
    tried: Vec<(u32, usize)>,
    tried_since: u64,
    /// Those that had none, and when the last of them was found.
    tight: Vec<u32>,
    tight_since: u64,
    /// Whether the last try was in vain: the next one is no news then.
    was_in_vain: bool,
}

/// What an agent has offered of what a group needs.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Answer {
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

impl Placing {
    /// Has groups started in these slots, the most urgent first.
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
                    if group.launch(work, slot, home) != Answer::Launched {
                        group.ask(work, home, 1);
                        waiting.push(slot);
                    }
                }
                Some(_) => waiting.push(slot),
            }
        }
        self.follow_tries(work, group, &mut free);
        self.try_more(work, group, spec, free.len());
        for (agent, count) in &self.tried {
            group.ask(work, *agent, *count);
            work.wake_at(self.tried_since.saturating_add(PATIENCE));
        }
        waiting.extend(free);
        Unmet {
            had_offers: waiting.len() < slots.len() || !self.tried.is_empty() && !self.was_in_vain,
            slots: waiting,
        }
    }

    /// Launches where agents that are tried have room, and leaves the slots that still wait.
    fn follow_tries(&mut self, work: &mut Work<'_, '_>, group: Group, slots: &mut Vec<u32>) {
        let now = work.turn.now;
        let is_late = now >= self.tried_since.saturating_add(PATIENCE);
        let mut launched = 0;
        for (agent, count) in std::mem::take(&mut self.tried) {
            let (before, mut answer) = (launched, Answer::Launched);
            for slot in slots.iter().skip(launched).take(count) {
                answer = group.launch(work, *slot, agent);
                if answer != Answer::Launched {
                    break;
                }
                launched += 1;
            }
            match answer {
                Answer::Launched => {}
                _ if launched > before => {}
                Answer::NotYet if !is_late => self.tried.push((agent, count)),
                // Room for many of one member may be what another one lacks.
                Answer::TooLittle if count > 1 => {
                    self.tried.push((agent, 1));
                    self.tried_since = now;
                }
                Answer::NotYet | Answer::TooLittle => {
                    self.tight.push(agent);
                    (self.tight_since, self.was_in_vain) = (now, true);
                }
            }
        }
        self.was_in_vain &= launched == 0;
        slots.drain(..launched);
    }

    /// Takes further agents from the offers for main tasks, or asks for such. That waits until no
    /// agent is tried: constraints about all tasks count only those that are there.
    fn try_more(&mut self, work: &mut Work<'_, '_>, group: Group, spec: &Spec, wanted: usize) {
        let count = u64::try_from(self.tight.len()).unwrap_or(0);
        if count > 0 && work.has_passed(Span(REST.0 + REST.1 * count), self.tight_since) {
            self.tight.clear();
        }
        if wanted == 0 || !self.tried.is_empty() || self.tight.len() >= TIGHT {
            return;
        }
        let mut left = wanted.min(TRIED);
        for offer in work.offers_for(group.generation, 0, None) {
            let agent = work.cluster.agent(offer.agent);
            let fitting = agent.map_or(u64::MAX, |agent| spec.needs.times_in(agent));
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
    fn launch(self, work: &mut Work<'_, '_>, slot: u32, agent: u32) -> Answer {
        let offer_for = |member| {
            let offer = work.offers_for(self.generation, member, Some(agent)).next();
            Some((lanes::INSTANCES.nth(member).slot(slot), offer?))
        };
        let offers: Vec<(u32, Offer)> = (0..=self.sidecars).filter_map(offer_for).collect();
        match u32::try_from(offers.len()) {
            Ok(0) => Answer::NotYet,
            Ok(count) if count <= self.sidecars => Answer::TooLittle,
            _ if self.launch_from(work, slot, &offers) => Answer::Launched,
            _ => Answer::NotYet,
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

    /// Asks an agent for room for so many groups, whatever was asked of it before in this look.
    fn ask(self, work: &mut Work<'_, '_>, agent: u32, count: usize) {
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
            Manifest::read(&spec).map(|it| Needs::of(&it)),
            Ok(Needs { cpus, memory })
        );
    }
}
