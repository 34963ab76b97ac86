//! The framework `crew`: `size` tasks that start together or not at all, written from `wit/` alone.
//!
//! When one task fails, all are ended and tried again. The cache holds only what the tables said,
//! never what was asked for, so a refusal needs no undoing and `restore` changes no answer.

mod bindings;
mod crew;

pub use crew::Scheduler;
