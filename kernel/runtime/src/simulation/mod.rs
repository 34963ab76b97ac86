//! Hooks of the deterministic simulation: seeded randomness, virtual delays and disk failures.

pub mod context;
pub mod disk;
