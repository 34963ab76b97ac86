//! Runs restic, version 0.14 or later, for the agent, the kernel and the CLI.
//!
//! *Guarantees*: restic gets a cleared environment and explicit credentials, so it never asks a
//! cloud metadata service. Every failure is classified, and retries are bounded. Dropping a future
//! stops its process. A failed or truncated stream leaves no snapshot.
//!
//! *Assumes*: one writer for each repository at a time, which the leader arranges. Readers take no
//! lock, so they also work on a full or read-only store.

mod access;
mod dump;
mod error;
mod fstab;
mod job;
mod output;
mod process;
mod repository;
mod tags;
mod user;

pub use access::{Access, CONTROL_PLANE_FILE};
pub use error::{Error, ErrorKind};
pub use job::{Job, Operation, Report, VolumeBackup};
pub use kelson_model::backup_status::BackupProgress as Progress;
pub use output::Summary;
pub use process::Launcher;
pub use repository::{Repository, SCRUB_PARTS};
pub use tags::Series;
pub use user::User;
