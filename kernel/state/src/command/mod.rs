//! Commands: every change to the state, one file each, grouped by topic. `dispatch.rs` dispatches
//! them.

mod access;
mod agents;
mod cluster;
mod dispatch;
mod frameworks;
mod routes;
mod sources;
mod storage;
mod tasks;

pub use self::access::*;
pub use self::agents::*;
pub use self::cluster::*;
pub use self::dispatch::Command;
pub(crate) use self::dispatch::{leader_commands, member_commands};
pub use self::frameworks::*;
pub use self::routes::*;
pub use self::sources::*;
pub use self::storage::*;
pub use self::tasks::*;
pub use crate::record::TaskMessageUpdate;
pub use crate::upgrade::AdvanceUpgrade;
