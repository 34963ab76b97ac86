//! Runs scheduler components in a wasmtime sandbox with resource limits.
//!
//! This crate controls what a component can read, consume and request, and converts each call into
//! an outcome or an error. It is the only user of wasmtime for schedulers. It never applies an
//! outcome (that is `apply` in the kernel) and keeps only caches. Schedulers have no clock or
//! randomness: the time and the seed come with the request.
//!
//! *Flow.* [`WasmHost::load`](kelson_scheduler_api::SchedulerHost::load) compiles a component once,
//! rejects forbidden imports, and asks it to describe itself. A turn takes the seat's warm instance
//! or restores one from committed rows, prepares the tables, calls `turn`, and collects the
//! outcome.
//!
//! *Guarantees.* Every call terminates: fuel is the deterministic limit, with a CPU time limit as a
//! backstop. A failure discards only the instance. The same request gives the same outcome.
//!
//! *Assumes.* The guest behaves the same in a warm and a restored instance. Certification checks
//! this.
//!
//! Read next: `host.rs` (the interface), `instance.rs` (one call), `outcome.rs` (validation),
//! `limits.rs` (the limits).

mod autoscale;
mod bindings;
mod cache;
mod cache_location;
mod call_error;
mod clock;
mod compiler;
mod component;
mod cpu_limit;
mod description;
mod engine;
mod function_cache;
mod guest;
mod host;
mod image_reference;
mod instance;
mod limits;
mod log;
mod log_store;
mod memory;
mod meter;
mod outcome;
mod precompiled;
mod question;
mod recordings;
mod run_fields;
mod runtime_fields;
mod sandbox;
mod seats;
mod slot_rows;
mod slots;
mod standby;
mod state;
mod storage_fields;
mod tables;
mod template;
mod text;
mod unsandboxed;
mod usage;
mod workload_demand;
#[cfg(test)]
mod workload_demand_tests;

pub use cache_location::{command_cache_dir, kernel_cache_dir};
pub use compiler::{ChildCompiler, CompileError, CompileLimits, Compiler, compile_file};
pub use host::{HostConfig, HostError, WasmHost};
pub use limits::TURN_FUEL;
pub use unsandboxed::{Imports, Native};
