//! Release: waves, `dependsOn`, hooks and windows, against a kernel of a few lines.
#![expect(clippy::unwrap_used, clippy::indexing_slicing, reason = "tests")]

mod backends;
mod checks;
mod consent;
mod downloads;
mod hooks;
mod moves;
mod order;
mod policy_peers;
mod prerequisites;
mod removal;
mod tenancy;
mod transfers;
mod windows;
mod world;
