//! Random faults on a cluster of real processes, while clients write, read and watch and commits
//! roll out; and the invariants during and after them.
//!
//! Read `storm.rs` first (the run), then `faults.rs`, `load.rs` (the clients), `verdict.rs` (the
//! invariants), and `nodes.rs`, `links.rs` and `system.rs` (the environment).

mod deposition;
mod dice;
mod faults;
mod links;
mod load;
mod nodes;
mod storm;
mod system;
mod verdict;

pub use dice::Dice;
pub use load::Calls;
pub use storm::{Plan, Report, run_storm};

/// Where every member listens, on an address of its own.
const PORT: u16 = 7460;
