//! The cause and fix of each error code, for `kelson explain`, SARIF and the manual.
//!
//! `KELSON_BLESS=1 cargo test --workspace --bin kelson error_codes` rewrites
//! docs/reference/errors.md.

mod explanation;
mod manifests;
#[cfg(test)]
mod reference_tests;
mod requests;

pub(crate) use explanation::Explanation;
