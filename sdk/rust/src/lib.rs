//! The Rust SDK for Kelson schedulers. A kind is a struct that implements [`Spec`], and
//! [`export_framework!`] exports a [`Framework`] of such kinds.
//!
//! This crate encodes the rows of the scheduler API and does the bookkeeping: which workloads are
//! reconciled ([`Controller`]), how empty slots become demand and launches ([`Work`]), how tasks
//! are kept running ([`Slots`]), and what a task template requests ([`template`]). For full control
//! of each turn, implement [`Scheduler`], on which all of that is built. There is no clock,
//! randomness or I/O: a scheduler is a function of its input. Everything but the exported functions
//! also compiles natively, so `cargo test` can run a scheduler in a simulated cluster
//! ([`harness`]), or turn by turn on a [`testing::Stage`].
//!
//! Read next: `README.md`, [`Spec`], and the scheduler API in `wit/`.

mod amount;
mod backoff;
mod bindings;
mod budget;
mod cluster;
mod columns;
mod constraints;
mod controller;
mod demand_sync;
mod describe;
mod details;
mod draft;
mod export;
mod framework;
#[cfg(not(target_arch = "wasm32"))]
pub mod harness;
mod kept;
mod keys;
mod lane;
mod map;
mod migration;
mod offers;
mod operation_columns;
mod panic_hook;
mod place;
#[doc(hidden)]
pub mod planning;
mod problem;
pub mod quantity;
mod rows;
mod rules;
mod runner;
mod scheduler;
mod scheduler_api;
pub mod schema;
mod settled_slots;
mod slot_plan;
mod slot_planner;
mod slots;
mod spec;
#[cfg(not(target_arch = "wasm32"))]
mod spelling;
mod starts;
mod successors;
mod table;
pub mod template;
#[cfg(not(target_arch = "wasm32"))]
pub mod testing;
mod turn;
mod work;
mod workload_view;

pub use amount::Amount;
pub use backoff::Backoff;
pub use bindings::generated as __generated;
pub use cluster::{Changes, Cluster};
pub use columns::{
    AgentColumns, CallColumns, DeviceColumns, EndpointColumns, MessageColumns, OfferColumns,
    OfferDemandColumns, RefusalColumns, RefusalDetailColumns, ResourceColumns, SuitableColumns,
    TaskColumns, VolumeColumns, WorkloadColumns,
};
pub use constraints::{Attribute, Rule};
/// Under the name that scheduler authors know from the manual of 0.2.0.
pub use controller::Controller as Tending;
pub use controller::Controller;
pub use describe::{Description, Kind};
pub use framework::{Defined, Framework, Schedules};
pub use lane::Lane;
pub use operation_columns::{DemandColumns, EnvironmentColumns, LaunchColumns, SizeColumns};
#[doc(hidden)]
pub use panic_hook::report_panics as __report_panics;
pub use problem::{Field, Problem};
pub use quantity::Span;
pub use rows::{
    Agent, AgentState, Call, Check, Endpoint, Message, Offer, Refusal, RefusalCode, RefusedWish,
    Supply, Task, TaskState, Workload,
};
pub use rules::{BySlot, Clearing, Leeway};
pub use runner::Runner;
pub use scheduler::Scheduler;
pub use scheduler_api::{Imports, Reads, SchedulerApi};
pub use serde_json;
pub use slots::{Rolling, Slots};
pub use spec::{Spec, read_spec};
pub use starts::{Start, Unmet};
pub use successors::{Fit, Successors};
pub use turn::{Demand, Health, KillReason, Level, Placement, Rollout, Status, Together, Turn};
pub use work::{OPERATIONS, Work};

/// The example of the README, compiled and run.
#[cfg(doctest)]
#[doc = include_str!("../README.md")]
mod readme {}
