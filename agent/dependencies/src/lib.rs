//! Installs a task's `run.dependencies` with Maven, pip, conda or APT.
//!
//! A client runs with the environment and configuration of this process, so mirrors, proxies and
//! credentials apply. A lockfile selects names and versions, never a repository or an option: its
//! lines are parsed into checked fields, and the client's input is generated from those.
//!
//! Everything here blocks. Read `lockfile.rs`, then `cache/` and `clients/`. [`Host`] finds the
//! clients and runtimes, `bootstrap/` pins those that are fetched for a node that lacks them, and
//! [`lock`] resolves new lockfiles.

mod bootstrap;
mod cache;
mod clients;
mod error;
mod host;
mod lockfile;
mod redaction;
mod workspace;

pub use cache::{Cache, CacheSettings, Installation, Lookup};
pub use clients::lock;
pub use error::Error;
pub use host::Host;
pub use kelson_model::template::DependencyClient as Client;
pub use lockfile::{Lockfile, MAX_LOCKFILE_BYTES};
pub use workspace::Control;
