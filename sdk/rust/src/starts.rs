//! Turns slots that need a task into launches and demand.

use std::collections::BTreeMap;

use crate::controller::RESERVED_BYTES;
use crate::place::place;
use crate::rows::Offer;
use crate::template::Template;
use crate::turn::{Demand, Placement, Together};
use crate::work::{OPERATIONS, SPARE_OPERATIONS, Work, room};

/// The most bytes that the variables of one launch can count in a turn.
pub(crate) const VARIABLES: u64 = 6 << 10;

/// The demand of one workload, by generation, template and pinned agent.
pub(crate) type Wanted = BTreeMap<(u64, u32, Option<u32>), Demand>;

/// A slot that wants a task now.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Start {
    /// The slot.
    pub slot: u32,
    /// The only eligible agent; absent for any, or for the one that has the slot's volumes.
    pub agent: Option<u32>,
}

impl From<u32> for Start {
    #[inline]
    fn from(slot: u32) -> Self {
        Self { slot, agent: None }
    }
}

/// What was not started.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Unmet {
    /// The slots that still wait.
    pub slots: Vec<u32>,
    /// Whether there were offers, for these slots or others.
    pub had_offers: bool,
}

/// Variables for the task of a slot.
type Variables<'v> = &'v dyn Fn(u32) -> Vec<(&'v str, String)>;

/// What tasks are made from.
#[derive(Clone, Copy)]
struct Source {
    generation: u64,
    template: u32,
    placement: Placement,
    may_have_volumes: bool,
}

impl Work<'_, '_> {
    /// Starts tasks of a generation in these slots, the most urgent first. It launches those that
    /// have an offer, and declares demand for the others.
    pub fn start(&mut self, generation: u64, starts: &[Start]) -> Unmet {
        self.start_with(generation, starts, &|_| Vec::new())
    }

    /// The same, with variables that override the template's: at most 32 per task, of 4,096 bytes
    /// in total.
    pub fn start_with(
        &mut self,
        generation: u64,
        starts: &[Start],
        variables: Variables<'_>,
    ) -> Unmet {
        let source = Source {
            generation,
            template: 0,
            placement: self.template.placement,
            may_have_volumes: self.template.has_volumes || generation != self.row.generation,
        };
        self.start_from(source, starts, variables)
    }

    /// The same for one of the templates that a kind [lists](crate::Spec::TEMPLATES). `template` is
    /// the one at index `place` of that list in this generation.
    pub fn start_listed(
        &mut self,
        generation: u64,
        place: u32,
        template: &Template,
        starts: &[Start],
        variables: Variables<'_>,
    ) -> Unmet {
        let source = Source {
            generation,
            template: place,
            placement: template.placement,
            may_have_volumes: template.has_volumes,
        };
        self.start_from(source, starts, variables)
    }

    /// Starts tasks in all of these slots as a gang, or in none, and returns whether it did.
    /// Capacity is reserved for them [until](Together::until) a cluster time.
    ///
    /// They may use the whole turn, so call this after all writes, and only for slots that
    /// [fit](Self::fit_together). They wait behind the other tasks of the generation that this pass
    /// has requested. It does not support templates with volumes.
    pub fn start_together(
        &mut self,
        generation: u64,
        slots: &[u32],
        until: u64,
        variables: Variables<'_>,
    ) -> bool {
        if slots.is_empty() || self.memo.demand.contains_key(&(generation, 0, None)) {
            return slots.is_empty();
        }
        let offers = self.offers_for(generation, 0, None);
        let has_places = offers.flat_map(|it| 0..it.count).take(slots.len()).count() == slots.len();
        if has_places {
            let beside = self.bytes_beside(slots, variables);
            self.is_cut |= room(self.turn, beside) < slots.len();
        }
        if !has_places || self.is_cut {
            let row = self.demand(generation, 0, None, slots.len());
            let min = row.count;
            row.together = Some(Together { min, until });
            return false;
        }
        let (group, reserved) = (
            self.turn.group,
            std::mem::replace(&mut self.reserved, RESERVED_BYTES),
        );
        if group == 0 {
            self.turn.begin_group();
        }
        let starts: Vec<Start> = slots.iter().copied().map(Start::from).collect();
        let unmet = self.start_with(generation, &starts, variables);
        self.turn.set_group(group);
        self.reserved = reserved;
        unmet.slots.is_empty()
    }

    /// Whether the launches of these slots, with their variables, fit into an otherwise nearly
    /// empty turn. If not, they never [start together](Self::start_together).
    pub fn fit_together(&self, slots: &[u32], variables: Variables<'_>) -> bool {
        let launches = self.turn.bytes_of_launches(slots.len());
        let bytes = launches.saturating_add(self.bytes_beside(slots, variables));
        let most = self.turn.read.limit("turn-bytes").unwrap_or(u64::MAX);
        let allowed = self.turn.read.limit("operations").unwrap_or(u64::MAX);
        let allowed = allowed.saturating_sub(u64::from(SPARE_OPERATIONS));
        let allowed = usize::try_from(allowed).unwrap_or(usize::MAX);
        slots.len() <= allowed.min(OPERATIONS) && bytes.saturating_add(RESERVED_BYTES) <= most
    }

    /// The bytes that a turn needs besides these launches: their variables, and the reserve.
    fn bytes_beside(&self, slots: &[u32], variables: Variables<'_>) -> u64 {
        let all = slots.iter().flat_map(|slot| variables(*slot));
        let bytes = all.map(|(name, value)| self.turn.bytes_of_variable(name, &value));
        bytes.fold(RESERVED_BYTES + VARIABLES, u64::saturating_add)
    }

    fn start_from(&mut self, source: Source, starts: &[Start], variables: Variables<'_>) -> Unmet {
        let (generation, template) = (source.generation, source.template);
        let mut unmet = Unmet::default();
        if starts.is_empty() {
            return unmet;
        }
        let homes = match source.may_have_volumes {
            true => self.turn.read.volumes(self.row.id, generation, template),
            false => BTreeMap::new(),
        };
        let mut by_agent: BTreeMap<Option<u32>, Vec<u32>> = BTreeMap::new();
        for run in starts.chunk_by(|one, other| homes.is_empty() && one.agent == other.agent) {
            let Some(start) = run.first() else { continue };
            let slots = match (start.agent, homes.get(&start.slot)) {
                (_, Some(None)) => &mut unmet.slots,
                (Some(only), Some(Some(home))) if only != *home => &mut unmet.slots,
                (None, Some(home)) => by_agent.entry(*home).or_default(),
                (agent, _) => by_agent.entry(agent).or_default(),
            };
            slots.extend(run.iter().map(|start| start.slot));
        }
        // An offer is used regardless of which instance declared its demand.
        let mut offers: BTreeMap<Option<u32>, Vec<Offer>> = BTreeMap::new();
        let only = Offer::demanded_agent;
        let sort = |offer: &Offer| (offer.generation, offer.template, only(offer));
        for run in std::mem::take(&mut self.offers).chunk_by(|one, other| sort(one) == sort(other))
        {
            let is_meant = |it: &&Offer| (it.generation, it.template) == (generation, template);
            match run.first().filter(is_meant) {
                Some(first) => offers.entry(only(first)).or_default().extend(run),
                None => self.offers.extend(run),
            }
        }
        for (agent, mut slots) in by_agent {
            if let Some(offers) = offers.get_mut(&agent) {
                unmet.had_offers = true;
                let launched = self.launch(source, &slots, agent, offers, variables);
                slots.drain(..launched);
            }
            if !slots.is_empty() {
                let row = self.demand(generation, template, agent, slots.len());
                row.placement = source.placement;
            }
            unmet.slots.extend(slots);
        }
        for offers in offers.values() {
            self.offers.extend(offers);
        }
        unmet
    }

    /// Launches the first slots, as far as the offers and the budget allow, and returns their
    /// number.
    fn launch(
        &mut self,
        source: Source,
        slots: &[u32],
        agent: Option<u32>,
        offers: &mut [Offer],
        variables: Variables<'_>,
    ) -> usize {
        let mut load: BTreeMap<u32, u32> = BTreeMap::new();
        // For a pinned demand, the load of other agents does not matter.
        if agent.is_none() {
            for task in self.tasks.iter().filter(|task| task.is_live()) {
                *load.entry(task.agent).or_default() += 1;
            }
        }
        let places = place(slots.len(), offers, &load, source.placement);
        // The number of launches without variables that are known to fit the budget.
        let (mut launched, mut left) = (0, 0);
        for (slot, place) in slots.iter().zip(places) {
            let variables = variables(*slot);
            if !variables.is_empty() {
                left = room(self.turn, self.reserved + VARIABLES).min(1);
            } else if left == 0 {
                left = room(self.turn, self.reserved);
            }
            self.is_cut |= left == 0;
            let Some(offer) = offers.get_mut(place).filter(|_| !self.is_cut) else {
                break;
            };
            for (name, value) in &variables {
                self.turn.give(name, value);
            }
            self.turn
                .launch(self.row.id, offer.generation, source.template, *slot, offer);
            left -= 1;
            offer.count -= 1;
            launched += 1;
        }
        launched
    }
}
