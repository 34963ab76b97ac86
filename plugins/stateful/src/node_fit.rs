//! Checks whether a node has capacity for all of a member's long-running tasks.
//!
//! *Flow*: it declares demand on that node for those tasks and for the group's other unstarted
//! tasks there. They fit if all are offered in one turn, so the kernel accounts for ports, devices
//! and quotas. *Caveats*: this demand preempts nothing, because preemption serves only a single
//! task.

use std::collections::{BTreeMap, BTreeSet};

use crate::placement::NodeSearch;
use crate::reconcile::ReconcilePass;
use crate::spec::{Goal, TaskType};

/// Task counts by template index.
type Needs = BTreeMap<u32, u32>;

impl ReconcilePass<'_, '_, '_> {
    /// The template indexes of a member's long-running tasks that have yet to start, now or in a
    /// later step.
    pub(crate) fn unstarted(&self, slot: u32) -> Vec<u32> {
        let member = self.ledger.members.get(&slot);
        let Some((member, group)) = member.zip(self.spec.group_of(slot)) else {
            return Vec::new();
        };
        let plans = self.plans.iter();
        let plans = plans.filter(|it| member.stage.plan() == Some(it.name.as_str()));
        let phases = plans.flat_map(|plan| &plan.phases);
        let phases =
            phases.filter(|it| !it.promote && self.ledger.phase_targets(self.spec, it, slot));
        let is_pending = |task: &TaskType| match member.tasks.get(&task.name) {
            Some(record) if record.wanted.is_some() => record.launched.is_none(),
            Some(_) | None => phases.clone().any(|it| it.tasks.contains(&task.name)),
        };
        let tasks = self.spec.tasks.iter().zip(0..);
        let long_running =
            tasks.filter(|(it, _)| it.group == group.name && it.goal == Goal::Running);
        let long_running = long_running.filter(|(task, _)| is_pending(task));
        long_running.map(|(_, template)| template).collect()
    }

    /// Determines which members fit on their candidate nodes. One task of the template `deciding`
    /// is already known to fit.
    pub(crate) fn check_fit(&mut self, search: &mut NodeSearch, group: &str, deciding: u32) {
        if search.unsure.is_empty() {
            return;
        }
        let mut pending: BTreeMap<u32, Needs> = BTreeMap::new();
        for (slot, member) in self.ledger.members.range(self.spec.slots(group)) {
            let running_on = member.launched().find_map(|it| it.seen.agent);
            let volume_node = self.volume_nodes.get(slot).copied().flatten();
            if let Some(agent) = running_on.or(volume_node).or(search.found(*slot)) {
                add(pending.entry(agent).or_default(), self.unstarted(*slot));
            }
        }
        // Check one member per node at a time, since it may fit one but not two.
        let mut requested = BTreeSet::new();
        for (slot, agent) in &search.tried {
            if !search.unsure.contains(slot) || requested.contains(agent) {
                continue;
            }
            let needs = pending.entry(*agent).or_default();
            add(needs, self.unstarted(*slot));
            if needs.iter().all(|it| it == (&deciding, &1)) || self.has_capacity(*agent, needs) {
                search.unsure.remove(slot);
                search.since = self.work.turn.now;
            } else {
                requested.insert(*agent);
            }
        }
    }

    /// Whether an agent has offered all of `needs`. If not, declares demand for them.
    fn has_capacity(&mut self, agent: u32, needs: &Needs) -> bool {
        let (work, generation) = (&mut *self.work, self.ledger.generation);
        let is_offered = needs.iter().all(|(template, count)| {
            let offers = work.offers_for(generation, *template, Some(agent));
            offers.map(|it| it.count).sum::<u32>() >= *count
        });
        for (template, count) in needs.iter().filter(|_| !is_offered) {
            let count = usize::try_from(*count).unwrap_or(usize::MAX);
            let demand = work.demand(generation, *template, Some(agent), count);
            demand.spares_others = true;
        }
        is_offered
    }
}

fn add(needs: &mut Needs, templates: Vec<u32>) {
    for template in templates {
        *needs.entry(template).or_default() += 1;
    }
}
