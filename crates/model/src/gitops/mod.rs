//! Sources, revision history, overrides, the prune guard and drift.

pub mod alert;
pub mod cluster_move;
pub mod declared;
pub mod drift;
pub mod history;
pub mod outlook;
pub mod overrides;
pub mod ownership;
pub mod prune_guard;
pub mod reason;
pub mod rollback;
pub mod soak;
pub mod source;
