//! Whether a machine has room for all that a member is to keep running.
//!
//! *Flow*: room for all of it is asked of that machine, and for what others of the group have yet
//! to start there. Where all is offered in one turn, it fits. So the kernel reckons, with ports,
//! devices and limits. *Caveats*: nobody gives way to that, since room is made for one task only.

use std::collections::{BTreeMap, BTreeSet};

use crate::homes::Search;
use crate::look::Look;
use crate::spec::{Goal, TaskType};

/// How many tasks, by the places of their templates.
type Needs = BTreeMap<u32, u32>;

impl Look<'_, '_, '_> {
    /// The places of the tasks that a member is to keep running, now or by a later step, and that
    /// are not there.
    pub(crate) fn unstarted(&self, slot: u32) -> Vec<u32> {
        let member = self.ledger.members.get(&slot);
        let Some((member, group)) = member.zip(self.spec.group_of(slot)) else {
            return Vec::new();
        };
        let plans = self.plans.iter();
        let plans = plans.filter(|it| member.stage.plan() == Some(it.name.as_str()));
        let phases = plans.flat_map(|plan| &plan.phases);
        let phases = phases.filter(|it| !it.promote && self.ledger.is_meant(self.spec, it, slot));
        let is_to_come = |task: &TaskType| match member.tasks.get(&task.name) {
            Some(record) if record.wanted.is_some() => record.launched.is_none(),
            Some(_) | None => phases.clone().any(|it| it.tasks.contains(&task.name)),
        };
        let tasks = self.spec.tasks.iter().zip(0..);
        let kept = tasks.filter(|(it, _)| it.group == group.name && it.goal == Goal::Running);
        let kept = kept.filter(|(task, _)| is_to_come(task));
        kept.map(|(_, place)| place).collect()
    }

    /// Finds out which members fit where they are tried. Room for one task of the template at
    /// `chooser` is known to be there.
    pub(crate) fn measure(&mut self, search: &mut Search, group: &str, chooser: u32) {
        if search.unsure.is_empty() {
            return;
        }
        let mut owed: BTreeMap<u32, Needs> = BTreeMap::new();
        for (slot, member) in self.ledger.members.range(self.spec.slots(group)) {
            let beside = member.launched().find_map(|it| it.seen.agent);
            let home = self.homes.get(slot).copied().flatten();
            if let Some(agent) = beside.or(home).or(search.found(*slot)) {
                add(owed.entry(agent).or_default(), self.unstarted(*slot));
            }
        }
        // One at a time on a machine: it may have room for one, and not for two.
        let mut asked = BTreeSet::new();
        for (slot, agent) in &search.tried {
            if !search.unsure.contains(slot) || asked.contains(agent) {
                continue;
            }
            let needs = owed.entry(*agent).or_default();
            add(needs, self.unstarted(*slot));
            if needs.iter().all(|it| it == (&chooser, &1)) || self.has_room(*agent, needs) {
                search.unsure.remove(slot);
                search.since = self.work.turn.now;
            } else {
                asked.insert(*agent);
            }
        }
    }

    /// Whether an agent has offered all of that; asks it where not.
    fn has_room(&mut self, agent: u32, needs: &Needs) -> bool {
        let (work, generation) = (&mut *self.work, self.ledger.generation);
        let is_offered = needs.iter().all(|(place, count)| {
            let offers = work.offers_for(generation, *place, Some(agent));
            offers.map(|it| it.count).sum::<u32>() >= *count
        });
        for (place, count) in needs.iter().filter(|_| !is_offered) {
            let count = usize::try_from(*count).unwrap_or(usize::MAX);
            let demand = work.demand(generation, *place, Some(agent), count);
            demand.spares_others = true;
        }
        is_offered
    }
}

fn add(needs: &mut Needs, places: Vec<u32>) {
    for place in places {
        *needs.entry(place).or_default() += 1;
    }
}
