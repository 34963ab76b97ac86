//! Decides whether a working task may be stopped before its successor has an offer.

use std::collections::BTreeMap;

use crate::columns::SuitableColumns;
use crate::rows::Task;
use crate::template::list;
use crate::work::Work;
use crate::workload_view::WorkloadView;

/// Bits of `suitable-flags`.
const OPEN: u32 = 1;
const NO_FREE: u32 = 2;
const NO_IN_PLACE: u32 = 4;
const NOT_ALL_IN_PLACE: u32 = 8;
const NOT_ALL_FREE: u32 = 16;
const AFTER_ALL: u32 = 32;
const AT_LIMIT: u32 = 64;

/// Whether the successor of a task could be placed once that task has stopped.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Fit {
    /// No agent could take it.
    Nowhere,
    /// It fits, provided that no other successor is waiting to be launched.
    Alone,
    /// It fits along with all other successors.
    Always,
}

/// The kernel's capacity estimate for successors, read on demand. Valid for one turn.
#[derive(Debug)]
pub struct Successors {
    generation: u64,
    templates: Vec<u32>,
    /// By template and the agent after which the page starts.
    pages: BTreeMap<(u32, u32), SuitableColumns>,
    /// Up to two agents with free capacity, since one may be the task's own.
    free: Option<Vec<(u32, Fit)>>,
    avoids_itself: Option<bool>,
}

impl Successors {
    /// When to check a blocked replacement again, in ms. Freed capacity triggers no turn.
    pub const RETRY: u64 = 30_000;

    /// The next multiple of [`Self::RETRY`], which a restore or another turn does not postpone.
    pub fn retry_at(now: u64) -> u64 {
        (now - now % Self::RETRY).saturating_add(Self::RETRY)
    }

    /// Describes successors whose tasks of these templates share an agent.
    pub fn new(generation: u64, templates: Vec<u32>) -> Self {
        Self {
            generation,
            templates,
            pages: BTreeMap::new(),
            free: None,
            avoids_itself: None,
        }
    }

    /// Checks the task's own agent.
    pub fn in_place(&mut self, work: &Work<'_, '_>, task: &Task) -> Fit {
        self.fit_in_place(&work.view(), task)
    }

    /// Checks all agents, except the task's own if the task must leave it.
    pub fn anywhere(&mut self, work: &Work<'_, '_>, task: &Task) -> Fit {
        self.fit_anywhere(&work.view(), task)
    }

    /// Whether the task's agent could take a successor once all outdated tasks have stopped.
    pub fn fits_after_all(&mut self, work: &Work<'_, '_>, task: &Task) -> bool {
        let flags = self
            .flags(&work.view(), task.agent)
            .filter(|it| it & OPEN != 0);
        flags.is_some_and(|it| it & NO_IN_PLACE == 0 || it & AFTER_ALL != 0)
    }

    /// Whether `unique` or `maxPer` keeps a successor off the task's agent until the task has
    /// stopped.
    pub fn is_at_limit(&mut self, work: &Work<'_, '_>, task: &Task) -> bool {
        self.flags(&work.view(), task.agent)
            .is_some_and(|it| it & AT_LIMIT != 0)
    }

    /// Whether some agent could take a successor without stopping a task.
    pub fn has_free_capacity(&mut self, work: &Work<'_, '_>) -> bool {
        !self.free(&work.view()).is_empty()
    }

    pub(crate) fn fit_in_place(&mut self, view: &WorkloadView<'_>, task: &Task) -> Fit {
        match self.flags(view, task.agent) {
            Some(flags) => fit(flags, NO_IN_PLACE, NOT_ALL_IN_PLACE),
            None if self.avoids_itself(view) => Fit::Alone,
            None => Fit::Nowhere,
        }
    }

    pub(crate) fn fit_anywhere(&mut self, view: &WorkloadView<'_>, task: &Task) -> Fit {
        let here = match view.cluster.has_to_go(task) {
            true => Fit::Nowhere,
            false => self.fit_in_place(view, task),
        };
        if here == Fit::Always {
            return here;
        }
        let others = self
            .free(view)
            .iter()
            .filter(|(agent, _)| *agent != task.agent);
        others.map(|(_, fit)| *fit).fold(here, Fit::max)
    }

    fn free(&mut self, view: &WorkloadView<'_>) -> &[(u32, Fit)] {
        let free = self.free.take().unwrap_or_else(|| {
            let first = self.templates.first().copied().unwrap_or(0);
            let (mut free, mut after) = (Vec::new(), 0);
            loop {
                let page = self.page(view, first, after);
                let Some(last) = page.agent.last().copied().filter(|_| free.len() < 2) else {
                    return free;
                };
                let rows = page.agent.iter().zip(&page.suitable_flags);
                let rows = rows.filter(|(id, bits)| **id > after && **bits & NO_FREE == 0);
                let agents: Vec<u32> = rows.map(|(id, _)| *id).collect();
                let fits = agents.into_iter().filter_map(|agent| {
                    let fit = fit(self.flags(view, agent)?, NO_FREE, NOT_ALL_FREE);
                    (fit != Fit::Nowhere).then_some((agent, fit))
                });
                free.extend(fits.take(2));
                after = last;
            }
        });
        self.free.insert(free)
    }

    /// Combines an agent's bits for all templates; nothing if it does not match one of them.
    fn flags(&mut self, view: &WorkloadView<'_>, agent: u32) -> Option<u32> {
        let mut flags = 0;
        for index in 0..self.templates.len() {
            let template = *self.templates.get(index)?;
            let page = self.page(view, template, agent.saturating_sub(1));
            flags |= page
                .suitable_flags
                .get(page.agent.binary_search(&agent).ok()?)?;
        }
        Some(flags)
    }

    /// Returns the page with the first matching agent after `agent`, or an empty one.
    fn page(&mut self, view: &WorkloadView<'_>, template: u32, agent: u32) -> &SuitableColumns {
        let (lookups, id) = (view.lookups, view.row.id);
        let read = |after| lookups.suitable_after(id, self.generation, template, after);
        // The first read starts at the agent, which serves a single replacement with one call.
        // Later ones continue a known page or start at 0, which bounds the number of calls.
        let mut known = self.pages.range((template, 0)..=(template, agent));
        let start = if self.pages.is_empty() { agent } else { 0 };
        let mut after = known.next_back().map_or(start, |((_, after), _)| *after);
        loop {
            let page = self
                .pages
                .entry((template, after))
                .or_insert_with(|| read(after));
            match page.agent.last() {
                Some(last) if *last <= agent => after = *last,
                _ => break,
            }
        }
        self.pages
            .entry((template, after))
            .or_insert_with(|| read(after))
    }

    /// Whether a `without` constraint names the workload itself. The kernel then lists none of its
    /// agents, although each matches again once its task has stopped.
    fn avoids_itself(&mut self, view: &WorkloadView<'_>) -> bool {
        *self.avoids_itself.get_or_insert_with(|| {
            let spec = view
                .lookups
                .spec(view.row.id, self.generation)
                .unwrap_or_default();
            let items = spec
                .as_object()
                .into_iter()
                .flatten()
                .flat_map(|(_, it)| list(it));
            let rules = items
                .chain([&spec])
                .filter_map(|it| it.pointer("/placement/constraints"));
            rules
                .flat_map(list)
                .filter_map(|it| it.get("without")?.as_str()?.split_once('/'))
                .any(|(_, name)| name == view.name())
        })
    }
}

fn fit(flags: u32, none: u32, not_all: u32) -> Fit {
    if flags & OPEN == 0 || flags & none != 0 {
        Fit::Nowhere
    } else if flags & not_all != 0 {
        Fit::Alone
    } else {
        Fit::Always
    }
}
