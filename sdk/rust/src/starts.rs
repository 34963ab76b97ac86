//! From slots that want a task to launches and demand.

use std::collections::BTreeMap;

use crate::place::place;
use crate::rows::Offer;
use crate::template::Template;
use crate::tending::WORDS;
use crate::turn::{Demand, Placement, Together};
use crate::work::{OPERATIONS, SPARE_OPERATIONS, Work, room};

/// Bytes that the variables of one launch may count in a turn.
pub(crate) const VARIABLES: u64 = 6 << 10;

/// The demand of one workload, by generation, template and the only agent that will do.
pub(crate) type Wanted = BTreeMap<(u64, u32, Option<u32>), Demand>;

/// A slot that wants a task now.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Start {
    /// Which.
    pub slot: u32,
    /// The only agent that will do; absent: any, or the one that has the slot's volumes.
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
    /// Whether something was offered, for these or others.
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
    /// Has tasks of a generation started in these slots, the most urgent first: launches where
    /// there are offers, and states demand for the others.
    pub fn start(&mut self, generation: u64, starts: &[Start]) -> Unmet {
        self.start_with(generation, starts, &|_| Vec::new())
    }

    /// The same, with variables that go over those of the template: 32 for a task, of 4,096 bytes
    /// together.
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

    /// The same for one of the templates that a kind [lists](crate::Spec::TEMPLATES): `template`
    /// is what stands at `place` of that list in this generation.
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

    /// Has tasks started in all these slots, in one group, or in none; returns whether they were.
    /// Room is held back for them [until](Together::until) a cluster time.
    ///
    /// They may take all of the turn, so a look calls this after all that it keeps, and only for
    /// what [fits](Self::fit_together). They wait behind other tasks of the generation for which
    /// the look has asked. It is not for templates with volumes.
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
        let (group, words) = (self.turn.group, std::mem::replace(&mut self.words, WORDS));
        if group == 0 {
            self.turn.begin_group();
        }
        let starts: Vec<Start> = slots.iter().copied().map(Start::from).collect();
        let unmet = self.start_with(generation, &starts, variables);
        self.turn.set_group(group);
        self.words = words;
        unmet.slots.is_empty()
    }

    /// Whether the launches of these slots, with their variables, fit a turn that says little else.
    /// Otherwise they never [start together](Self::start_together).
    pub fn fit_together(&self, slots: &[u32], variables: Variables<'_>) -> bool {
        let launches = self.turn.bytes_of_launches(slots.len());
        let bytes = launches.saturating_add(self.bytes_beside(slots, variables));
        let most = self.turn.read.limit("turn-bytes").unwrap_or(u64::MAX);
        let allowed = self.turn.read.limit("operations").unwrap_or(u64::MAX);
        let allowed = allowed.saturating_sub(u64::from(SPARE_OPERATIONS));
        let allowed = usize::try_from(allowed).unwrap_or(usize::MAX);
        slots.len() <= allowed.min(OPERATIONS) && bytes.saturating_add(WORDS) <= most
    }

    /// What a turn needs beside the launches of these slots: their variables, and what stays free.
    fn bytes_beside(&self, slots: &[u32], variables: Variables<'_>) -> u64 {
        let all = slots.iter().flat_map(|slot| variables(*slot));
        let bytes = all.map(|(name, value)| self.turn.bytes_of_variable(name, &value));
        bytes.fold(WORDS + VARIABLES, u64::saturating_add)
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
        // An offer is taken for what it is, whichever instance has asked for it.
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

    /// Launches the first slots, as far as offers and the turn have room; returns how many.
    fn launch(
        &mut self,
        source: Source,
        slots: &[u32],
        agent: Option<u32>,
        offers: &mut [Offer],
        variables: Variables<'_>,
    ) -> usize {
        let mut load: BTreeMap<u32, u32> = BTreeMap::new();
        // Where one agent alone will do, it does not matter what others have.
        if agent.is_none() {
            for task in self.tasks.iter().filter(|task| task.is_live()) {
                *load.entry(task.agent).or_default() += 1;
            }
        }
        let places = place(slots.len(), offers, &load, source.placement);
        // For how many launches without variables the turn is known to have room.
        let (mut launched, mut left) = (0, 0);
        for (slot, place) in slots.iter().zip(places) {
            let variables = variables(*slot);
            if !variables.is_empty() {
                left = room(self.turn, self.words + VARIABLES).min(1);
            } else if left == 0 {
                left = room(self.turn, self.words);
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
