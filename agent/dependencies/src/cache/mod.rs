//! The directory of installed lockfiles, which the agents of one user and host may share.
//!
//! ```text
//! NAME.lock        shared by readers; exclusive while the entry is installed or deleted
//! NAME/fs/         the packages
//! NAME/complete    size and boot ID; its modification time is that of the last use
//! NAME/synced      present once the entry is on the disk
//! NAME/leases/     symbolic links to the directories of the tasks that use it
//! ```
//!
//! *Flow*: a conda environment cannot be moved, so an entry is installed in place, under its lock.
//!
//! *Guarantees*: `complete` appears atomically after every checksum is verified, and no entry is
//! used without it. An entry of an earlier boot that was never synced is installed again. An entry
//! is not deleted while the target of one of its leases exists.
//!
//! *Assumes*: the file system supports `flock`.

mod entry;
mod garbage;
mod permissions;
mod store;
mod tools;
mod unprivileged;

pub use store::{Cache, CacheSettings, Installation, Lookup};
