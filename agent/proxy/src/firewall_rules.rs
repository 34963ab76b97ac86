//! Maintains the iptables rules of `--firewall-allow`.
//!
//! *Guarantees*: a node on which the flag was never set never runs `iptables`.

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::time::Duration;
use std::{fs, io};

use ipnet::Ipv4Net;
use kelson_agent_catalog::Catalog;
use kelson_agent_network::HostFirewall;
use parking_lot::Mutex;
use tokio::sync::watch;
use tokio::task::spawn_blocking;

use crate::directory::Directory;
use crate::settings::Settings;

const INTERVAL: Duration = Duration::from_secs(2);

pub(crate) struct FirewallRules {
    /// Taken at the removal, and locked while `iptables` runs.
    wanted: Mutex<Option<HostFirewall>>,
    empty: HostFirewall,
    nodes: Vec<Ipv4Net>,
    catalog: Catalog,
    /// Exists while rules may be installed, so that a proxy without the flag removes them.
    marker: PathBuf,
    pub(crate) problem: watch::Sender<Option<String>>,
    pub(crate) repairs: AtomicU64,
}

impl FirewallRules {
    pub(crate) fn new(data_dir: &Path, settings: &Settings, catalog: Catalog) -> Self {
        let nodes = Vec::from_iter(
            settings
                .firewall_allow
                .iter()
                .filter_map(|it| it.parse().ok()),
        );
        let ports = settings.task_ports.filter(|_| !nodes.is_empty());
        Self {
            wanted: Mutex::new(ports.map(|it| HostFirewall::new(data_dir, &nodes, it))),
            empty: HostFirewall::new(data_dir, &[], (0, 0)),
            marker: Directory::of(data_dir).file("iptables"),
            problem: watch::Sender::default(),
            repairs: AtomicU64::default(),
            nodes,
            catalog,
        }
    }

    /// Restores the rules, for example after a reload of the firewall, until it is dropped.
    pub(crate) async fn run(self: Arc<Self>) {
        let (mut changes, mut installed) = (self.catalog.watch(), None);
        loop {
            let (this, port) = (Arc::clone(&self), self.tunnel_port());
            let applied = spawn_blocking(move || this.apply(port))
                .await
                .unwrap_or_else(|it| Err(it.into()));
            match applied {
                Ok(None) => return drop(self.problem.send_replace(None)),
                Ok(Some(was_missing)) => {
                    self.repairs
                        .fetch_add((was_missing && installed == Some(port)).into(), Relaxed);
                    installed = Some(port);
                }
                Err(_) => {}
            }
            self.problem.send_replace(
                applied
                    .err()
                    .map(|it| format!("cannot apply --firewall-allow: {it}")),
            );
            let new_port = async {
                while self.tunnel_port() == port {
                    changes.next().await;
                }
            };
            let _is_due = tokio::time::timeout(INTERVAL, new_port).await;
        }
    }

    fn tunnel_port(&self) -> Option<u16> {
        let network = self.catalog.network();
        let has_blocks = network.own().is_some_and(|it| !it.blocks.is_empty());
        network
            .settings()
            .filter(|it| it.task_addresses || has_blocks)
            .map(|it| it.tunnel_port)
    }

    /// Returns whether a rule was missing, or `None` once there is nothing to maintain.
    fn apply(&self, tunnel_port: Option<u16>) -> io::Result<Option<bool>> {
        match &*self.wanted.lock() {
            Some(rules) => {
                // A full disk must not keep the rules from being restored.
                let marked = fs::write(&self.marker, "");
                let extended = tunnel_port.map(|it| rules.clone().with_tunnel(&self.nodes, it));
                let was_missing = extended
                    .as_ref()
                    .unwrap_or(rules)
                    .apply()
                    .map_err(io::Error::other)?;
                marked.map(|()| Some(was_missing))
            }
            None if self.marker.exists() => {
                self.empty.apply().map_err(io::Error::other)?;
                fs::remove_file(&self.marker).map(|()| None)
            }
            None => Ok(None),
        }
    }

    /// Deletes the rules, also if the data directory is gone. Blocks.
    pub(crate) fn remove(&self) {
        let wanted = self.wanted.lock().take();
        if wanted.is_some()
            && let Err(error) = self.empty.apply()
        {
            tracing::warn!(%error, "cannot delete the rules of --firewall-allow");
        }
    }
}
