//! Backup and restore. A backup is one file with the state and all blobs.
//!
//! `format.rs` defines the file format, `save.rs` backs up a running or stopped member, `read.rs`
//! verifies and inspects a backup, and `restore.rs` creates a new cluster's data directory from
//! one.

mod format;
mod read;
mod restore;
mod save;

pub use read::{BackupError, inspect_backup, verify_backup};
pub use restore::{RestoredCluster, restore_cluster};
pub use save::save_directory;
pub(crate) use save::stream_backup;
