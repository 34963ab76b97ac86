//! Commands: every change to the state, grouped by topic.
//!
//! A command has a row in `registry.rs`, and a file with its handler, the encoding of its fields
//! and, if clients request it, its role and audit target.

#[macro_use]
mod dispatch;

mod access;
mod agents;
mod cluster;
mod frameworks;
mod proposer;
mod registry;
mod routes;
mod sources;
mod storage;
mod tasks;

pub use self::access::*;
pub use self::agents::*;
pub use self::cluster::*;
pub use self::dispatch::CommandEncoding;
pub use self::frameworks::*;
pub(crate) use self::proposer::{ClientCommand, Proposer};
pub use self::registry::{COMMANDS, Command, command_form};
pub use self::routes::*;
pub use self::sources::*;
pub use self::storage::*;
pub use self::tasks::*;
pub use crate::record::TaskMessageUpdate;
pub use crate::upgrade::AdvanceUpgrade;
