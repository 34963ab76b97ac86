//! Declares, renders, installs, checks and repairs all of Kelson's nftables tables.
//!
//! *Flow*: `id.rs` lists the kinds of tables, and `rules/` has the fixed rules of each. What varies
//! is a [`Transaction`], which becomes `nft` syntax only when a [`Table`] applies it. `watcher.rs`
//! detects changes by other programs, and `twin.rs` keeps the rules in force during a firewall
//! reload.
//!
//! To add a rule, edit its table's file in `rules/`. If it needs a new set, also add the elements
//! where that table's other elements are computed.
//!
//! *Guarantees*: in the host's namespace, a table is replaced atomically, so a process that takes
//! over from another drops no connection. *Assumes*: applying a rule twice does no harm, since
//! packets pass both a table and its twin.

mod id;
mod nft;
pub mod rules;
mod table;
mod transaction;
mod twin;
mod watcher;

pub(crate) use id::TABLE;
pub use id::{Kind, TableId, agent_id};
pub use nft::check;
pub(crate) use nft::{check_features, find_program};
pub use table::Table;
pub use transaction::Transaction;
pub use twin::lists_twin;
pub use watcher::Integrity;
