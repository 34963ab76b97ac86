//! Backs volumes up and restores them, at the leader's request. The agent stores no credentials.

mod commands;
mod confinement;
mod jobs;
mod load;
mod restore;
mod restore_commands;
mod save;
mod task_user;

pub(crate) use commands::resume_interrupted;
pub(crate) use jobs::serve;
pub(crate) use load::{await_server, load_dump};
pub(crate) use restore::restore;
pub(crate) use restore_commands::run_restore_commands;
pub(crate) use task_user::restrict;
