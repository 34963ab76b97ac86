//! Tests of the kernel's pure part: one file per command, then rounds and fair share, then the
//! named properties over random entries.
#![expect(
    clippy::unwrap_used,
    clippy::panic,
    clippy::indexing_slicing,
    reason = "tests"
)]

mod access;
mod assignments;
mod audit;
mod commands;
mod devices;
mod enforced_limits;
mod events;
mod explain;
mod fair_share;
mod forms;
mod gangs;
mod leader;
mod namespaces;
mod new_leader;
mod placement;
mod pools;
mod ports;
mod priorities;
mod properties;
mod rebalance;
mod refusals;
mod removal;
mod renames;
mod repeats;
mod reservations;
mod rounds;
mod standing;
mod starving;
mod under_way;
mod upgrades;
mod views;
mod wall_time;
mod world;
