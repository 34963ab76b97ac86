//! Scheduler components for simulated clusters: the built-in one, and those of the tests, built
//! from source.

use std::path::PathBuf;
use std::sync::Arc;

use anyhow::{Context, Result};
use kelson_plugin_host::{HostConfig, WasmHost};
use kelson_scheduler_api::SchedulerHost;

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

    /// The same, of one that may show schedulers numbers and flags which the scheduler API does not
    /// list.
    ///
    /// # Errors
    /// The sandbox or its folder cannot be made.
    pub fn showing(unknown: bool) -> Result<Self> {
        let target = target()?;
        let host =
            WasmHost::new(HostConfig::new(target.join("tmp/compiled")).with_relaxed_cpu_limits())?;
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
    Ok(kelson_plugins_builder::test_component(package)?)
}

/// The folder of all that is built of the workspace.
fn target() -> Result<PathBuf> {
    let workspace = PathBuf::from(env!("CARGO_MANIFEST_DIR")).join("../..");
    let workspace = workspace.canonicalize().context("the workspace is gone")?;
    let given = std::env::var_os("CARGO_TARGET_DIR");
    Ok(given.map_or_else(|| workspace.join("target"), PathBuf::from))
}
