//! Builds a scheduler component from a Rust package of the workspace.
//!
//! First-party schedulers are compiled for `wasm32-unknown-unknown`, so that they cannot acquire a
//! WASI import, with the `guest` profile. They use a separate target directory, so that a build
//! script can compile them while the outer cargo holds its lock. The callers, which are the
//! bundle's build script and the tests, choose the packages.

mod cargo;
mod component;

pub use component::{BuildError, build_components, test_component};
