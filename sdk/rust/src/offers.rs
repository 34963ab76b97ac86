//! Individual demands, offers and launches, for placement that [`Work::start`] cannot express, such
//! as tasks of several templates on one agent.

use crate::rows::Offer;
use crate::starts::VARIABLES;
use crate::turn::Demand;
use crate::work::{Work, room};

impl Work<'_, '_> {
    /// Requests capacity for more tasks of a template, at least one, on one agent or on any.
    /// Returns the row, so that its other fields can be set.
    pub fn demand(
        &mut self,
        generation: u64,
        template: u32,
        agent: Option<u32>,
        count: usize,
    ) -> &mut Demand {
        let row = self.memo.demand.entry((generation, template, agent));
        let row = row.or_insert(Demand {
            generation,
            template,
            placement: self.template.placement,
            agent,
            ..Demand::of(&self.row, 0)
        });
        let count = u32::try_from(count).unwrap_or(u32::MAX);
        row.count = row.count.saturating_add(count);
        row
    }

    /// The unused offers that answer [`Self::demand`] with the same arguments.
    pub fn offers_for(
        &self,
        generation: u64,
        template: u32,
        agent: Option<u32>,
    ) -> impl Iterator<Item = Offer> {
        self.offers.iter().copied().filter(move |offer| {
            let only = offer.demanded_agent();
            offer.count > 0
                && (offer.generation, offer.template, only) == (generation, template, agent)
        })
    }

    /// Launches a task in each of these slots from its offer, all or none, with these variables.
    /// Returns whether the turn's budget allowed it.
    pub fn launch_together(&mut self, tasks: &[(u32, Offer)], variables: &[(&str, &str)]) -> bool {
        let beside = VARIABLES.saturating_mul(u64::try_from(tasks.len()).unwrap_or(u64::MAX));
        self.is_cut |= room(self.turn, self.reserved.saturating_add(beside)) < tasks.len();
        if self.is_cut {
            return false;
        }
        self.turn.together(|turn| {
            for (slot, it) in tasks {
                turn.launch_with(
                    it.workload,
                    it.generation,
                    it.template,
                    *slot,
                    it,
                    variables,
                );
            }
        });
        for offer in &mut self.offers {
            let taken = tasks.iter().filter(|(_, it)| it.id == offer.id);
            offer.count = taken.fold(offer.count, |left, _| left.saturating_sub(1));
        }
        true
    }
}
