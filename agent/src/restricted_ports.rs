//! The agent's list of restricted ports that tasks bind in the node's network. The proxy closes
//! them to hosts outside the cluster.
//!
//! *Guarantees*: a port is listed once its task's shim has claimed it, and before the program
//! starts, so another program that holds the number is never cut off.

use std::collections::BTreeMap;
use std::io;
use std::net::IpAddr;
use std::path::PathBuf;
use std::time::Duration;

use kelson_agent_core::TaskOrder;
use kelson_agent_network::BoundPort;
use kelson_agent_proxy::{await_restricted_ports, save_restricted_ports};
use kelson_model::capability::Capability;
use kelson_model::id::TaskId;
use kelson_model::template::{Protocol, Publish};
use parking_lot::{Mutex, MutexGuard};
use rustix::process::geteuid;
use tokio::time::timeout;

use crate::config::AgentConfig;
use crate::driver::has_network_namespace;
use crate::record::SpecRecord;

/// How long a task that did not ask for a restriction waits for it.
const PROXY_TIMEOUT: Duration = Duration::from_secs(10);

/// Among the unenforced limits of a task, marks one whose restricted ports are open.
pub(crate) const UNENFORCED: &str = "publish: none";
/// The status message of such a task.
pub(crate) const WARNING: &str =
    "its ports are open to hosts outside the cluster; install nftables, and run the agent as root";

/// The restricted ports of tasks without a network namespace. Its methods block.
#[derive(Debug)]
pub(crate) struct RestrictedPorts {
    data_dir: PathBuf,
    pub(crate) is_supported: bool,
    /// Whether tasks are told to bind an address that no other host reaches.
    is_loopback: bool,
    tasks: Mutex<BTreeMap<TaskId, Entry>>,
}

#[derive(Debug)]
struct Entry {
    ports: Vec<BoundPort>,
    /// Whether its manifest asks for the restriction, so that it must not start without it.
    is_required: bool,
    is_claimed: bool,
}

impl RestrictedPorts {
    pub(crate) fn new(config: &AgentConfig) -> Self {
        Self {
            data_dir: config.data_dir.clone(),
            is_supported: geteuid().is_root()
                && config.proxy.is_some()
                && kelson_agent_network::check().is_ok(),
            is_loopback: config
                .address
                .parse::<IpAddr>()
                .is_ok_and(|it| it.is_loopback()),
            tasks: Mutex::default(),
        }
    }

    fn tasks(&self) -> MutexGuard<'_, BTreeMap<TaskId, Entry>> {
        self.tasks.lock()
    }

    /// Whether a restricted port of a task is open to other hosts. `is_routed` tells whether the
    /// agent can restrict the ports of a network namespace.
    pub(crate) fn is_exposed(&self, order: &TaskOrder, is_routed: bool) -> bool {
        let is_enforced = match has_network_namespace(order) {
            true => is_routed,
            false => self.is_supported,
        };
        !is_enforced && !self.is_loopback && !ports_of(order).is_empty()
    }

    fn entry(&self, order: &TaskOrder, is_claimed: bool) -> Option<(TaskId, Entry)> {
        let entry = Entry {
            ports: ports_of(order),
            is_required: Capability::for_port_filter(&order.template).is_some(),
            is_claimed,
        };
        let applies = (self.is_supported || entry.is_required) && !has_network_namespace(order);
        (applies && !entry.ports.is_empty()).then_some((order.task, entry))
    }

    /// Registers a new task, and returns whether its shim must wait for [`Self::close`].
    pub(crate) fn prepare(&self, order: &TaskOrder) -> bool {
        let entry = self.entry(order, false);
        let is_listed = entry.is_some();
        self.tasks().extend(entry);
        is_listed
    }

    /// Closes the ports that a task has claimed.
    pub(crate) fn close(&self, task: TaskId) -> Result<(), String> {
        let mut tasks = self.tasks();
        let Some(entry) = tasks.get_mut(&task) else {
            return Ok(());
        };
        if !self.is_supported {
            return Err(
                "`publish` cannot be enforced here; install nftables, and run the agent as root"
                    .to_owned(),
            );
        }
        entry.is_claimed = true;
        let is_required = entry.is_required;
        self.save(&tasks)
            .map_err(|error| format!("cannot restrict its ports: {error}"))?;
        drop(tasks);
        let applied =
            async { timeout(PROXY_TIMEOUT, await_restricted_ports(&self.data_dir)).await };
        let applied = tokio::runtime::Handle::current().block_on(applied);
        match applied.unwrap_or_else(|_| Err("the network proxy does not answer".to_owned())) {
            Err(error) if is_required => Err(format!("cannot restrict its ports: {error}")),
            Err(error) => {
                // The node's status shows the cause, and the proxy keeps trying.
                tracing::warn!(%task, error, "the task starts before its ports are restricted");
                Ok(())
            }
            Ok(()) => Ok(()),
        }
    }

    /// Removes a task's ports from the list. Idempotent.
    pub(crate) fn release(&self, task: TaskId) {
        let mut tasks = self.tasks();
        if tasks.remove(&task).is_some_and(|it| it.is_claimed)
            && let Err(error) = self.save(&tasks)
        {
            tracing::warn!(%task, %error, "its ports stay restricted until the list next changes");
        }
    }

    /// Lists exactly the ports of the running tasks.
    pub(crate) fn adopt(&self, running: &[SpecRecord]) {
        let mut tasks = self.tasks();
        tasks.extend(running.iter().filter_map(|it| self.entry(&it.order, true)));
        if self.is_supported
            && let Err(error) = self.save(&tasks)
        {
            tracing::error!(%error, "cannot restrict the ports of running tasks");
        }
    }

    fn save(&self, tasks: &BTreeMap<TaskId, Entry>) -> io::Result<()> {
        let claimed = tasks.values().filter(|it| it.is_claimed);
        let ports = Vec::from_iter(claimed.flat_map(|it| &it.ports).copied());
        save_restricted_ports(&self.data_dir, &ports)
    }
}

fn ports_of(order: &TaskOrder) -> Vec<BoundPort> {
    let restricted = order
        .template
        .ports
        .iter()
        .filter(|it| it.scope() != Publish::Node);
    Vec::from_iter(restricted.filter_map(|port| {
        Some(BoundPort {
            is_udp: port.protocol == Some(Protocol::Udp),
            number: *order.ports.get(&port.name)?,
        })
    }))
}
