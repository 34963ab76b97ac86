//! Runs restic, version 0.14 or later, for the agent, the kernel and the CLI.
//!
//! *Guarantees*: restic gets a cleared environment and explicit credentials, so it never asks a
//! cloud metadata service. Every failure is classified, and retries are bounded. Dropping a future
//! stops its process. A failed or truncated stream leaves no snapshot. A repository is created
//! only where nothing suggests a lost one or a wrong URL.
//!
//! *Assumes*: one writer for each repository at a time, which the leader arranges. Readers take no
//! lock except to rebuild a damaged index, so they also work on a full or read-only store.

mod access;
mod altered_packs;
mod bucket;
mod dump;
mod error;
mod files;
mod fstab;
mod identity;
mod job;
mod listing;
mod maintenance;
mod output;
mod process;
mod program;
mod repository;
mod restore;
mod restore_test;
mod save;
mod store;
mod tags;
mod user;
mod verify;
mod volumes;

pub use access::{Access, CONTROL_PLANE_FILE, Expected};
pub use error::{Error, ErrorKind};
pub use job::{Job, Operation, Report, VolumeBackup};
pub use kelson_model::backup_status::BackupProgress as Progress;
pub use maintenance::SCRUB_PARTS;
pub use output::Summary;
pub use process::Launcher;
pub use repository::Repository;
pub use restore_test::{RestoreTest, TaskCopy, TestVerdict, TestedVolume};
pub use tags::Series;
pub use user::User;
pub use volumes::names_volume;
