//! Agents that pretend, by the thousand: they speak the protocol of agents with a real kernel, and
//! start nothing.
//!
//! This room decides what an agent says that has nothing to run: it joins as a machine does, holds
//! its session, and tells of each task what a script has in store for it. It never decides what
//! should run, keeps nothing on a disk, and knows no kernel but by its protocol. `kelson simulate`
//! and the benches use it.
//!
//! Read `plan.rs` first (how many agents, and of what kind), then `script.rs` (what becomes of
//! them and tasks), then `fleet.rs`: `enrol.rs` lets racks of agents join, `rack.rs` holds the one
//! connection of a rack, `wire.rs` carries messages over it,
//! `session.rs` is one agent's end of its session, `work.rs` what it makes of
//! its assignments, and `board.rs` is where all of them write down how they do.

mod board;
mod enrol;
mod error;
mod exchange;
mod fleet;
mod plan;
mod rack;
mod script;
mod session;
mod wire;
mod work;

pub use board::{Board, Tally};
pub use enrol::Admission;
pub use error::FleetError;
pub use exchange::exchange;
pub use fleet::Fleet;
pub use plan::{Class, ParseClassError, Plan};
pub use script::{ParseScriptError, Script, Share, Span};
