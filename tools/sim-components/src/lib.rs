//! A sandbox and scheduler components for tests and benchmarks that use `kelson-simulator`.
//!
//! It builds components from the checkout and caches them in `target/`, so the `kelson` binary must
//! not depend on it.

mod sandbox;

pub use sandbox::{Components, guest};
