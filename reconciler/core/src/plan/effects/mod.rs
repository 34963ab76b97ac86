//! Finds the destructive effects of a plan's steps, which `guard` holds for confirmation.
//!
//! Effects follow from specifications alone, so a volume is assumed to have data and a backup
//! setting to have backups. Those that need earlier manifests come from the caller, in a
//! [`Baseline`].

mod backups;
mod effect;
mod protections;
mod restarts;
mod steps;
mod volumes;

pub use effect::{Baseline, Effect, EffectKind};
pub(super) use steps::{change_effects, deletion_effects};
pub use steps::{is_guarded, update_effects};
pub use volumes::detached_volumes;
pub(super) use volumes::is_replaced_by_empty;
