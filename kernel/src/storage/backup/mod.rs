//! Backup and restore. A backup is one file with the state and all blobs.
//!
//! `format.rs` defines the file format, `save.rs` writes a backup, `read.rs` verifies and inspects
//! one, and `restore.rs` creates a new cluster's data directory from one.

pub(crate) mod format;
pub(crate) mod read;
pub(crate) mod restore;
pub(crate) mod save;

pub use read::{BackupError, inspect_backup, verify_backup};
pub use restore::{RestoredCluster, restore_cluster};
pub use save::save_directory;
