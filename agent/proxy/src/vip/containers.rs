//! Finds the network namespaces of an agent's tasks.

use std::path::{Path, PathBuf};
use std::{fs, io};

use kelson_agent_network::Netns;
use kelson_model::id::TaskId;
use kelson_shim::namespaces::Handle;

use super::site::Site;

/// The ID of a restore test's copy, which the kernel gives to no task. Its network namespace must
/// stay empty, so it is neither linked to virtual IPs nor probed.
pub const OFFLINE_TASK: TaskId = TaskId(0);

/// The network namespace of a running task.
#[derive(Debug)]
pub struct ContainerNetwork(Netns);

impl ContainerNetwork {
    /// Opens those of an agent's tasks, one at a time.
    pub fn all(data_dir: &Path) -> impl Iterator<Item = Self> + use<> {
        Self::of(&Site::new(data_dir))
    }

    pub(crate) fn of(site: &Site) -> impl Iterator<Item = Self> + use<> {
        let tasks = connected_tasks(site).into_iter().flatten();
        tasks.filter_map(|it| Netns::open(&Handle::Network.path(&it)).ok().map(Self))
    }

    /// Runs `work` inside, as [`Netns::enter`] does.
    ///
    /// # Errors
    /// The caller lacks a privilege, or `work` failed.
    pub fn enter<T>(&self, work: impl FnOnce() -> io::Result<T>) -> io::Result<T> {
        self.0.enter(work)?
    }
}

/// Lists the directories of the running rootless tasks that have a slirp4netns of their own.
pub(crate) fn standalone_tasks(site: &Site) -> io::Result<Vec<PathBuf>> {
    let mut tasks = connected_tasks(site)?;
    tasks.retain(|it| Handle::Network.path(it).exists() && !Handle::Router.path(it).is_symlink());
    Ok(tasks)
}

/// Lists the directories of all tasks but the offline one.
fn connected_tasks(site: &Site) -> io::Result<Vec<PathBuf>> {
    let mut tasks: Vec<_> = match fs::read_dir(site.tasks()) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Vec::new(),
        entries => entries?
            .map(|it| Ok(it?.path()))
            .collect::<io::Result<_>>()?,
    };
    let offline = OFFLINE_TASK.to_string();
    tasks.retain(|it| !it.ends_with(&offline));
    Ok(tasks)
}
