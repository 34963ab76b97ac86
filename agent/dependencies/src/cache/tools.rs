//! Completes a host with the clients and runtimes that an installation needs.
//!
//! *Assumes*: callers hold at most the lock of an entry that needs these. No tool needs itself, so
//! waiting for one cannot deadlock.

use std::path::{Path, PathBuf};

use super::store::{Cache, Lookup};
use crate::bootstrap::Tool;
use crate::workspace::{Control, Workspace};
use crate::{Client, Error, Host, Lockfile};

impl Cache {
    /// The host on which `client` runs. `runtime` is the conda environment in which the task brings
    /// its own Java or Python. What is fetched is kept while `holder` exists.
    pub(crate) fn equip(
        &self,
        client: Client,
        runtime: Option<&Lockfile>,
        holder: &Path,
        control: Control<'_>,
    ) -> Result<Host, Error> {
        let mut host = self.host().clone();
        let fetch = |tool| self.fetch(tool, holder, control);
        let own = |lockfile| self.wait_for(lockfile, holder, control);
        if let (Client::Pip, Some(runtime)) = (client, runtime) {
            host.use_python(own(runtime)?);
        }
        for tool in host.tools_to_fetch(client).unwrap_or_default() {
            match (tool, runtime) {
                (Tool::Java, Some(runtime)) => host.use_java(own(runtime)?),
                (Tool::Java, None) => host.use_java(fetch(tool)?),
                (Tool::Micromamba | Tool::Maven, _) => host.use_programs(fetch(tool)?),
                (Tool::Python, _) => host.use_pip(fetch(tool)?),
            }
        }
        Ok(host)
    }

    fn fetch(&self, tool: Tool, holder: &Path, control: Control<'_>) -> Result<PathBuf, Error> {
        let name = tool.name();
        let lockfile = tool.lockfile().ok_or(Error::MissingClient(name))?;
        let control = Control {
            progress: &|line| (control.progress)(format!("fetching {name}: {line}")),
            ..control
        };
        let fetched = self.wait_for(&lockfile, holder, control);
        fetched.map_err(|error| error.while_fetching(name))
    }

    fn wait_for(
        &self,
        lockfile: &Lockfile,
        holder: &Path,
        control: Control<'_>,
    ) -> Result<PathBuf, Error> {
        let clock = Workspace::new(holder.to_owned(), control, None);
        loop {
            match self.lookup(lockfile, holder)? {
                Lookup::Ready(directory) => return Ok(directory),
                Lookup::Missing(installation) => return installation.run(control),
                Lookup::Busy => clock.pause()?,
            }
        }
    }
}
