//! A scheduler that runs the script in its configuration, line by line.
//!
//! The tests of `plugins/host` drive it. It uses the bare scheduler API, not the SDK, because it
//! must be able to violate that API: columns of unequal length, calls at the wrong time. A line is
//! `CALL COMMAND ARGUMENTS`: `turn launch 0 1 1 0 3 0`, `restore trap`. It reports what it sees in
//! notes.
//!
//! It is also Rust's probe in the suite that all languages play: `suite.rs`.

mod bindings;
mod probe;
mod suite;

pub use probe::Probe;
