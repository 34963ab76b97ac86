//! Maintenance that every node does for itself, whether it runs a kernel member or an agent:
//! replacing its binary ([`upgrade`]) and renewing its certificate ([`renewal`]).
//!
//! The kernel decides when a node upgrades and which CAs are trusted; this module carries that out.
//! It parses no arguments and prints nothing. Its errors are logged or reported to the cluster as
//! messages, so they have no variants.

pub(crate) mod renewal;
pub(crate) mod upgrade;
