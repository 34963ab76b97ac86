//! Sources, revision history, overrides, the prune guard and drift.

pub mod declared;
pub mod drift;
pub mod guard;
pub mod history;
pub mod overrides;
pub mod reason;
pub mod source;
