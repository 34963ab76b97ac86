//! Bootstrap, membership, upgrades, events and request deduplication.

mod bootstrap;
mod deduplication;
mod events;
mod members;
mod restore;
pub(crate) mod upgrades;
