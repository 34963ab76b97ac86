//! The agent's I/O layer: supervisor, drivers, isolation and the connection to the kernel.
//!
//! This crate executes the core's decisions: it prepares task directories, starts and watches
//! shims, runs probes, reads logs, and maintains the session with the kernel. It never decides what
//! should run. Everything that must survive a restart is in the data directory:
//!
//! ```text
//! agent.json            the agent's ID, token, incarnation and cluster
//! machine.json          the host that the directory belongs to
//! cgroups.json          the current and previous parent cgroups of its tasks
//! blobs/                contents of files, by digest
//! tasks/tsk_7/          spec.json, running.json, notes.json, exited.json, control, logs/, work/
//! history/              a day of usage and request figures
//! access-logs/          the requests of the ingress
//! images/               layers and artifacts
//! dependencies/         installed lockfiles, unless the cache is elsewhere
//! network/              the API sockets of slirp4netns
//! proxy/                the socket, catalog and log of the network proxy
//! words/tsk_7.json      a task's messages to its scheduler, next to their socket
//! ended/tsk_3/          the logs of a terminated task
//! scratch/INSTANCE/     the scratch mounts of a task or group
//! volumes/vol_4/        volume.json, contents.json, data/: data that outlives its tasks
//! ```
//!
//! Read `supervisor.rs` first (one loop owns all tasks), then `driver/` (how a task is prepared),
//! the crate `kelson-shim` (what supervises a task), `recovery.rs` (adoption after a restart) and
//! `isolation/mod.rs` (cgroups). The entry points are [`Agent`] and [`run_agent`].

mod address_monitor;
mod agent;
mod apparmor;
mod backup;
mod blob_cache;
mod capacity;
mod certificates;
mod clock;
mod cluster_config;
mod conditions;
mod config;
mod connection;
mod departure;
mod dependencies;
mod drift;
mod driver;
mod fetch;
mod gpus;
mod health;
mod host_network;
mod identity;
mod isolation;
mod kill;
mod launch;
mod layout;
mod lease;
mod leftovers;
mod log_retention;
mod log_shipping;
mod machine_id;
mod pressure;
mod program_drift;
mod proxy;
mod record;
mod recovery;
mod reset;
mod restart;
mod restore_test;
mod restricted_ports;
mod scratch;
mod secrets;
mod shim_binary;
mod supervisor;
mod task_messages;
mod task_usage;
mod transfer;
mod unknown_tasks;
mod usage_history;
mod volumes;

pub use agent::{Agent, run_agent};
pub use apparmor::apparmor_remedy;
pub use capacity::host_name;
pub use config::{AgentConfig, AgentError, ShutdownMode};
pub use departure::Departure;
pub use driver::{ContainerSettings, remove_tree, resolve_task_user};
pub use health::probe_once;
pub use identity::{directory_token, prepare_takeover, save_agent_id};
pub use kelson_agent_network::Subnet;
pub use kelson_shim::ports::claimed_ports;
pub use kelson_shim::set_descriptors_cloexec;
pub use lease::lease_expiry;
pub use leftovers::{running_tasks, stored_volumes};
pub use log_retention::LogRetention;
pub use pressure::MinimumFree;
pub use record::LogLimit;
pub use recovery::address_of_tasks;
pub use reset::kill_all_tasks;
pub use shim_binary::run_shim_mode;
pub use transfer::run_copy_mode;
