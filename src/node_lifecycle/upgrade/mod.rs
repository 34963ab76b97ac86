//! Self-upgrade: replaces the binary of a kernel member or an agent within the same process.
//!
//! *Flow:* on the cluster's order, the new binary is downloaded, verified and test-run
//! (`upgrader.rs`), and the process executes it. Its verification period (a "trial") lasts until
//! the cluster ends this node's turn. It is then installed: any binary started on this data
//! directory executes it (`process.rs`). `store.rs` has the files.
//!
//! *Guarantees:* only binaries signed by the signer pinned on this node are run. One that exits
//! during verification, or is not accepted in time, rolls back to the previous binary or is killed
//! by it (`watchdog.rs`).
//!
//! *Assumes:* a service manager restarts a process that has exited.

mod process;
mod started_binary;
mod store;
mod upgrader;
mod watchdog;

pub(crate) use process::RunningBinary;
pub(crate) use store::digest_of;
pub(crate) use upgrader::{BinaryInfo, UpgradeTrigger, Upgrader};
pub(crate) use watchdog::{WATCH_TRIAL, watch_trial};
