//! The named properties, over random entries.

mod generator;
mod months;
mod preemption;
mod promises;
mod rounds;
