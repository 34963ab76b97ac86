//! `cargo xtask dist`: a tarball and a Debian package of one binary and `tools/packaging`,
//! and a package of each SDK.

mod archives;
mod command;
mod licenses;
mod manual;
mod output;
#[cfg(test)]
mod package_tests;
mod platform;
#[cfg(test)]
mod sdk_tests;
mod sdks;

pub(crate) use command::{build_optimized, run};
pub(crate) use platform::Platform;
