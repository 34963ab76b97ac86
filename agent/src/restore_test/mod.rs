//! Tests backups: restores them into scratch space, and starts an isolated copy of their task.
//!
//! `job.rs` serves the leader's request and decides the verdict, `confinement.rs` derives the
//! copy's order from the original's, `task_copy.rs` runs it, and `cleanup.rs` removes all of it.

mod cleanup;
mod confinement;
mod job;
mod priority;
mod slot;
mod task_copy;

pub(crate) use cleanup::remove_leftovers;
pub(crate) use confinement::installation_of;
pub(crate) use job::serve;
pub(crate) use slot::TestSlot;
