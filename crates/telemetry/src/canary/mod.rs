//! Canary analysis: `traffic.rs` reads the requests of two versions on each ingress node,
//! `comparison.rs` decides whether the new one is worse, and `statistics.rs` has the tests.

mod comparison;
mod statistics;
mod traffic;

pub use comparison::{Comparison, Finding, Tolerances};
pub use traffic::{Traffic, TrafficQuery};
