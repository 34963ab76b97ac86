//! Starts restic for a volume: with the user IDs that containers see, and unable to follow links.

use std::ffi::OsString;
use std::io;
use std::path::Path;

use kelson_restic::Launcher;

use crate::driver::UserNamespace;
use crate::shim_binary;

/// Holds the user namespace of a rootless agent.
pub(super) struct Confinement(Option<UserNamespace>);

impl Confinement {
    pub(super) async fn new() -> io::Result<Self> {
        tokio::task::spawn_blocking(UserNamespace::create)
            .await?
            .map(Self)
    }

    /// The first argument of the shim's backup modes.
    pub(super) fn namespace(&self) -> OsString {
        self.0
            .as_ref()
            .map(|it| it.path().into())
            .unwrap_or_default()
    }

    pub(super) async fn launcher(
        &self,
        directory: &Path,
        is_read_only: bool,
    ) -> io::Result<Launcher> {
        let mode = if is_read_only { "ro" } else { "rw" };
        Ok(Launcher {
            directory: tokio::fs::canonicalize(directory).await?,
            wrapper: vec![
                shim_binary::path().into(),
                "ns-confine".into(),
                self.namespace(),
                mode.into(),
            ],
            is_single_user: self.0.as_ref().is_some_and(UserNamespace::is_single),
        })
    }
}
