//! What the benchmarks share: samples and their summary, facts about the host, the results file,
//! and plots.
//!
//! Each workload is a file in `src/workloads`, and `cargo xtask bench NAME [--quick]` runs it in a
//! release build. This crate decides how figures are recorded. It never decides whether a change
//! passes: a benchmark is not a test, and none runs inside `cargo test`.
//!
//! Read next: `README.md` (what each workload measures, its goals, and how far it is), [`Report`]
//! (the results file).

mod admin_client;
mod alone;
mod branch;
mod client;
mod clock;
mod cluster;
mod compile_cache;
mod crowd;
mod disk;
mod first_read;
mod fleet;
mod idle;
mod languages;
mod leader_kills;
mod load;
mod log_shipping;
mod machine;
mod measure;
mod native;
mod newcomer;
mod openb;
mod options;
mod packers;
mod peers;
mod placed;
mod plot;
mod podman;
mod puts;
mod reader;
mod report;
mod revision;
mod series;
mod service;
mod tables;
mod tenant;
mod traffic;
mod trial;
mod watch;
mod workloads;

pub use admin_client::AdminClient;
pub use alone::{Insider, config_alone, start_alone, write_crowd};
pub use branch::move_branch;
pub use client::Client;
pub use clock::{cpu_time, cpu_time_of, memory, memory_of, peak_memory, timed};
pub use cluster::Cluster;
pub use crowd::Crowd;
pub use disk::syncs;
pub use fleet::Fleet;
pub use idle::Idle;
pub use languages::{Keeper, LANGUAGES};
pub use load::{Caller, Load, Runs};
pub use machine::Machine;
pub use measure::{Bound, Figure, Goal, Measure, Ratio};
pub use native::Native;
pub use newcomer::Newcomer;
pub use openb::{GpuNode, GpuTask, OpenB};
pub use options::Options;
pub use packers::Packer;
pub use placed::Placed;
pub use plot::{Bar, Histogram, Plot};
pub use puts::{Rivals, Road};
pub use reader::Reader;
pub use report::Report;
pub use series::Series;
pub use service::{lasting_service, object, service, service_with};
pub use tenant::Tenant;
pub use trial::Trial;
pub use watch::{Batch, Watch};
pub use workloads::run;
