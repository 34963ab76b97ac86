//! Maintenance that every node does for itself, whether it runs a kernel member or an agent:
//! replacing its binary ([`upgrade`]) and renewing its certificate ([`renewal`]).
//!
//! The kernel decides when a node upgrades and which CAs are trusted; this crate carries that out.
//! It parses no arguments and prints nothing. Its errors are logged or reported to the cluster as
//! messages, so they have no variants.

pub mod files;
pub mod renewal;
pub mod upgrade;
