//! Applies, repairs and probes the tunnel, and tells the catalog what it can carry.
//!
//! *Guarantees*: a peer's task addresses are used only after a full-size probe has passed. The
//! results are stored, so a new proxy changes no path. A host without peers has no tunnel.

use std::collections::{BTreeMap, BTreeSet};
use std::net::Ipv4Addr;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;
use std::{fs, io};

use ipnet::Ipv4Net;
use kelson_agent_catalog::{Catalog, TunnelState};
use kelson_agent_network::{Tunnel, TunnelSpec};
use kelson_atomic_file::Mode;
use kelson_model::node_health::{ConditionKind, NodeCondition};
use parking_lot::{Mutex, MutexGuard};
use serde::{Deserialize, Serialize};
use tokio::sync::watch;
use tokio::task::spawn_blocking;
use tokio::time::{MissedTickBehavior, interval};

use super::identity::private_key;
use super::plan::Plan;
use super::probe::{Failure, TunnelProber};
use crate::directory::Directory;
use crate::node::Node;

const ROUND: Duration = Duration::from_millis(500);
const ROUNDS_PER_REPAIR: u32 = 4;
const RECORD: &str = "tunnel.json";
/// How many nodes a message names.
const MAX_NAMED: usize = 3;

/// What a successor needs to know.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
struct Record {
    /// The ID of the tunnel that this agent runs.
    id: Option<u32>,
    verified: BTreeSet<Ipv4Addr>,
    #[serde(skip_serializing_if = "BTreeSet::is_empty")]
    on_fallback: BTreeSet<Ipv4Addr>,
}

/// The health of the tunnel.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct TunnelReport {
    /// A failure of this node, or of the paths to most peers.
    pub condition: Option<NodeCondition>,
    /// A failure of the paths to fewer peers.
    pub problem: Option<String>,
    /// How often a change by another program was reverted.
    pub repairs: u64,
}

/// Runs the tunnel of the calling thread's network namespace. Its methods block.
#[derive(Debug)]
pub struct TunnelKeeper {
    data_dir: PathBuf,
    catalog: Catalog,
    plan: Option<Plan>,
    tunnel: Option<Tunnel>,
    id: Option<u32>,
    prober: TunnelProber,
    saved: Record,
    /// Whether the last plan is in effect.
    is_applied: bool,
    local_fault: Option<NodeCondition>,
    repairs: u64,
}

impl TunnelKeeper {
    /// Continues from the record in an agent's data directory. Changes nothing yet.
    pub fn new(data_dir: &Path, catalog: Catalog) -> Self {
        let stored = fs::read(Directory::of(data_dir).file(RECORD)).ok();
        let saved: Record = stored
            .and_then(|it| serde_json::from_slice(&it).ok())
            .unwrap_or_default();
        let mut prober = TunnelProber::default();
        prober.verified.clone_from(&saved.verified);
        prober.on_fallback = saved.on_fallback.iter().map(|it| (*it, 0)).collect();
        Self {
            data_dir: data_dir.to_owned(),
            catalog,
            plan: None,
            tunnel: None,
            id: saved.id,
            prober,
            saved,
            is_applied: false,
            local_fault: None,
            repairs: 0,
        }
    }

    /// Brings the tunnel in line with the catalog, and reverts changes by other programs.
    pub fn reconcile(&mut self, is_synced: bool) {
        let key = || private_key(&Directory::of(&self.data_dir));
        let Some(mut plan) = Plan::of(&self.catalog.network(), key) else {
            return;
        };
        // A sibling with a newer catalog may have taken over.
        if !is_synced && plan.has_siblings && self.is_applied {
            return;
        }
        for (address, peer) in &mut plan.spec.peers {
            peer.uses_fallback = self.prober.on_fallback.contains_key(address);
        }
        let applied =
            Tunnel::avoid_overlaps(&mut plan.spec).and_then(|it| self.apply(&plan).map(|()| it));
        self.is_applied = applied.is_ok();
        self.local_fault = match applied {
            // The blocks of an earlier range go away by themselves.
            Ok(overlaps) => overlaps
                .into_iter()
                .find(|it| self.is_in_range(it.destination))
                .map(|it| {
                    let message = format!(
                        "the task range overlaps its route to {} on {}",
                        it.destination, it.interface
                    );
                    condition(
                        "RangeOverlap",
                        message,
                        "set `network.range` of the Cluster to an unused private network"
                            .to_owned(),
                    )
                }),
            Err(error) => {
                let module = if plan.spec.encrypted.is_some() {
                    "wireguard"
                } else {
                    "vxlan"
                };
                let remedy = format!(
                    "provide nftables and the {module} kernel module, and free UDP port {} or set `network.tunnelPort` of the Cluster",
                    plan.spec.port
                );
                Some(condition("SetupFailed", error.to_string(), remedy))
            }
        };
        self.plan = Some(plan).filter(Plan::needs_tunnel);
        self.publish();
    }

    fn is_in_range(&self, network: Ipv4Net) -> bool {
        let settings = self
            .catalog
            .network()
            .settings()
            .filter(|it| it.task_addresses);
        settings.is_some_and(|it| {
            it.range.contains(network.addr().into()) || network.contains(&it.range.parts().0)
        })
    }

    fn apply(&mut self, plan: &Plan) -> io::Result<()> {
        let shared = plan.needs_tunnel().then_some(plan.spec.id);
        let wanted = shared.filter(|_| plan.is_owner);
        if self.id.is_some() && self.id != wanted {
            Tunnel::remove(&self.data_dir, self.id.filter(|_| self.id != shared))
                .map_err(io::Error::other)?;
            self.tunnel = None;
        }
        self.id = wanted;
        if wanted.is_some() {
            let tunnel = self
                .tunnel
                .take()
                .map_or_else(|| Tunnel::new(&self.data_dir), Ok)
                .map_err(io::Error::other)?;
            if self
                .tunnel
                .insert(tunnel)
                .apply(&plan.spec, &self.prober.suspects())
                .map_err(io::Error::other)?
            {
                tracing::warn!("restored the tunnel after a change by another program");
                self.repairs += 1;
            }
        }
        Ok(())
    }

    /// Evaluates the last round of probes, and sends the next.
    pub fn probe(&mut self, is_synced: bool) {
        let spec = self
            .plan
            .as_ref()
            .map(|it| &it.spec)
            .filter(|it| !it.blocks.is_empty());
        let mtu = spec.and_then(Tunnel::mtu);
        let peers = spec
            .filter(|_| mtu.is_some())
            .into_iter()
            .flat_map(|it| &it.peers);
        let targets = peers
            .filter_map(|(address, it)| Some((*address, TunnelSpec::host_in(it.blocks.first()?))))
            .collect();
        let has_fallback = spec.is_some_and(|it| it.encrypted.is_none());
        if self.prober.receive(&targets) {
            self.reconcile(is_synced);
        }
        if let Err(error) = self
            .prober
            .send(&targets, mtu.unwrap_or_default(), has_fallback)
        {
            let remedy = "give the agent CAP_NET_RAW".to_owned();
            self.local_fault = Some(condition(
                "SetupFailed",
                format!("cannot probe the tunnel: {error}"),
                remedy,
            ));
        }
        for (address, agents) in self.plan.iter().flat_map(|it| &it.agents) {
            if !is_synced || !agents.iter().any(|it| it.is_ready) {
                self.prober.excuse(*address);
            }
        }
        self.publish();
    }

    fn publish(&mut self) {
        let mut state = TunnelState::default();
        if let Some(plan) = self
            .plan
            .as_ref()
            .filter(|it| Tunnel::mtu(&it.spec).is_some())
        {
            for (address, agents) in &plan.agents {
                let routed = plan
                    .spec
                    .peers
                    .get(address)
                    .into_iter()
                    .flat_map(|it| &it.blocks);
                let blocks = agents.iter().flat_map(|it| &it.blocks);
                state
                    .unrouted
                    .extend(blocks.filter(|block| {
                        !routed.clone().any(|it| block.contains(it.addr().into()))
                    }));
                if self.prober.verified.contains(address) {
                    state.verified.extend(agents.iter().map(|it| it.address));
                }
                if plan.spec.encrypted.is_some() && self.is_applied {
                    let ports = agents.iter().flat_map(|it| &it.static_ports).copied();
                    state.encrypted.insert((*address).into(), ports.collect());
                }
            }
        }
        self.catalog.set_tunnel(state);
        self.save();
    }

    fn save(&mut self) {
        let (record, path) = (
            Record {
                id: self.id,
                verified: self.prober.verified.clone(),
                on_fallback: self.prober.on_fallback.keys().copied().collect(),
            },
            Directory::of(&self.data_dir).file(RECORD),
        );
        if record != self.saved {
            let bytes = serde_json::to_vec(&record).unwrap_or_default();
            if let Err(error) = kelson_atomic_file::replace(&path, &bytes, Mode::Private) {
                tracing::warn!(%error, "cannot save the state of the tunnel");
            }
            self.saved = record;
        }
    }

    /// Describes what fails.
    pub fn report(&self) -> TunnelReport {
        let mut report = TunnelReport {
            condition: self.local_fault.clone(),
            problem: None,
            repairs: self.repairs,
        };
        let Some(plan) = self.plan.as_ref().filter(|_| report.condition.is_none()) else {
            return report;
        };
        let owners = plan
            .agents
            .iter()
            .filter_map(|(address, it)| Some((*address, it.first()?)));
        let ready = BTreeMap::from_iter(owners.filter(|it| it.1.is_ready));
        let (bypassed, failed): (Vec<_>, Vec<_>) = ready
            .iter()
            .filter_map(|(address, it)| Some((it.name.as_str(), self.prober.failure(*address)?)))
            .partition(|it| it.1 == Failure::Bypassed);
        // If both are minorities, lost traffic is the problem to report.
        for peers in [bypassed, failed] {
            let Some(found) = describe(&plan.spec, &peers) else {
                continue;
            };
            match peers.len() * 2 > ready.len() {
                true => report.condition = Some(found),
                false => report.problem = Some(format!("{}; fix: {}", found.message, found.remedy)),
            }
        }
        report
    }

    /// Deletes the tunnel of an agent whose proxy has exited, if it has one.
    pub fn remove_leftover(data_dir: &Path) {
        Self::new(data_dir, Catalog::default()).remove();
    }

    /// Deletes the tunnel that this agent runs, if any.
    pub fn remove(mut self) {
        if self.id.is_some() {
            match Tunnel::remove(&self.data_dir, self.id) {
                Ok(()) => (self.id, self.prober) = Default::default(),
                Err(error) => tracing::warn!(%error, "cannot delete the tunnel"),
            }
            self.save();
        }
    }
}

fn condition(reason: &str, message: String, remedy: String) -> NodeCondition {
    NodeCondition {
        kind: ConditionKind::TunnelUnavailable,
        reason: reason.to_owned(),
        message,
        remedy,
    }
}

fn describe(spec: &TunnelSpec, failed: &[(&str, Failure)]) -> Option<NodeCondition> {
    let names = Vec::from_iter(failed.iter().take(MAX_NAMED).map(|it| it.0)).join(", ");
    let others = if failed.len() > MAX_NAMED {
        " and others"
    } else {
        ""
    };
    let effect = match spec.encrypted {
        Some(_) => "task traffic to them fails",
        None => "only their host ports work",
    };
    let (reason, what, remedy) = match failed.first()?.1 {
        Failure::Blocked => (
            "PortBlocked",
            "does not reach",
            format!(
                "allow UDP port {} between the nodes, and ICMP on the interfaces kelson*",
                spec.port
            ),
        ),
        Failure::Bypassed => {
            return Some(condition(
                "UsingFallbackPort",
                format!(
                    "the tunnel port to or from {names}{others} is blocked; traffic continues on a fallback port"
                ),
                format!("allow UDP port {} between the nodes", spec.port),
            ));
        }
        Failure::Mtu => (
            "MtuTooLarge",
            "loses full-size packets to",
            "set `network.mtu` of the Cluster to the MTU between the nodes".to_owned(),
        ),
    };
    Some(condition(
        reason,
        format!("the tunnel {what} {names}{others}, so {effect}"),
        remedy,
    ))
}

/// The keeper of a proxy, until that stops or is replaced.
pub(crate) struct SharedTunnel {
    keeper: Mutex<Option<TunnelKeeper>>,
    pub(crate) report: watch::Sender<TunnelReport>,
}

impl SharedTunnel {
    /// Blocks until the stored catalog's tunnel is up, so that the first paths are the right ones.
    pub(crate) fn start(data_dir: &Path, catalog: Catalog) -> Self {
        let mut keeper = TunnelKeeper::new(data_dir, catalog);
        keeper.reconcile(false);
        Self {
            report: watch::Sender::new(keeper.report()),
            keeper: Mutex::new(Some(keeper)),
        }
    }

    fn keeper(&self) -> MutexGuard<'_, Option<TunnelKeeper>> {
        self.keeper.lock()
    }

    /// Ends all changes, and returns the keeper.
    pub(crate) fn take(&self) -> Option<TunnelKeeper> {
        self.keeper().take()
    }

    /// Follows the catalog. It returns only after a panic.
    pub(crate) async fn run(node: Arc<Node>) {
        let (mut changes, mut tick, mut round) = (node.catalog.watch(), interval(ROUND), 0);
        tick.set_missed_tick_behavior(MissedTickBehavior::Delay);
        loop {
            let is_round = tokio::select! {
                _ = tick.tick() => true,
                () = async { while !changes.next().await.network {} } => false,
            };
            let needs_reconcile = !is_round || round == 0;
            round = (round + u32::from(is_round)) % ROUNDS_PER_REPAIR;
            let node = Arc::clone(&node);
            let step = move || {
                let (mut keeper, is_synced) = (node.tunnel.keeper(), node.is_synced.load(Relaxed));
                let Some(keeper) = keeper.as_mut() else {
                    return;
                };
                if needs_reconcile {
                    keeper.reconcile(is_synced);
                }
                if is_round {
                    keeper.probe(is_synced);
                }
                node.tunnel.report.send_replace(keeper.report());
            };
            if let Err(error) = spawn_blocking(step).await {
                return tracing::error!(%error, "the tunnel's loop failed");
            }
        }
    }
}
