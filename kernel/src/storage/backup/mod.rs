//! Backup and restore. A backup is one file with the state and all blobs.
//!
//! `format.rs` defines the file format, `save.rs` writes a backup, `read.rs` verifies and inspects
//! one, and `restore.rs` creates a new cluster's data directory from one. `recover.rs` continues
//! the same cluster, from a backup or a surviving member.

pub(crate) mod format;
pub(crate) mod read;
mod recover;
pub(crate) mod restore;
pub(crate) mod save;
mod secrets;

pub use format::append_keys;
pub use read::{BackupError, inspect_backup, verify_backup};
pub use recover::RecoveryPoint;
pub use restore::{RestoredCluster, restore_cluster};
pub use save::save_directory;
pub use secrets::{BackupPassword, BackupSecrets, secrets_of_backup};
