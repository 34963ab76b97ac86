//! What a framework author uses in Rust. A kind is a struct that implements [`Spec`]; a
//! [`Framework`] of such kinds is exported with [`export_framework!`].
//!
//! This crate decides how rows cross the boundary, and does the bookkeeping: which workloads are
//! looked at ([`Tending`]), how slots that want a task become demand and launches ([`Work`]), how
//! tasks are kept running ([`Slots`]), what a task template says ([`template`]). Whoever
//! wants whole turns implements [`Scheduler`], which all that is made of. It has no clock,
//! randomness or I/O: a scheduler is a function of what it is shown. All of it but the exported
//! functions compiles natively as well, so that a scheduler's logic is tested with `cargo test` in
//! a simulated cluster ([`harness`]), or turn by turn on a [`testing::Stage`].
//!
//! Read next: `README.md`, [`Spec`], `wit/` (the treaty).

mod amount;
mod backoff;
mod bindings;
mod budget;
mod calm;
mod cluster;
mod columns;
mod constraints;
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
mod last_words;
mod map;
mod migration;
mod offers;
mod place;
mod problem;
pub mod quantity;
mod rows;
mod rules;
mod runner;
mod scheduler;
pub mod schema;
mod slots;
mod spec;
#[cfg(not(target_arch = "wasm32"))]
mod spelling;
mod starts;
mod stated;
mod successors;
mod table;
pub mod template;
mod tending;
#[cfg(not(target_arch = "wasm32"))]
pub mod testing;
mod treaty;
mod turn;
mod wishes;
mod work;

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
pub use describe::{Description, Kind};
pub use framework::{Defined, Framework, Schedules};
pub use lane::Lane;
#[doc(hidden)]
pub use last_words::report_panics as __report_panics;
pub use problem::{Field, Problem};
pub use quantity::Span;
pub use rows::{
    Agent, AgentState, Call, Check, Endpoint, Message, Offer, Refusal, RefusalCode, RefusedWish,
    Supply, Task, TaskState, Workload,
};
pub use rules::{BySlot, Clearing, Leeway};
pub use runner::Runner;
pub use scheduler::Scheduler;
pub use serde_json;
pub use slots::{Rolling, Slots};
pub use spec::{Spec, read_spec};
pub use starts::{Start, Unmet};
pub use successors::{Fit, Successors};
pub use tending::Tending;
pub use treaty::{Imports, Reads, Treaty};
pub use turn::{Demand, Health, KillReason, Level, Placement, Rollout, Status, Together, Turn};
pub use wishes::{DemandColumns, EnvironmentColumns, LaunchColumns, SizeColumns};
pub use work::{OPERATIONS, Work};

/// The example of the README, compiled and run.
#[cfg(doctest)]
#[doc = include_str!("../README.md")]
mod readme {}
