//! The logic of [`Slots`](crate::Slots) and of demand, for the host only. The compatibility policy
//! does not cover it.

pub use crate::demand_sync::{DemandSync, DemandUpdate};
pub use crate::slot_plan::{Action, SlotPlan, Tally};
pub use crate::slot_planner::SlotPlanner;
pub use crate::workload_view::{Lookups, WorkloadView};
