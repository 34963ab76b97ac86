//! Scheduler components for simulated clusters: the one in the box, and those of the tests, built
//! from source.

use std::path::PathBuf;
use std::sync::Arc;

use anyhow::{Context, Result};
use kelson_kernel_core::port::SchedulerHost;
use kelson_plugin_host::{HostConfig, WasmHost};

/// A sandbox.
pub struct Components {
    /// The sandbox.
    pub host: Arc<dyn SchedulerHost>,
}

impl Components {
    /// Makes a sandbox that finds what others have compiled, and keeps what it compiles for those
    /// that come.
    ///
    /// # Errors
    /// The sandbox or its folder cannot be made.
    pub fn new() -> Result<Self> {
        Self::showing(false)
    }

    /// The same, of one that may show schedulers numbers and flags which the treaty does not list.
    ///
    /// # Errors
    /// The sandbox or its folder cannot be made.
    pub fn showing(unknown: bool) -> Result<Self> {
        let (_, target) = folders()?;
        let host = WasmHost::new(HostConfig::new(target.join("tmp/compiled")).patient())?;
        host.show_unknown(unknown);
        Ok(Self {
            host: Arc::new(host),
        })
    }
}

/// Builds the component of a guest package of this workspace (`kelson-test-birds`).
///
/// # Errors
/// It does not compile.
pub fn guest(package: &str) -> Result<Vec<u8>> {
    let (workspace, target) = folders()?;
    let built =
        kelson_plugins_builder::build_component(&workspace, &target.join("guests"), package)?;
    std::fs::read(&built).with_context(|| format!("{} cannot be read", built.display()))
}

/// The folder of the workspace, and that of all that is built of it.
fn folders() -> Result<(PathBuf, PathBuf)> {
    let workspace = PathBuf::from(env!("CARGO_MANIFEST_DIR")).join("..");
    let workspace = workspace.canonicalize().context("the workspace is gone")?;
    let target = std::env::var_os("CARGO_TARGET_DIR")
        .map_or_else(|| workspace.join("target"), PathBuf::from);
    Ok((workspace, target))
}
