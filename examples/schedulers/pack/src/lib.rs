//! The scheduler of `kind: Training`: one task each, on the agent where it spoils least of what
//! others could use.
//!
//! It shows how a framework chooses among agents: it asks for more offers than it needs and takes
//! the cheapest. A task runs once; only one that went with its agent is started again. Everything
//! is derived from the rows of the seat, so a restored instance answers as a warm one.
//!
//! Read next: `pack.rs` (from rows to launches), `prices.rs` (what a place costs).

mod pack;
mod prices;

pub use pack::Pack;

kelson_sdk::export_scheduler!(Pack);

/// The examples of the guide, compiled and run. A copy of this crate does without.
#[cfg(doctest)]
#[doc = include_str!("../../../../docs/guides/write-a-framework.md")]
mod guide {}
