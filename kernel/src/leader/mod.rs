//! What only the leader does: rounds of turns, putting frameworks in force, watching leases, clocks
//! and what time makes due on agents, previews.
//! `leadership.rs` begins and ends them with each term.

mod clock;
mod fleet;
mod frameworks;
mod isolation;
mod leadership;
mod leases;
mod rounds;
mod tenure;
mod upgrade;

pub(crate) use clock::{follow_clock, run_clock};
pub use fleet::run_fleet;
pub use frameworks::run_frameworks;
pub(crate) use leadership::run_tenures;
pub use leadership::{Duty, DutyEnd, run_leader};
pub use leases::run_leases;
pub use rounds::run_rounds;
pub use tenure::Tenure;
pub(crate) use upgrade::{HandOver, run_upgrade};
