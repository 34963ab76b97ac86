//! Bootstrap, membership, upgrades, events and request deduplication.

mod bootstrap;
mod deduplication;
mod events;
mod members;
pub(crate) mod upgrades;
