//! A scheduler that does what its configuration says, one line after the other.
//!
//! The tests of `plugins/host` drive it. It stands on the bare scheduler API, not on the SDK,
//! because it must be able to break the scheduler API: columns of unequal length, calls at the
//! wrong time. A line is `CALL VERB ARGUMENTS`: `turn launch 0 1 1 0 3 0`, `restore trap`. What it
//! sees it tells in notes.
//!
//! It is also Rust's probe in the suite that all languages play: `suite.rs`.

mod bindings;
mod probe;
mod suite;

pub use probe::Probe;
