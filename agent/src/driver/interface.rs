//! The driver interface.

use std::collections::BTreeMap;
use std::os::fd::OwnedFd;
use std::sync::Arc;

use kelson_agent_core::{LaunchPlan, TaskOrder, VolumeOrder};
use kelson_model::id::TaskId;
use kelson_shim::namespaces::Handle;
use kelson_shim::spec::{Installed, Program};

use super::NetworkRecord;
use super::cluster_dns::ClusterDns;
use super::oci::{Networks, Oci};
use super::process::Process;
use crate::config::AgentConfig;
use crate::fetch::Fetched;
use crate::isolation::{BindMount, Isolation, TaskCgroups};
use crate::launch::Launcher;
use crate::layout::Layout;
use crate::record::SpecRecord;

/// A task, and the drift field of what has been restored for it.
pub(crate) type Repair = (TaskId, &'static str);

/// A way to run tasks. Its methods block, and its errors are messages for the task's status.
///
/// *Flow*: `check`, `prepare`, `handles` as the shim starts, `publish` once the shim has claimed
/// the ports, and `release` after the end. Methods that take a task ID are called on every driver.
/// Of what they share, the OCI driver maintains the networks and the process driver cluster DNS.
pub(crate) trait Driver: std::fmt::Debug + Send + Sync {
    /// What the agent advertises for it.
    fn attributes(&self) -> BTreeMap<String, String>;

    /// Fails, before anything is downloaded, if it cannot run tasks on this host.
    fn check(&self) -> Result<(), String> {
        Ok(())
    }

    /// What it cannot enforce on this host, for the status of its tasks.
    fn unenforced(&self) -> Option<&'static str> {
        None
    }

    /// Prepares a task in its directory.
    fn prepare(&self, task: Preparation) -> Result<Prepared, String>;

    /// The descriptors that the task's shim keeps open, as listed in [`Prepared::namespaces`].
    fn handles(&self, _task: TaskId) -> Vec<Arc<OwnedFd>> {
        Vec::new()
    }

    /// Makes the task's ports reachable.
    fn publish(&self, _task: TaskId) -> Result<(), String> {
        Ok(())
    }

    /// Frees what the task has outside its directory and cgroups. Idempotent.
    fn release(&self, _task: TaskId) {}

    /// Restores what something else has changed on the host. Called periodically.
    fn repair(&self) -> Vec<Repair>;

    /// Adopts the running tasks of an earlier agent, and frees what its other tasks had.
    fn adopt(&self, _running: &[SpecRecord]) {}
}

/// A task to prepare.
pub(crate) struct Preparation<'a> {
    pub(crate) launcher: &'a Launcher,
    pub(crate) order: &'a TaskOrder,
    pub(crate) plan: &'a LaunchPlan,
    /// One for each of [`LaunchPlan::steps`].
    pub(crate) fetched: &'a mut [Fetched],
    /// The volumes of the other tasks of its group.
    pub(crate) group_volumes: &'a [VolumeOrder],
    /// Whether it restarts with finished init steps, and so with its earlier work directory.
    pub(crate) is_resumed: bool,
    /// Its cgroups, which exist.
    pub(crate) groups: &'a mut TaskCgroups,
}

/// A driver's part of the specification.
#[derive(Debug, Default)]
pub(crate) struct Prepared {
    /// One for each of [`LaunchPlan::steps`].
    pub(crate) programs: Vec<Program>,
    pub(crate) installed: Option<Installed>,
    pub(crate) namespaces: Vec<Handle>,
    pub(crate) network: Option<NetworkRecord>,
    pub(crate) resolver: Vec<BindMount>,
}

/// The drivers of an agent.
#[derive(Debug)]
pub(crate) struct Drivers {
    process: Process,
    oci: Oci,
}

impl Drivers {
    /// Probes the host. Blocks.
    pub(crate) fn detect(config: &AgentConfig, isolation: &Isolation) -> Self {
        let layout = Layout::new(config.data_dir.clone());
        let dns = Arc::new(ClusterDns::new(layout.clone(), config.proxy.is_some()));
        let networks = Arc::new(Networks::new(layout, config, isolation.clone()));
        Self {
            oci: Oci::detect(config, isolation, Arc::clone(&networks), Arc::clone(&dns)),
            process: Process {
                networks,
                dns,
                can_mount: isolation.can_bind,
            },
        }
    }

    /// Whether the ports of a network namespace can be restricted.
    pub(crate) fn is_routed(&self) -> bool {
        self.process.networks.is_routed()
    }

    pub(crate) fn for_order(&self, order: &TaskOrder) -> &dyn Driver {
        match order.is_container() {
            true => &self.oci,
            false => &self.process,
        }
    }

    pub(crate) fn all(&self) -> impl Iterator<Item = &dyn Driver> {
        [&self.process as &dyn Driver, &self.oci].into_iter()
    }
}
