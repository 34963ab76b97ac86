//! Implements `outcome.add-demand` and `outcome.sync-demand` with the Rust SDK's `DemandSync`.
//!
//! *Flow*: a turn adds rows, and then replaces the demand of some workloads with them. The rows
//! that differ from the kernel's go into the outcome. *Guarantees*: it never makes a turn full. The
//! instance's memory limit bounds the rows, and each visited row is charged to the call's meter.
//! *Assumes*: the instance is dropped unless its turn commits.

use std::collections::{BTreeMap, BTreeSet};

use kelson_model::id::{AgentId, WorkloadId};
use kelson_model::time::ClusterTime;
use kelson_scheduler_api::demand::MAX_CHOICES;
use kelson_scheduler_api::turn_size::{RowCost, demand_bytes};
use kelson_scheduler_api::{Demand, GangSpec, Placement};
use kelson_sdk as sdk;
use kelson_sdk::planning::{DemandSync, DemandUpdate};

use crate::bindings::clock::Host as _;
use crate::bindings::outcome::Host as _;
use crate::call_error::ApiViolation;
use crate::outcome::check_columns;
use crate::sandbox::Sandbox;

/// Bits of `options`.
const PACK: u32 = 1;
const SPARING: u32 = 2;
/// The low bits of a key, which hold the row's tag.
const TAG_BITS: u32 = 3;

/// Fuel for a row that is added, withdrawn or compared with the kernel's.
const ROW_COST: u64 = 300;
/// The host's memory for a row, in all its maps.
const ROW_BYTES: usize = 512;

/// The workload, generation, tag and agent of a row.
type RowId = (u64, u64, u32, u32);

/// Demand rows by their identity.
pub(crate) type DemandRows = BTreeMap<RowId, sdk::Demand>;

/// The arguments of `add-demand` that its rows share.
pub(crate) struct DemandRequest {
    pub(crate) workload: u64,
    pub(crate) generation: u64,
    pub(crate) tag: u32,
    pub(crate) options: u32,
    pub(crate) priority: i32,
    pub(crate) choices: u32,
    pub(crate) min: u32,
    pub(crate) until: u64,
}

impl DemandRequest {
    fn check(&self) -> Result<(), ApiViolation> {
        let why = if self.options & !(PACK | SPARING) != 0 {
            format!("unknown options {}", self.options)
        } else if self.tag >> TAG_BITS != 0 {
            format!("unknown tag {}", self.tag)
        } else if self.choices > MAX_CHOICES {
            format!("{} agents exceed the limit of {MAX_CHOICES}", self.choices)
        } else {
            return Ok(());
        };
        Err(ApiViolation::malformed(format!("add-demand: {why}")))
    }

    /// The row for an agent, without any tasks yet.
    fn empty_row(&self, agent: u32) -> sdk::Demand {
        let (min, until) = (self.min, self.until);
        sdk::Demand {
            workload: self.workload,
            generation: self.generation,
            template: 0,
            count: 0,
            placement: match self.options & PACK {
                0 => sdk::Placement::Spread,
                _ => sdk::Placement::Pack,
            },
            priority: self.priority,
            agent: (agent != 0).then_some(agent),
            choices: self.choices,
            together: (min > 0).then_some(sdk::Together { min, until }),
            spares_others: self.options & SPARING != 0,
        }
    }
}

/// The demand of an instance's workloads, and the kernel's copy of it.
#[derive(Debug)]
pub(crate) struct WorkloadDemand {
    rows: DemandRows,
    sync: DemandSync,
}

impl Default for WorkloadDemand {
    fn default() -> Self {
        Self {
            rows: DemandRows::new(),
            sync: DemandSync::with_tags(TAG_BITS),
        }
    }
}

impl WorkloadDemand {
    /// Replaces the rows of these workloads.
    fn replace(&mut self, workloads: &BTreeSet<u64>, added: DemandRows) {
        // Withdrawals come first, since a new row may get the same key.
        for workload in workloads {
            let all = (*workload, 0, 0, 0)..=(*workload, u64::MAX, u32::MAX, u32::MAX);
            let withdrawn = self.rows.extract_if(all, |id, _| !added.contains_key(id));
            for ((_, _, tag, _), row) in withdrawn {
                self.sync.change(sdk::Demand { count: 0, ..row }, tag);
            }
        }
        for (id @ (_, _, tag, _), row) in added {
            if self.rows.insert(id, row.clone()).as_ref() != Some(&row) {
                self.sync.change(row, tag);
            }
        }
    }
}

impl Sandbox {
    /// Holds rows until the next `sync-demand`.
    pub(crate) fn add_demand_rows(
        &mut self,
        request: &DemandRequest,
        agents: &[u32],
        counts: &[u32],
    ) -> Result<(), ApiViolation> {
        self.meter.charge(agents.len() * 8)?;
        self.meter.charge_each(agents.len(), ROW_COST)?;
        check_columns("add-demand", agents.len(), &[counts.len()])?;
        request.check()?;
        self.check_demand_memory(self.outcome.added_demand.len() + agents.len())?;
        for (agent, count) in agents.iter().zip(counts).filter(|(_, count)| **count > 0) {
            let id = (request.workload, request.generation, request.tag, *agent);
            let entry = self.outcome.added_demand.entry(id);
            let row = entry.or_insert_with(|| request.empty_row(*agent));
            row.count = row.count.saturating_add(*count);
        }
        Ok(())
    }

    /// Replaces the demand of these workloads, and records as many changes as fit in the turn.
    pub(crate) fn sync_workload_demand(&mut self, workloads: Vec<u64>) -> wasmtime::Result<()> {
        self.meter.charge(workloads.len() * 8)?;
        self.meter.charge_each(workloads.len(), ROW_COST)?;
        let workloads = BTreeSet::from_iter(workloads);
        let added = std::mem::take(&mut self.outcome.added_demand);
        if let Some((workload, ..)) = added.keys().find(|id| !workloads.contains(&id.0)) {
            let message = format!("add-demand: the sync after it has no workload {workload}");
            return Err(ApiViolation::malformed(message).into());
        }
        self.demand.replace(&workloads, added);
        self.check_demand_memory(self.demand.rows.len())?;
        let backlog = self.demand.sync.backlog();
        self.meter.charge_each(backlog, ROW_COST)?;
        // The instance is dropped after a full turn, which must leave the kernel's demand alone.
        if self.output_size.full().is_some() {
            return Ok(());
        }
        self.record_demand_update()?;
        if self.demand.sync.backlog() > 0 {
            let now = self.now()?;
            self.wake_at(now)?;
        }
        Ok(())
    }

    fn record_demand_update(&mut self) -> Result<(), ApiViolation> {
        let bytes = self.output_size.remaining();
        let capacity = |has_gang: bool| {
            let gang = u32::from(has_gang) * RowCost::Write.bytes();
            bytes / u64::from(RowCost::Demand.bytes() + gang)
        };
        let (is_whole, rows) = match self.demand.sync.take_update(&capacity) {
            Some(DemandUpdate::Whole(rows)) => (true, rows),
            Some(DemandUpdate::Changes(rows)) => (false, rows),
            None => return Ok(()),
        };
        self.meter.charge_each(rows.len(), ROW_COST)?;
        let rows: Vec<Demand> = rows.into_iter().map(kernel_row).collect();
        if !is_whole {
            self.record_demand_changes(rows);
        } else if self.output_size.try_add(0, demand_bytes(&rows)) {
            self.outcome.demand_changes.clear();
            self.outcome.demand = Some(rows);
        }
        Ok(())
    }

    fn check_demand_memory(&mut self, rows: usize) -> Result<(), ApiViolation> {
        if self.memory.allows(rows.saturating_mul(ROW_BYTES)) {
            return Ok(());
        }
        Err(ApiViolation::malformed(format!(
            "{rows} demand rows exceed the memory limit; raise spec.limits.memory of the Framework"
        )))
    }
}

fn kernel_row((key, row): (u64, sdk::Demand)) -> Demand {
    Demand {
        key,
        workload: WorkloadId(row.workload),
        generation: row.generation,
        template: row.template,
        count: row.count,
        placement: match row.placement {
            sdk::Placement::Spread => Placement::Spread,
            sdk::Placement::Pack => Placement::Pack,
        },
        priority: row.priority,
        agent: row.agent.map(|agent| AgentId(agent.into())),
        choices: row.choices,
        together: row.together.map(|gang| GangSpec {
            min: gang.min,
            until: ClusterTime(gang.until),
        }),
        spares_others: row.spares_others,
    }
}
