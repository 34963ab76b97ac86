//! The loop that follows the port mappings and the cluster's nodes.
//!
//! *Guarantees*: the mappings are read only after a change. A root agent gets the table of nodes
//! with its first container. A failure is reported as a problem and retried every [`PERIOD`].

use std::collections::BTreeSet;
use std::io;
use std::net::Ipv4Addr;
use std::sync::Arc;
use std::time::Duration;

use kelson_agent_catalog::Catalog;
use kelson_agent_network::{HostPorts, Netns, NodeFilter, PortMapping};
use socket2::Socket;
use tokio::sync::{mpsc, oneshot, watch};
use tokio::task::block_in_place;
use tokio::time::{MissedTickBehavior, interval};

use super::listeners::{Failures, Listeners};
use crate::vip::handle::Settings;
use crate::vip::paths::ipv4;

const PERIOD: Duration = Duration::from_millis(500);
const MAX_PROBLEMS: usize = 3;

pub(super) enum Request {
    Sync(oneshot::Sender<Result<Failures, String>>),
    Sockets(oneshot::Sender<Vec<Arc<Socket>>>),
    HandOver(oneshot::Sender<()>),
    Remove(oneshot::Sender<()>),
}

pub(super) struct Worker {
    settings: Settings,
    catalog: Catalog,
    router: Option<Netns>,
    inherited: Vec<Socket>,
    nodes: watch::Sender<BTreeSet<Ipv4Addr>>,
    have_nodes_changed: bool,
    /// `None` if they must be read.
    mappings: Option<Vec<(Ipv4Addr, PortMapping)>>,
    /// It also announces changes of the mappings.
    filter: Option<NodeFilter>,
    /// Only for a rootless agent.
    listeners: Option<Listeners>,
}

impl Worker {
    pub(super) fn new(settings: Settings, catalog: Catalog, inherited: Vec<Socket>) -> Self {
        Self {
            router: Netns::of_agent(&settings.data_dir),
            settings,
            catalog,
            inherited,
            nodes: watch::Sender::default(),
            have_nodes_changed: true,
            mappings: None,
            filter: None,
            listeners: None,
        }
    }

    pub(super) async fn run(
        mut self,
        mut inbox: mpsc::Receiver<Request>,
        report: watch::Sender<Vec<String>>,
    ) {
        let (mut changes, mut ticks) = (self.catalog.watch(), interval(PERIOD));
        ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
        loop {
            // The runtime may have shut down while this task blocked; a timer would then panic.
            tokio::task::yield_now().await;
            let request = tokio::select! {
                request = inbox.recv() => match request {
                    None => return,
                    request => request,
                },
                _ = ticks.tick() => None,
            };
            self.have_nodes_changed |= changes.take().network;
            let outcome = block_in_place(|| self.reconcile())
                .map_err(|it| format!("host ports are not updated: {it}"));
            publish(
                &report,
                &outcome,
                self.listeners.as_ref().and_then(Listeners::saturation),
            );
            // A caller that has stopped waiting needs no reply.
            match request {
                None => {}
                Some(Request::Sync(reply)) => drop(reply.send(outcome)),
                Some(Request::Sockets(reply)) => {
                    drop(reply.send(self.listeners.iter().flat_map(Listeners::sockets).collect()))
                }
                Some(Request::HandOver(_done)) => {
                    drop((inbox, changes, self.filter));
                    if let Some(listeners) = self.listeners {
                        listeners.drain().await;
                    }
                    return;
                }
                Some(Request::Remove(_done)) => {
                    if self.filter.take().is_some()
                        && self.listeners.is_none()
                        && let Err(error) =
                            block_in_place(|| NodeFilter::remove(&self.settings.data_dir))
                    {
                        tracing::warn!(%error, "cannot delete the table of nodes");
                    }
                    return;
                }
            }
        }
    }

    fn reconcile(&mut self) -> io::Result<Failures> {
        let Settings { data_dir, address } = &self.settings;
        // Without the directory, no task has had a network, and the agent may lack the privilege.
        let Some(router) = self
            .router
            .as_ref()
            .filter(|_| data_dir.join("network").exists())
        else {
            return Ok(Failures::new());
        };
        let filter = match &mut self.filter {
            Some(filter) => filter,
            none => none.insert(
                router
                    .enter(|| NodeFilter::new(data_dir))?
                    .map_err(io::Error::other)?,
            ),
        };
        let has_new_nodes = std::mem::take(&mut self.have_nodes_changed);
        if has_new_nodes {
            let network = self.catalog.network();
            let nodes = network.nodes().filter_map(|it| ipv4(it.address)).collect();
            self.nodes
                .send_if_modified(|it| std::mem::replace(it, nodes) != *it);
        }
        if router.is_host() {
            if has_new_nodes || !filter.is_intact() {
                filter
                    .apply(&self.nodes.borrow())
                    .map_err(io::Error::other)?;
            }
            return Ok(Failures::new());
        }
        if filter.take_mapping_change() {
            self.mappings = None;
        }
        let mappings = match &mut self.mappings {
            Some(mappings) => mappings,
            none => none.insert(router.enter(|| HostPorts::of_agent(data_dir))??),
        };
        let listeners = match &mut self.listeners {
            Some(listeners) => listeners,
            none => none.insert(Listeners::new(
                router,
                *address,
                self.nodes.subscribe(),
                std::mem::take(&mut self.inherited),
            )?),
        };
        Ok(listeners.apply(mappings))
    }
}

fn publish(
    report: &watch::Sender<Vec<String>>,
    outcome: &Result<Failures, String>,
    saturation: Option<String>,
) {
    let failures = outcome.iter().flat_map(Failures::values).take(MAX_PROBLEMS);
    let problems = Vec::from_iter(
        failures
            .chain(outcome.as_ref().err())
            .cloned()
            .chain(saturation),
    );
    let known = report.send_replace(problems.clone());
    for problem in problems.iter().filter(|it| !known.contains(it)) {
        tracing::warn!("{problem}");
    }
}
