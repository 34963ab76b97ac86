//! Synchronizes the seat's demand with the kernel's copy, over several turns if necessary. Rust
//! schedulers contain it, and the host runs it for the SDKs of other languages.

use std::collections::{BTreeMap, BTreeSet};

use crate::budget::{Budget, Row};
use crate::keys::Keys;
use crate::operation_columns::DemandColumns;
use crate::scheduler_api::SchedulerApi;
use crate::turn::{Demand, Placement, Together};

/// A demand of at most this many rows is sent whole when it changes.
const SMALL: usize = 100;

/// The scheduler's demand, and the kernel's copy of it.
#[derive(Debug, Default)]
pub struct DemandSync {
    /// By key; absent until the scheduler has declared it.
    wanted: Option<BTreeMap<u64, Demand>>,
    /// By key; absent if it is unknown, as after a restore.
    held: Option<BTreeMap<u64, Demand>>,
    /// The keys of the rows that may differ between the two.
    touched: BTreeSet<u64>,
    keys: Keys,
}

/// The rows to submit to the kernel, with their keys.
#[derive(Debug)]
pub enum DemandUpdate {
    /// They replace the seat's demand.
    Whole(Vec<(u64, Demand)>),
    /// Each replaces the row with its key, or removes it if its count is 0.
    Changes(Vec<(u64, Demand)>),
}

impl DemandSync {
    /// An empty demand whose keys end in a tag of this many bits. It supports only first templates.
    pub fn with_tags(tag_bits: u32) -> Self {
        Self {
            wanted: Some(BTreeMap::new()),
            keys: Keys::with_tags(tag_bits),
            ..Self::default()
        }
    }

    /// Replaces the scheduler's demand.
    ///
    /// # Errors
    /// Two rows are for the same tasks.
    pub(crate) fn want(&mut self, demand: Vec<Demand>) -> Result<(), String> {
        let rows = demand.into_iter().filter(|row| row.count > 0);
        let rows: Vec<_> = rows.map(|row| (self.keys.of(&row, 0), row)).collect();
        let count = rows.len();
        let rows: BTreeMap<u64, Demand> = rows.into_iter().collect();
        if rows.len() != count {
            return Err("duplicate demand rows for the same tasks: merge their counts".to_owned());
        }
        for (key, row) in self.wanted.iter().flatten() {
            if row.agent.is_some() && !rows.contains_key(key) {
                self.keys.of(&Demand { count: 0, ..*row }, 0);
            }
        }
        let held = self.held.iter().flat_map(BTreeMap::keys);
        self.touched = rows.keys().chain(held).copied().collect();
        self.wanted = Some(rows);
        Ok(())
    }

    /// Replaces the row for the same tasks and tag. A count of 0 removes it.
    pub fn change(&mut self, row: Demand, tag: u32) {
        let wanted = self.wanted.get_or_insert_default();
        let key = self.keys.of(&row, tag);
        self.touched.insert(key);
        match row.count {
            0 => wanted.remove(&key),
            _ => wanted.insert(key, row),
        };
    }

    /// The number of rows that may differ from the kernel's.
    pub fn backlog(&self) -> usize {
        self.touched.len()
    }

    /// Sends what the kernel lacks, as far as the budget allows. Returns whether something remains
    /// for the next turn.
    pub(crate) fn send(&mut self, api: &dyn SchedulerApi, budget: &Budget<'_>) -> bool {
        let capacity = |has_gang: bool| {
            let mut price = budget.price(Row::Demand, 0).max(1);
            if has_gang {
                price = price.saturating_add(budget.price(Row::Write, 0));
            }
            budget.bytes_left() / price
        };
        match self.take_update(&capacity) {
            Some(DemandUpdate::Whole(rows)) => {
                send_options(api, &rows);
                api.demand(&columns(&rows));
            }
            Some(DemandUpdate::Changes(rows)) => {
                send_options(api, &rows);
                api.change_demand(&columns(&rows));
            }
            None => {}
        }
        self.backlog() > 0
    }

    /// Returns what the kernel lacks, and counts it as submitted. `capacity` returns how many rows
    /// fit in the turn, given whether one of them is a gang.
    pub fn take_update(&mut self, capacity: &dyn Fn(bool) -> u64) -> Option<DemandUpdate> {
        let wanted = self.wanted.as_ref()?;
        if let Some(held) = &self.held {
            self.touched.retain(|key| held.get(key) != wanted.get(key));
            if self.touched.is_empty() {
                return None;
            }
        }
        let room_for = |rows: &[(u64, Demand)]| {
            let has_gang = rows.iter().any(|(_, row)| row.together.is_some());
            usize::try_from(capacity(has_gang)).unwrap_or(usize::MAX)
        };
        let is_whole = self.held.is_none() || wanted.len() <= SMALL;
        let copy = |(key, row): (&u64, &Demand)| (*key, row.clone());
        let whole = is_whole.then(|| Vec::from_iter(wanted.iter().map(copy)));
        let whole = whole.filter(|rows| self.held.is_none() || rows.len() <= room_for(rows));
        let held = self.held.get_or_insert_default();
        if let Some(mut rows) = whole {
            let later = rows.split_off(room_for(&rows).min(rows.len()));
            *held = rows.iter().cloned().collect();
            self.touched = later.iter().map(|(key, _)| *key).collect();
            return Some(DemandUpdate::Whole(rows));
        }
        // Removals come first.
        let ended = self.touched.iter().filter(|key| !wanted.contains_key(key));
        let ended = ended.filter_map(|key| held.get_key_value(key));
        let ended = ended.map(|(key, row)| (*key, Demand { count: 0, ..*row }));
        let changed = self
            .touched
            .iter()
            .filter_map(|key| wanted.get_key_value(key));
        let mut rows: Vec<_> = ended.chain(changed.map(copy)).collect();
        rows.truncate(room_for(&rows));
        for (key, row) in &rows {
            self.touched.remove(key);
            match wanted.contains_key(key) {
                true => held.insert(*key, row.clone()),
                false => held.remove(key),
            };
        }
        (!rows.is_empty()).then_some(DemandUpdate::Changes(rows))
    }
}

/// Sends the options of the rows that follow: their pinned agents, their numbers of choices, their
/// gangs, and which of them must not preempt.
fn send_options(api: &dyn SchedulerApi, rows: &[(u64, Demand)]) {
    let named = rows
        .iter()
        .filter_map(|(key, row)| Some((*key, row.agent?)));
    let (keys, agents): (Vec<u64>, Vec<u32>) = named.unzip();
    if !keys.is_empty() {
        api.demand_agent(&keys, &agents);
    }
    let choosing = rows.iter().filter(|(_, row)| row.choices > 0);
    let (keys, most): (Vec<u64>, Vec<u32>) = choosing.map(|(key, row)| (*key, row.choices)).unzip();
    if !keys.is_empty() {
        api.demand_choices(&keys, &most);
    }
    let together = rows
        .iter()
        .filter_map(|(key, row)| Some((*key, row.together?)));
    let (keys, together): (Vec<u64>, Vec<Together>) = together.unzip();
    if !keys.is_empty() {
        let min: Vec<u32> = together.iter().map(|gang| gang.min).collect();
        let until: Vec<u64> = together.iter().map(|gang| gang.until).collect();
        api.demand_together(&keys, &min, &until);
    }
    let sparing = rows.iter().filter(|(_, row)| row.spares_others);
    let keys: Vec<u64> = sparing.map(|(key, _)| *key).collect();
    if !keys.is_empty() {
        api.demand_sparing(&keys);
    }
}

fn columns(rows: &[(u64, Demand)]) -> DemandColumns {
    let placement = |(_, row): &(u64, Demand)| match row.placement {
        Placement::Spread => 0,
        Placement::Pack => 1,
    };
    DemandColumns {
        key: rows.iter().map(|(key, _)| *key).collect(),
        workload: rows.iter().map(|(_, row)| row.workload).collect(),
        generation: rows.iter().map(|(_, row)| row.generation).collect(),
        template: rows.iter().map(|(_, row)| row.template).collect(),
        count: rows.iter().map(|(_, row)| row.count).collect(),
        placement: rows.iter().map(placement).collect(),
        priority: rows.iter().map(|(_, row)| row.priority).collect(),
    }
}
