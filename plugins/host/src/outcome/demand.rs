//! Validates demand columns and converts them to rows, with the per-row settings of earlier calls.

use std::collections::BTreeSet;

use kelson_model::id::WorkloadId;
use kelson_scheduler_api::demand::MAX_DEMAND_ROWS;
use kelson_scheduler_api::turn_size::demand_bytes;
use kelson_scheduler_api::{Demand, Placement};

use super::check_columns;
use crate::call_error::ApiViolation;
use crate::sandbox::Sandbox;

/// The columns of `demand` and `change-demand`.
pub(super) struct DemandColumns {
    pub(super) key: Vec<u64>,
    pub(super) workload: Vec<u64>,
    pub(super) generation: Vec<u64>,
    pub(super) template: Vec<u32>,
    pub(super) count: Vec<u32>,
    pub(super) placement: Vec<u32>,
    pub(super) priority: Vec<i32>,
}

impl DemandColumns {
    /// Converts the columns to rows. They must have equal lengths, unique keys, and no more rows
    /// than a seat may hold.
    pub(super) fn rows(self, function: &str) -> Result<Vec<Demand>, ApiViolation> {
        let columns = [
            self.workload.len(),
            self.generation.len(),
            self.template.len(),
            self.count.len(),
            self.placement.len(),
            self.priority.len(),
        ];
        let rows = self.key.len();
        check_columns(function, rows, &columns)?;
        check_count(function, rows)?;
        if self.key.iter().collect::<BTreeSet<_>>().len() != rows {
            return Err(ApiViolation::malformed(format!(
                "{function}: two rows have the same key"
            )));
        }
        let names = (self.key.into_iter().zip(self.workload))
            .zip(self.generation)
            .zip(self.template);
        let requests = self
            .count
            .into_iter()
            .zip(self.placement)
            .zip(self.priority);
        names
            .zip(requests)
            .map(
                |((((key, workload), generation), template), ((count, number), priority))| {
                    Ok(Demand {
                        key,
                        workload: WorkloadId(workload),
                        generation,
                        template,
                        count,
                        placement: placement(number)?,
                        priority,
                        agent: None,
                        choices: 0,
                        together: None,
                        spares_others: false,
                    })
                },
            )
            .collect()
    }
}

/// Checks a number of rows, or of pending row settings, against the limit per seat.
pub(super) fn check_count(function: &str, rows: usize) -> Result<(), ApiViolation> {
    if rows > MAX_DEMAND_ROWS {
        return Err(ApiViolation::malformed(format!(
            "{function}: more than {MAX_DEMAND_ROWS} demand rows, the limit per seat"
        )));
    }
    Ok(())
}

fn placement(number: u32) -> Result<Placement, ApiViolation> {
    match number {
        0 => Ok(Placement::Spread),
        1 => Ok(Placement::Pack),
        _ => Err(ApiViolation::malformed(format!(
            "demand: unknown placement {number}"
        ))),
    }
}

impl Sandbox {
    /// Applies and consumes the pending settings for these rows.
    pub(super) fn apply_row_settings(&mut self, rows: &mut [Demand]) -> Result<(), ApiViolation> {
        let mut agents = std::mem::take(&mut self.outcome.agents);
        let mut choices = std::mem::take(&mut self.outcome.choices);
        let mut together = std::mem::take(&mut self.outcome.together);
        let mut sparing = std::mem::take(&mut self.outcome.sparing);
        for row in rows {
            row.agent = agents.remove(&row.key);
            row.choices = choices.remove(&row.key).unwrap_or(0);
            row.together = together.remove(&row.key);
            row.spares_others = sparing.remove(&row.key);
        }
        let agents = agents.into_keys().map(|key| ("demand-agent", key));
        let choices = choices.into_keys().map(|key| ("demand-choices", key));
        let together = together.into_keys().map(|key| ("demand-together", key));
        let sparing = sparing.into_iter().map(|key| ("demand-sparing", key));
        match agents.chain(choices).chain(together).chain(sparing).next() {
            Some((function, key)) => Err(ApiViolation::malformed(format!(
                "{function}: the demand after it has no key {key}"
            ))),
            None => Ok(()),
        }
    }

    /// Records as many demand changes as fit in the turn.
    pub(crate) fn record_demand_changes(&mut self, rows: Vec<Demand>) {
        for row in rows {
            if !self
                .output_size
                .try_add(0, demand_bytes(std::slice::from_ref(&row)))
            {
                return;
            }
            self.outcome.demand_changes.push(row);
        }
    }
}
