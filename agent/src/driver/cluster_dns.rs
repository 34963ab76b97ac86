//! Connects tasks to the proxy's DNS server and virtual IPs.

use std::collections::BTreeMap;
use std::fs::{self, Permissions};
use std::io;
use std::net::Ipv4Addr;
use std::os::fd::OwnedFd;
use std::os::unix::fs::PermissionsExt as _;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use kelson_agent_core::TaskOrder;
use kelson_agent_network::{cluster_nsswitch_conf, cluster_resolv_conf};
use kelson_agent_proxy::vip::Attachment;
use kelson_model::discovery::DOMAIN;
use kelson_model::id::TaskId;
use kelson_model::template::DnsMode;
use kelson_shim::namespaces::Handle;
use kelson_shim::proc::descriptor_path;
use kelson_shim::resolver::is_detached;
use parking_lot::{Mutex, MutexGuard};
use rustix::process::geteuid;

use super::Repair;
use crate::isolation::BindMount;
use crate::layout::Layout;
use crate::record::SpecRecord;
use crate::shim_binary;

const RESOLV_CONF: &str = "/etc/resolv.conf";

/// Whether a task has a network namespace of its own. A process of a rootless agent needs one for
/// cluster DNS, since that agent can change nothing in the host's.
pub(crate) fn has_network_namespace(order: &TaskOrder) -> bool {
    match order.is_container() {
        _ if order.copy_of.is_some() => true,
        true => order.has_private_network(),
        false => is_wanted(order) && !geteuid().is_root(),
    }
}

fn is_wanted(order: &TaskOrder) -> bool {
    order.copy_of.is_none() && order.template.dns_of(&order.template.run) == DnsMode::Cluster
}

/// The tasks of both drivers that use cluster DNS. Its methods block.
#[derive(Debug)]
pub(crate) struct ClusterDns {
    layout: Layout,
    pub(super) has_proxy: bool,
    /// With the mounts of those that are processes.
    tasks: Mutex<BTreeMap<TaskId, Vec<BindMount>>>,
    /// The proxy's count of repairs that have been reported.
    repairs: AtomicU64,
}

impl ClusterDns {
    pub(super) fn new(layout: Layout, has_proxy: bool) -> Self {
        Self {
            repairs: kelson_agent_proxy::vip::repairs(layout.root()).into(),
            layout,
            has_proxy,
            tasks: Mutex::default(),
        }
    }

    /// Attaches a task that has these namespaces. Returns its `resolv.conf`, or `None` if it uses
    /// the host's resolvers.
    pub(super) fn attach(
        &self,
        order: &TaskOrder,
        handles: &BTreeMap<Handle, Arc<OwnedFd>>,
    ) -> Result<Option<String>, String> {
        if !is_wanted(order) {
            return Ok(None);
        }
        let unavailable = |reason: &str| match order.template.run.dns {
            Some(_) => Err(format!("`run.dns: cluster` is unavailable: {reason}")),
            None => Ok(None),
        };
        let path = |handle| Some(descriptor_path(handles.get(&handle)?).into());
        let attachment = match (path(Handle::User), path(Handle::Network)) {
            _ if !self.has_proxy => return unavailable("this agent has no proxy"),
            _ if handles.contains_key(&Handle::Router) => Attachment::Shared,
            (None, _) => Attachment::Host,
            (Some(user), Some(network)) => Attachment::Rootless { user, network },
            (Some(_), None) => {
                return unavailable(
                    "with `network: host` it needs a root agent; remove one of them",
                );
            }
        };
        let attached = kelson_agent_proxy::attach(self.layout.root(), attachment);
        let server: Ipv4Addr = tokio::runtime::Handle::current()
            .block_on(attached)
            .map_err(|error| {
                format!(
                    "cannot set up cluster DNS: {error}; to run without it, set `run.dns: host`"
                )
            })?;
        self.tasks().insert(order.task, Vec::new());
        let labels: Vec<_> = order.namespace.rsplit('/').chain([DOMAIN]).collect();
        let of_host = fs::read_to_string(RESOLV_CONF).unwrap_or_default();
        Ok(Some(cluster_resolv_conf(
            server,
            &[&labels.join("."), DOMAIN],
            // POD.SERVICE.NAMESPACE.svc must be searched for, and a full name must not.
            if order.template.network.kubernetes.is_some() {
                4
            } else {
                2
            },
            &of_host,
        )))
    }

    /// Writes the files that a process sees in place of the host's, and returns their mounts.
    pub(super) fn write_files(
        &self,
        task: TaskId,
        resolv_conf: String,
    ) -> io::Result<Vec<BindMount>> {
        if fs::symlink_metadata(RESOLV_CONF).is_err() {
            return Err(io::Error::other(format!(
                "the host has no {RESOLV_CONF}; create an empty one"
            )));
        }
        let (own, mut mounts) = (self.layout.task(task), Vec::new());
        let of_host = fs::read_to_string("/etc/nsswitch.conf").unwrap_or_default();
        let switch = cluster_nsswitch_conf(&of_host).map(|it| ("nsswitch.conf", it));
        for (name, content) in switch.into_iter().chain([("resolv.conf", resolv_conf)]) {
            fs::write(own.join(name), content)?;
            fs::set_permissions(own.join(name), Permissions::from_mode(0o644))?;
            mounts.push(BindMount {
                directory: own.join(name),
                at: Path::new("/etc").join(name),
            });
        }
        // glibc would ask nscd, which uses the host's resolvers.
        if let Ok(at) = fs::canonicalize("/var/run/nscd") {
            let directory = own.join("nscd");
            fs::create_dir(&directory)?;
            mounts.push(BindMount { directory, at });
        }
        self.tasks().insert(task, mounts.clone());
        Ok(mounts)
    }

    pub(super) fn adopt(&self, running: &[SpecRecord]) {
        let own = running.iter().filter(|it| is_wanted(&it.order));
        self.tasks()
            .extend(own.map(|it| (it.order.task, it.launch.resolver.clone())));
    }

    pub(super) fn release(&self, task: TaskId) {
        self.tasks().remove(&task);
    }

    /// Restores detached mounts, and also returns the proxy's repairs since the last call.
    pub(super) fn repair(&self) -> Vec<Repair> {
        let count = kelson_agent_proxy::vip::repairs(self.layout.root());
        let is_new = self.repairs.swap(count, Ordering::Relaxed) < count;
        let (tasks, mut repairs) = (self.tasks().clone(), Vec::new());
        for (task, mounts) in tasks {
            repairs.extend(is_new.then_some((task, "network/virtual-ips")));
            let directory = self.layout.task(task);
            if !mounts.is_empty() && is_detached(&directory, &mounts) {
                match shim_binary::command("ns-resolver").arg(directory).output() {
                    Ok(it) if it.status.success() => repairs.push((task, "network/resolver")),
                    failure => tracing::warn!(%task, ?failure, "cannot restore {RESOLV_CONF}"),
                }
            }
        }
        repairs
    }

    fn tasks(&self) -> MutexGuard<'_, BTreeMap<TaskId, Vec<BindMount>>> {
        self.tasks.lock()
    }
}
