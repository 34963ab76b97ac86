//! The cluster of a drill, set up as `kelson setup` would: one member, root agents with a task
//! user, and one more agent for the clients.

use std::fs;
use std::path::PathBuf;
use std::time::Instant;

use anyhow::{Context as _, Result, bail};
use kelson_package_manager::CLIENT_NODE;
use tokio::time::sleep;

use super::host::{Host, HostSettings, TASK_USER, power_off};
use crate::cluster::{Access, POLL_INTERVAL, START_TIMEOUT, TestCluster};
use crate::software::{CACHE_VARIABLE, cache_directory, host_path};

const ZONES: [char; 3] = ['1', '2', '3'];

pub(crate) struct Lab {
    pub(crate) member: Host,
    /// The agents that run the package.
    pub(crate) nodes: Vec<Host>,
    pub(crate) client: Host,
    settings: HostSettings,
    /// The number of nodes so far, including those that are gone.
    created: usize,
}

impl Lab {
    pub(crate) async fn start(cluster: &mut TestCluster, agents: u16) -> Result<Self> {
        let settings = HostSettings {
            folder: cluster.path("logs"),
            disk_bytes: 16 << 30,
            path: host_path(),
        };
        let mut lab = Self {
            member: Host::new(&settings, 0, "member".to_owned(), '0')?,
            nodes: Vec::new(),
            client: Host::new(&settings, 1, CLIENT_NODE.to_owned(), '0')?,
            settings,
            created: 0,
        };
        lab.start_member(cluster).await?;
        // Enough for three clients, and for no server.
        let flags = format!("--cpus 0.03 --ingress {}:80", lab.client.address);
        join(cluster, &lab.member, &mut lab.client, &flags).await?;
        lab.add_nodes(cluster, agents.into()).await?;
        Ok(lab)
    }

    async fn start_member(&mut self, cluster: &mut TestCluster) -> Result<()> {
        let (host, repository) = (&mut self.member, cluster.path("repo"));
        host.install(&cluster.path("bin/kelson"))?;
        let service = ["kernel", "--repo"].map(String::from);
        host.service = [&service[..], &[repository.display().to_string()]].concat();
        // Shares the compiled schedulers with other tests.
        let home = std::env::home_dir().map(|it| it.join(".cache"));
        let cache = std::env::var_os("XDG_CACHE_HOME").or(home.map(PathBuf::into_os_string));
        host.environment
            .extend(cache.map(|it| ("XDG_CACHE_HOME", it)));
        host.power_on()?;
        let (binary, address) = (host.binary(), &host.address);
        host.run(&format!(
            "{binary:?} kernel init --data-dir /run/disk/data --name member --listen {address}:7460"
        ))?;
        let credentials = cluster.path("admin.credentials");
        fs::copy(host.data().join("admin.credentials"), &credentials)?;
        cluster.access = Access::Credentials(credentials);
        host.start("")?;
        let started = Instant::now();
        while cluster.client()?.get("/v1/status", &[]).await.is_err() {
            check_starting(host, started)?;
            sleep(POLL_INTERVAL).await;
        }
        Ok(())
    }

    /// Adds empty nodes, each to the zone that has the fewest.
    pub(crate) async fn add_nodes(&mut self, cluster: &TestCluster, count: usize) -> Result<()> {
        for _ in 0..count {
            self.created += 1;
            let size = |zone: &char| self.nodes.iter().filter(|it| it.zone == *zone).count();
            let zone = ZONES.into_iter().min_by_key(size).unwrap_or_default();
            let name = format!("node-{}", self.created);
            let mut host = Host::new(&self.settings, self.created + 1, name, zone)?;
            join(cluster, &self.member, &mut host, "--cpus 64").await?;
            self.nodes.push(host);
        }
        self.await_agents(cluster).await
    }

    pub(crate) async fn await_agents(&self, cluster: &TestCluster) -> Result<()> {
        let started = Instant::now();
        loop {
            let ready = cluster.ready_agents().await;
            let mut agents = self.nodes.iter().chain([&self.client]);
            match agents.find(|it| !ready.contains(&it.name)) {
                Some(host) => check_starting(host, started)?,
                None => return Ok(()),
            }
            sleep(POLL_INTERVAL).await;
        }
    }

    pub(crate) fn node(&mut self, name: &str) -> Result<&mut Host> {
        let found = self.nodes.iter_mut().find(|it| it.name == name);
        found.with_context(|| format!("the replica runs on {name}, which is not a server's node"))
    }

    /// Cuts the power of these nodes, and deletes their disks.
    pub(crate) fn destroy(&mut self, names: &[String]) -> Result<()> {
        let lost = self.nodes.iter_mut().filter(|it| names.contains(&it.name));
        power_off(lost.collect())?;
        self.nodes.retain(Host::is_on);
        Ok(())
    }

    /// Boots the member if it is off.
    pub(crate) fn boot_member(&mut self) -> Result<()> {
        if self.member.is_on() {
            return Ok(());
        }
        self.member.power_on()?;
        self.member.start("")
    }
}

async fn join(cluster: &TestCluster, member: &Host, host: &mut Host, flags: &str) -> Result<()> {
    let token = cluster
        .kelson(&["token", "create", "--role", "agent"])
        .await?;
    host.install(&cluster.path("bin/kelson"))?;
    host.service = vec!["agent".to_owned()];
    host.environment = vec![
        ("KELSON_TASK_USER", TASK_USER.0.into()),
        (CACHE_VARIABLE, cache_directory()?.into()),
    ];
    host.power_on()?;
    let (name, address, zone) = (&host.name, &host.address, host.zone);
    host.start(&format!(
        "join {}:7460 --token {} --name {name} --address {address} --attribute zone=zone-{zone} \
         {flags} --memory 256Gi --disk 4Ti",
        member.address,
        token.trim()
    ))
}

fn check_starting(host: &Host, started: Instant) -> Result<()> {
    let log = fs::read_to_string(host.log())?;
    if started.elapsed() < START_TIMEOUT && !log.contains("drill: the service exited") {
        return Ok(());
    }
    let last = Vec::from_iter(log.lines().rev().take(4));
    let last = Vec::from_iter(last.into_iter().rev()).join("; ");
    bail!("{} did not become ready: {last}", host.name)
}
