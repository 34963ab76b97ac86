//! Thousands of simulated agents, which speak the agent protocol to a real kernel and run nothing.
//!
//! Each joins like a node, holds a session, and reports the task states that a script prescribes.
//! The crate makes no scheduling decisions, stores nothing on disk, and knows the kernel only
//! through its protocol. `kelson simulate` and the benchmarks use it.
//!
//! Read `plan.rs` (the number and kinds of agents), `script.rs` (their behaviour), then `fleet.rs`.
//! `enrol.rs` joins *racks*, groups of agents that share a connection, which `rack.rs` maintains.
//! `transport.rs` carries the messages, `session.rs` runs one agent's session and
//! `side_streams.rs` its other calls, `tasks.rs` simulates its tasks, and `metrics.rs` collects the
//! results.

mod enrol;
mod error;
mod exchange;
mod fleet;
mod metrics;
mod plan;
mod rack;
mod script;
mod session;
mod side_streams;
mod streams;
mod tasks;
mod transport;

pub use enrol::Admission;
pub use error::FleetError;
pub use exchange::exchange;
pub use fleet::Fleet;
pub use metrics::{FleetMetrics, FleetSummary};
pub use plan::{Class, ParseClassError, Plan};
pub use script::{ParseScriptError, Script, Share, Span};
