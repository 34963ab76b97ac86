//! The episodes in which a node, a process or the network fails.
//!
//! A fault is repaired only after writes have resumed, so the package must recover by itself.

use std::time::{Duration, Instant};

use anyhow::{Context as _, Result};
use kelson_model::code::Code;
use kelson_model::view::{List, VolumeView};
use tokio::time::sleep;

use super::player::{Player, within};
use crate::cluster::POLL_INTERVAL;
use crate::lab::{partition, pass_packets, power_off};

/// Long enough for an agent's lease to expire, and for the kernel to act on that.
const FAULT_DURATION: Duration = Duration::from_secs(20);
const OUTAGE_DURATION: Duration = Duration::from_secs(40);
/// Tasks with volumes run until a drain's deadline.
const DRAIN_DEADLINE: &str = "15s";

/// A script that signals every process of the tasks whose main processes are its arguments: those
/// in the PID namespace of a sandbox, or else the process group.
const SIGNAL_TASKS: &str = r#"for pid; do
    own=$(readlink /proc/$pid/ns/pid) || continue
    if [ "$own" = "$(readlink /proc/1/ns/pid)" ]; then
        kill -$signal -$(sed 's/.*) //' /proc/$pid/stat | cut -d ' ' -f 3)
    else
        for it in /proc/[0-9]*; do
            [ "$(readlink $it/ns/pid)" != "$own" ] || kill -$signal ${it#/proc/} || :
        done
    fi
done"#;

impl Player<'_> {
    async fn victim(&mut self) -> Result<(String, Vec<u32>)> {
        let role = self.drill.roles.first();
        self.locate(role.context("the drill has no role")?).await
    }

    async fn hold(&self, duration: Duration) -> Result<()> {
        sleep(duration).await;
        self.await_writes().await
    }

    pub(super) async fn lose_node(&mut self) -> Result<()> {
        let lost = [self.victim().await?.0];
        self.fault = Some(Instant::now());
        self.lab.destroy(&lost)?;
        self.hold(FAULT_DURATION).await?;
        self.replace_nodes(&lost, |_| true).await?;
        tokio::select! {
            healthy = self.run.await_healthy() => healthy,
            failed = self.decline_restores() => failed,
        }
    }

    /// Lets each new volume that waits for a restore start empty, so that it is filled by peers.
    async fn decline_restores(&self) -> Result<()> {
        let (cluster, namespace) = (self.run.cluster, self.run.test.namespace.as_str());
        loop {
            sleep(POLL_INTERVAL * 5).await;
            let volumes: List<VolumeView> = cluster.client()?.get_as("/v1/volumes", &[]).await?;
            for volume in volumes.items.iter().filter(|it| it.held) {
                let object = format!("{}/{}", volume.object.kind, volume.object.name);
                let empty = [
                    "backup", "restore", &object, "--empty", "--yes", "-n", namespace,
                ];
                // The hold may have ended by itself.
                if let Err(error) = cluster.kelson(&empty).await {
                    (self.run.report)(&format!("  cannot release {}: {error}", volume.id));
                }
            }
        }
    }

    /// Marks destroyed nodes as gone, adds as many empty ones, and deletes these of their volumes.
    pub(super) async fn replace_nodes(
        &mut self,
        names: &[String],
        is_deleted: impl Fn(&VolumeView) -> bool,
    ) -> Result<()> {
        let cluster = self.run.cluster;
        let mut volumes: List<VolumeView> = cluster.client()?.get_as("/v1/volumes", &[]).await?;
        let is_lost = |it: &VolumeView| it.agent_name.as_ref().is_some_and(|it| names.contains(it));
        volumes.items.retain(|it| is_lost(it) && is_deleted(it));
        self.lab.add_nodes(cluster, names.len()).await?;
        // The kernel refuses while an agent's lease lasts, or a fenced task may still run.
        let is_early = |error: &anyhow::Error| {
            let codes = [Code::AgentReachable, Code::FenceOpen];
            codes
                .iter()
                .any(|it| error.to_string().contains(&it.to_string()))
        };
        for name in names {
            loop {
                match cluster.kelson(&["agents", "gone", name, "--yes"]).await {
                    Err(error) if is_early(&error) => sleep(POLL_INTERVAL * 5).await,
                    outcome => break outcome.map(drop)?,
                }
            }
        }
        for volume in &volumes.items {
            let delete = ["volumes", "delete", &volume.id, "--yes"];
            cluster.kelson(&delete).await?;
        }
        Ok(())
    }

    pub(super) async fn hang(&mut self) -> Result<()> {
        let (node, pids) = self.victim().await?;
        let pids = Vec::from_iter(pids.iter().map(u32::to_string)).join(" ");
        let script = |signal: &str| format!("signal={signal}; set -- {pids}\n{SIGNAL_TASKS}");
        self.fault = Some(Instant::now());
        self.lab.node(&node)?.run(&script("STOP"))?;
        self.hold(FAULT_DURATION).await?;
        self.lab.node(&node)?.run(&script("CONT")).map(drop)
    }

    /// The client still reaches the node, so a deposed primary can acknowledge writes.
    pub(super) async fn partition(&mut self) -> Result<()> {
        let (name, _) = self.victim().await?;
        let lab = &self.lab;
        let (cut, others): (Vec<_>, Vec<_>) = lab.nodes.iter().partition(|it| it.name == name);
        let cut = cut
            .first()
            .context("the replica is not on a server's node")?;
        self.fault = Some(Instant::now());
        partition(cut, others.into_iter().chain([&lab.member]))?;
        self.hold(FAULT_DURATION).await?;
        pass_packets("forward")?;
        self.lab.await_agents(self.run.cluster).await
    }

    pub(super) async fn lose_control_plane(&mut self) -> Result<()> {
        power_off(vec![&mut self.lab.member])?;
        self.hold(OUTAGE_DURATION).await?;
        self.lab.boot_member()?;
        self.lab.await_agents(self.run.cluster).await
    }

    pub(super) async fn drain_roles(&mut self) -> Result<()> {
        let cluster = self.run.cluster;
        for role in &self.drill.roles {
            within(self.run.timeout, async {
                let (node, _) = self.locate(role).await?;
                let drain = ["agents", "drain", &node, "--wait", "--deadline"];
                cluster
                    .kelson(&[&drain[..], &[DRAIN_DEADLINE]].concat())
                    .await?;
                let host = self.lab.node(&node)?;
                host.run("sync -f /run/disk")?;
                power_off(vec![host])?;
                self.await_writes().await?;
                let host = self.lab.node(&node)?;
                host.power_on()?;
                host.start("")?;
                cluster.kelson(&["agents", "resume", &node]).await?;
                self.lab.await_agents(cluster).await?;
                self.run.await_healthy().await
            })
            .await?;
        }
        Ok(())
    }
}
