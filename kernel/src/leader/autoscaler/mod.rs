//! The autoscaler's loop. It gathers samples for `kelson_scheduling::autoscale`, and proposes the
//! decisions.

mod controller;
mod polls;
#[cfg(test)]
mod tests;
mod workload;

pub(super) use controller::run_autoscaler;
