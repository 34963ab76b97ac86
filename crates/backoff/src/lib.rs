//! Exponential backoff for loops that retry indefinitely and start over after a success.
//!
//! `backon` computes the delays. The caller sleeps, and logs why. Pure crates derive their delays
//! from stored attempt counts instead.

mod exponential;

pub use exponential::Backoff;
