//! Evens out the tasks of `spread` workloads over zones, and keeps other moves from undoing that.

use std::collections::BTreeMap;

use kelson_model::id::AgentId;
use kelson_model::placement::{Strategy, ZONE_ATTRIBUTE};
use kelson_state::placement::{Matchers, attribute};
use kelson_state::record::Agent;
use kelson_state::{State, TaskRef};

use super::{Plan, has_reserved, has_strategy, template_of};

/// The tasks of one template by zone, as seen from one of them.
pub(super) struct ZoneCounts<'a> {
    state: &'a State,
    counts: BTreeMap<&'a str, u32>,
    own: Option<&'a str>,
}

fn zone_of(state: &State, agent: AgentId) -> Option<&str> {
    attribute(state.agents.get(&agent)?, ZONE_ATTRIBUTE)
}

impl ZoneCounts<'_> {
    /// How many tasks its own zone has more than the agent's. `None` if either has no zone.
    fn excess_over(&self, agent: AgentId) -> Option<u32> {
        let count = |zone: &str| self.counts.get(zone).copied().unwrap_or(0);
        Some(count(self.own?).saturating_sub(count(zone_of(self.state, agent)?)))
    }

    /// Whether a move to this agent would make the zones less even.
    pub(super) fn is_worse(&self, agent: AgentId) -> bool {
        zone_of(self.state, agent) != self.own && self.excess_over(agent) == Some(0)
    }

    /// Whether a move to this agent would make the zones more even.
    fn is_better(&self, agent: AgentId) -> bool {
        self.excess_over(agent) > Some(1)
    }
}

impl<'a> Plan<'a> {
    /// Counts the tasks of a task's template once the planned moves are made.
    pub(super) fn zone_counts(&self, task: TaskRef<'a>) -> ZoneCounts<'a> {
        let (state, mut counts) = (self.state, BTreeMap::new());
        let peers = state.live_tasks_of(task.workload());
        for peer in peers.filter(|it| it.template() == task.template()) {
            let step = self.steps.iter().find(|it| it.task.id() == peer.id());
            if let Some(zone) = zone_of(state, step.map_or(peer.agent(), |it| it.to)) {
                *counts.entry(zone).or_default() += 1;
            }
        }
        ZoneCounts {
            state,
            counts,
            own: zone_of(state, task.agent()),
        }
    }

    /// Moves a task of each workload from its fullest zone to one with at least two fewer.
    pub(super) fn spread_over_zones(&mut self) {
        let state = self.state;
        if self.capacities.zones().len() < 2 {
            return;
        }
        for workload in state.objects.values().filter_map(|it| it.workload) {
            let Some(main) = state.live_tasks_of(workload).find(|it| it.template() == 0) else {
                continue;
            };
            let counts = self.zone_counts(main).counts;
            let fullest = counts.iter().max_by_key(|(_, count)| **count);
            let Some((zone, _)) = fullest.filter(|(_, count)| **count > 1) else {
                continue;
            };
            let there = state.live_tasks_of(workload).filter(|it| {
                it.template() == 0
                    && zone_of(state, it.agent()) == Some(*zone)
                    && self.steps.iter().all(|step| step.task.id() != it.id())
            });
            let crowded = there.max_by_key(|it| (self.count_at(workload, it.agent()), it.id()));
            if let Some(task) = crowded {
                self.leave_zone(task, zone);
            }
        }
    }

    /// Proposes to move a task to a zone with fewer of its peers, if it loses no preference.
    fn leave_zone(&mut self, task: TaskRef<'a>, zone: &str) {
        let state = self.state;
        let (Some(from), Some((_, template))) =
            (state.agents.get(&task.agent()), template_of(state, task))
        else {
            return;
        };
        if !has_strategy(state, task, Strategy::Spread)
            || has_reserved(from, task)
            || !self.may_move(task)
        {
            return;
        }
        let matchers = Matchers::new(state, Some(&task.object().namespace), &template.placement);
        let (zones, score) = (self.zone_counts(task), matchers.score(from));
        let is_better = |to: &Agent| {
            zones.is_better(to.id) && matchers.matches(to) && matchers.score(to) >= score
        };
        if !self.capacities.all().any(|it| is_better(&it.agent)) {
            return;
        }
        let is_out = |to: AgentId| state.agents.get(&to).is_none_or(|it| !is_better(it));
        self.propose(task, "Zones", is_out, |_, to| {
            let (excess, other) = (zones.excess_over(to.id)?, zone_of(state, to.id)?);
            Some(format!(
                "zone {zone} has {excess} more of its tasks than zone {other}"
            ))
        });
    }
}
