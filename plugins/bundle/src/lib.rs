//! First-party scheduler components, built from source and embedded in the binary.
//!
//! The build script lists the built-in schedulers and builds them with `kelson-plugins-builder`.
//! This crate never runs one (that is `plugins/host`) and links none of their code: a built-in
//! scheduler is a component like any other.

mod components;

pub use components::{ALL, Bundled, CATALOG_FILES, component};
