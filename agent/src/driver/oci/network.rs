//! The namespaces that the containers of a task or group share, and their published ports.
//! Processes with cluster DNS get the same under a rootless agent.
//!
//! *Guarantees*: the agent holds a namespace until its ports are unpublished, so they never lead to
//! the next owner of the address. A root agent that never had a container has no such table.

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::io;
use std::net::{IpAddr, Ipv4Addr};
use std::os::fd::OwnedFd;
use std::os::unix::fs::DirBuilderExt;
use std::sync::Arc;

use kelson_agent_core::TaskOrder;
use kelson_agent_network::{
    Netns, Network, NetworkError, NodeFilter, PortMapping, PortScope, Published, Subnet,
    release_orphaned_ports, set_up_offline,
};
use kelson_agent_proxy::{close_host_ports, open_host_ports};
use kelson_model::id::TaskId;
use kelson_model::template::{Protocol, Publish};
use kelson_shim::namespaces::Handle;
use parking_lot::Mutex;
use rustix::process::geteuid;
use serde::{Deserialize, Serialize};

use super::rootless::IdMap;
use super::router::Router;
use super::runtime::find_program;
use super::slirp::{self, Slirp, Start};
use crate::config::AgentConfig;
use crate::driver::{Repair, has_network_namespace};
use crate::isolation::Isolation;
use crate::layout::Layout;
use crate::record::SpecRecord;

/// The private network of a task, in `spec.json`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct NetworkRecord {
    /// The task of its group that created the namespace.
    creator: TaskId,
    pub(crate) published: Published,
}

/// One task's share in a set of namespaces.
#[derive(Debug, Clone, Default)]
pub(crate) struct Member {
    group: Option<(String, bool)>,
    pub(crate) handles: BTreeMap<Handle, Arc<OwnedFd>>,
    /// Absent with host networking.
    pub(crate) network: Option<NetworkRecord>,
    is_published: bool,
    is_container: bool,
}

impl Member {
    /// Whether its namespace has a slirp4netns of its own, instead of a veth pair.
    fn is_standalone(&self) -> bool {
        self.handles.contains_key(&Handle::Slirp) && !self.handles.contains_key(&Handle::Router)
    }
}

/// The container networks of an agent.
#[derive(Debug)]
pub(crate) struct Networks {
    layout: Layout,
    host: Option<Ipv4Addr>,
    has_proxy: bool,
    routed: Network,
    /// Present for a rootless agent that has a proxy, slirp4netns and nftables.
    router: Option<Router>,
    isolation: Isolation,
    members: Mutex<BTreeMap<TaskId, Member>>,
    /// Held while a group's namespace is found or created, and while slirp4netns is updated.
    changing: Mutex<()>,
}

impl Networks {
    /// Blocks.
    pub(crate) fn new(layout: Layout, config: &AgentConfig, isolation: Isolation) -> Self {
        let host = config.address.parse().ok();
        let wants_router =
            !geteuid().is_root() && config.proxy.is_some() && Self::supports_rootless();
        let router = wants_router.then(|| Router::open(&layout)).flatten();
        let namespace = router.as_ref().map(|it| it.namespace.clone());
        Self {
            routed: Network::new(layout.root(), host, config.containers.subnet)
                .within(namespace.unwrap_or_default()),
            has_proxy: config.proxy.is_some(),
            router,
            isolation,
            layout,
            host,
            members: Mutex::default(),
            changing: Mutex::default(),
        }
    }

    /// Whether new tasks get veth pairs and nftables rules.
    pub(crate) fn is_routed(&self) -> bool {
        geteuid().is_root() || self.router.is_some()
    }

    pub(crate) fn supports_rootless() -> bool {
        find_program("slirp4netns").is_some()
    }

    /// Like [`Self::join`] for a process, which usually needs no namespace.
    pub(crate) fn join_process(&self, order: &TaskOrder) -> io::Result<Member> {
        match has_network_namespace(order) {
            true => self.join(order, (!geteuid().is_root()).then_some(&IdMap::IDENTITY)),
            false => Ok(Member::default()),
        }
    }

    /// Gives a task the namespaces of its group, or new ones.
    pub(super) fn join(&self, order: &TaskOrder, rootless: Option<&IdMap>) -> io::Result<Member> {
        if let Some(original) = order.copy_of {
            return self.join_offline(order.task, original.address, rootless);
        }
        let group = sharing_key(order);
        let _changing = group.is_some().then(|| self.changing.lock());
        let is_peer = |it: &&Member| group.is_some() && it.group == group;
        let peer = self.members.lock().values().find(is_peer).cloned();
        let mut member = match peer {
            Some(peer) => peer,
            None => self.create(order, rootless)?,
        };
        (member.group, member.is_published) = (group, false);
        if let Some(network) = &mut member.network {
            network.published.ports = mappings(order);
        }
        let mut asked = order.template.ports.iter().filter_map(|it| it.publish);
        if member.is_standalone() && asked.any(|it| it != Publish::Node) {
            return Err(io::Error::other(
                "`publish` cannot be enforced here; install nftables and restart the agent",
            ));
        }
        self.members.lock().insert(order.task, member.clone());
        Ok(member)
    }

    /// Gives the copy of a restore test a namespace that is connected to nothing.
    fn join_offline(
        &self,
        task: TaskId,
        address: Ipv4Addr,
        rootless: Option<&IdMap>,
    ) -> io::Result<Member> {
        let mut member = Member::default();
        let namespace = match rootless.map(IdMap::create).transpose()? {
            Some(holder) => {
                member
                    .handles
                    .insert(Handle::User, holder.open("user")?.into());
                Netns::from_descriptor(holder.open("net")?.into())?
            }
            None => Netns::create()?,
        };
        set_up_offline(&namespace, address)?;
        member
            .handles
            .insert(Handle::Network, namespace.descriptor()?);
        // Registered without its network, of which nothing is published or repaired.
        self.members.lock().insert(task, member.clone());
        let published = Published {
            address,
            ports: Vec::new(),
        };
        member.network = Some(NetworkRecord {
            creator: task,
            published,
        });
        Ok(member)
    }

    fn create(&self, order: &TaskOrder, rootless: Option<&IdMap>) -> io::Result<Member> {
        let (creator, mut member) = (order.task, Member::default());
        member.is_container = order.is_container();
        let holder = rootless.map(IdMap::create).transpose()?;
        if let Some(holder) = &holder {
            member
                .handles
                .insert(Handle::User, holder.open("user")?.into());
        }
        if !has_network_namespace(order) {
            return Ok(member);
        }
        let directory = &self.layout.network();
        fs::DirBuilder::new()
            .recursive(true)
            .mode(0o700)
            .create(directory)?;
        let namespace = match holder {
            Some(holder) => Netns::from_descriptor(holder.open("net")?.into())?,
            None => Netns::create()?,
        };
        member
            .handles
            .insert(Handle::Network, namespace.descriptor()?);
        if let Some(router) = &self.router {
            member.handles.extend([
                (Handle::Router, router.namespace.descriptor()?),
                (Handle::Slirp, router.connect(&self.isolation)?.0),
            ]);
        }
        let address = if self.is_routed() {
            self.connect(order, &namespace).map_err(io::Error::other)?
        } else {
            member
                .handles
                .insert(Handle::Slirp, slirp::new_keepalive()?.into());
            self.start_standalone(creator, creator, &member)?;
            slirp::ADDRESS
        };
        let published = Published {
            address,
            ports: Vec::new(),
        };
        member.network = Some(NetworkRecord { creator, published });
        Ok(member)
    }

    fn connect(&self, order: &TaskOrder, namespace: &Netns) -> Result<Ipv4Addr, NetworkError> {
        let assigned = match order.task_address {
            Some(IpAddr::V4(it)) => Some(it),
            Some(IpAddr::V6(_)) | None => None,
        };
        // A task that was declared lost may still be running with it.
        let is_taken = |address: &Ipv4Addr| {
            self.members
                .lock()
                .values()
                .flat_map(|it| &it.network)
                .any(|it| it.published.address == *address)
        };
        match assigned.filter(is_taken) {
            Some(address) => Err(NetworkError::address_in_use(address)),
            None => self
                .routed
                .connect(namespace, assigned, !order.is_container()),
        }
    }

    /// Starts the slirp4netns of a standalone namespace. Returns `false` if it is running.
    fn start_standalone(&self, task: TaskId, creator: TaskId, member: &Member) -> io::Result<bool> {
        let handle = |it| member.handles.get(&it).ok_or(io::ErrorKind::NotFound);
        let namespace = &Netns::from_descriptor(Arc::clone(handle(Handle::Network)?))?;
        if slirp::is_running(namespace)? {
            return Ok(false);
        }
        let (directory, creator) = (&self.layout.network(), Some(creator));
        Slirp { directory, creator }.start(Start {
            namespace,
            keepalive: handle(Handle::Slirp)?,
            log: &self.layout.task(task).join("slirp4netns.log"),
            exposes_loopback: !member.is_container,
            isolation: &self.isolation,
        })?;
        Ok(true)
    }

    pub(super) fn handles(&self, task: TaskId) -> Vec<Arc<OwnedFd>> {
        let members = self.members.lock();
        let handles = members
            .get(&task)
            .map(|it| it.handles.values().cloned().collect());
        handles.unwrap_or_default()
    }

    pub(super) fn publish(&self, task: TaskId) -> io::Result<()> {
        let network = self.members.lock().get_mut(&task).and_then(|member| {
            member.is_published = true;
            Some((member.network.clone()?, member.is_standalone()))
        });
        let published = match network {
            Some((it, false)) => it.published,
            Some((it, true)) => return self.update_slirp(it.creator),
            None => return Ok(()),
        };
        let of_proxy = published
            .ports
            .iter()
            .filter(|it| self.router.is_some() || self.has_proxy && !it.scope.is_public());
        let of_proxy = Vec::from_iter(of_proxy.map(|it| it.host));
        self.routed
            .publish(task.0, published)
            .map_err(io::Error::other)?;
        match of_proxy.is_empty() {
            true => Ok(()),
            false => {
                block_on(open_host_ports(self.layout.root(), of_proxy)).map_err(io::Error::other)
            }
        }
    }

    pub(super) fn release(&self, task: TaskId) -> io::Result<()> {
        let member = self.members.lock().remove(&task).unwrap_or_default();
        match &member.network {
            Some(it) if member.is_standalone() => self.update_slirp(it.creator),
            Some(it) => {
                self.routed.unpublish(task.0).map_err(io::Error::other)?;
                match self.router.is_some() && !it.published.ports.is_empty() {
                    true => block_on(close_host_ports(self.layout.root())),
                    false => Ok(()),
                }
            }
            None => Ok(()),
        }
    }

    pub(super) fn repair(&self) -> Vec<Repair> {
        let is_repaired = self.routed.repair().unwrap_or_else(|error| {
            tracing::warn!(%error, "cannot restore the nftables table");
            false
        });
        let (mut standalone, mut routed) = (Vec::new(), Vec::new());
        for (task, member) in self
            .members
            .lock()
            .iter()
            .filter(|it| it.1.network.is_some())
        {
            if member.is_standalone() {
                &mut standalone
            } else {
                &mut routed
            }
            .push(*task);
        }
        let mut repairs = Vec::from_iter(
            routed
                .iter()
                .filter(|_| is_repaired)
                .map(|it| (*it, "network/firewall")),
        );
        let mut record = |tasks: &[TaskId], restarted: io::Result<bool>| match restarted {
            Ok(false) => {}
            Ok(true) => {
                tracing::warn!("restarted slirp4netns, which had exited");
                repairs.extend(tasks.iter().map(|it| (*it, "network/slirp4netns")));
            }
            Err(error) => tracing::warn!(%error, "cannot restart slirp4netns; will retry"),
        };
        if let Some(router) = self.router.as_ref().filter(|_| !routed.is_empty()) {
            record(&routed, router.connect(&self.isolation).map(|it| it.1));
        }
        for task in standalone {
            record(&[task], self.repair_standalone(task));
        }
        repairs
    }

    fn repair_standalone(&self, task: TaskId) -> io::Result<bool> {
        let member = self.members.lock().get(&task).cloned().unwrap_or_default();
        match &member.network {
            Some(it)
                if member.is_standalone()
                    && self.start_standalone(task, it.creator, &member)? =>
            {
                self.update_slirp(it.creator).map(|()| true)
            }
            _ => Ok(false),
        }
    }

    fn update_slirp(&self, creator: TaskId) -> io::Result<()> {
        let _changing = self.changing.lock();
        let members = self.members.lock();
        let networks = members
            .values()
            .filter(|it| it.is_published && it.is_standalone())
            .flat_map(|it| &it.network);
        let shared = networks.filter(|it| it.creator == creator);
        let ports: Vec<_> = shared.flat_map(|it| it.published.ports.clone()).collect();
        drop(members);
        let (directory, creator) = (&self.layout.network(), Some(creator));
        Slirp { directory, creator }.forward(self.host.unwrap_or(Ipv4Addr::UNSPECIFIED), &ports)
    }

    /// Reopens the namespaces of running tasks, and publishes exactly their ports.
    pub(super) fn adopt(&self, running: &[SpecRecord]) -> io::Result<()> {
        let (mut routed, mut standalone) = (BTreeMap::new(), Vec::new());
        for spec in running {
            let (task, Some(mut network)) = (spec.order.task, spec.network.clone()) else {
                continue;
            };
            // The agent that wrote the record may have had another default scope.
            let current = mappings(&spec.order);
            for port in &mut network.published.ports {
                let same = current
                    .iter()
                    .find(|it| (it.is_udp, it.host) == (port.is_udp, port.host));
                port.scope = same.map_or(port.scope, |it| it.scope);
            }
            let reopen = |handle: &Handle| {
                let (is_pipe, path) = (
                    *handle == Handle::Slirp,
                    handle.path(&self.layout.task(task)),
                );
                let file = File::options().read(true).write(is_pipe).open(path)?;
                io::Result::Ok((*handle, Arc::new(OwnedFd::from(file))))
            };
            match spec.launch.namespaces.iter().map(reopen).collect() {
                Ok(handles) => {
                    let member = Member {
                        group: sharing_key(&spec.order),
                        handles,
                        network: Some(network.clone()),
                        is_published: true,
                        is_container: spec.order.is_container(),
                    };
                    if member.is_standalone() {
                        standalone.push(network.creator);
                    } else {
                        routed.insert(task.0, network.published.clone());
                        if let Some((router, pipe)) =
                            self.router.as_ref().zip(member.handles.get(&Handle::Slirp))
                        {
                            router.adopt(pipe);
                        }
                    }
                    self.members.lock().insert(task, member);
                }
                Err(error) => tracing::warn!(%task, %error, "cannot reopen the network namespace"),
            }
        }
        let mut results = Vec::from_iter(standalone.into_iter().map(|it| self.update_slirp(it)));
        if self.is_routed() && self.layout.network().exists() {
            results.push(self.routed.restore(routed).map_err(io::Error::other));
        }
        if geteuid().is_root()
            && let Err(error) = release_orphaned_ports(self.layout.root())
        {
            tracing::warn!(%error, "cannot unmap the ports that other agents have left");
        }
        results.into_iter().collect()
    }
}

/// Deletes the nftables tables and routes of an agent whose tasks and proxy have ended. Blocks.
pub(crate) fn remove_firewall(layout: &Layout) {
    let network = Network::new(layout.root(), None, Subnet::default());
    if geteuid().is_root()
        && layout.network().exists()
        && let Err(error) = network
            .restore(BTreeMap::new())
            .and(NodeFilter::remove(layout.root()))
    {
        tracing::warn!(%error, "cannot delete the nftables table");
    }
    kelson_agent_proxy::TunnelKeeper::remove_leftover(layout.root());
    kelson_agent_proxy::remove_policy_table(layout.root());
    kelson_agent_proxy::remove_port_filter(layout.root());
    if let Err(error) = kelson_agent_proxy::vip::remove(layout.root()) {
        tracing::warn!(%error, "cannot delete the rules of virtual IPs");
    }
}

/// Equal for tasks that share namespaces. Containers and processes map users differently.
fn sharing_key(order: &TaskOrder) -> Option<(String, bool)> {
    let group = order.group().filter(|_| has_network_namespace(order))?;
    Some((group, order.is_container()))
}

fn mappings(order: &TaskOrder) -> Vec<PortMapping> {
    let bound = order.bound_ports();
    let mapped = order.template.ports.iter().filter_map(|port| {
        Some(PortMapping {
            is_udp: port.protocol == Some(Protocol::Udp),
            host: *order.ports.get(&port.name)?,
            container: *bound.get(&port.name)?,
            scope: match port.scope() {
                Publish::Node => PortScope::Node,
                Publish::Cluster => PortScope::Cluster,
                Publish::Loopback => PortScope::Loopback,
            },
        })
    });
    mapped.collect()
}

fn block_on<T>(future: impl Future<Output = T>) -> T {
    tokio::runtime::Handle::current().block_on(future)
}
