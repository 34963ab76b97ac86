//! A kernel and its agents as processes on loopback.
//!
//! *Guarantees*: clusters of concurrent tests share no port and no virtual IP. Dropping the nodes
//! stops their processes and tasks, unless they are kept.

use std::fs::{self, File, Permissions};
use std::net::TcpListener;
use std::os::fd::OwnedFd;
use std::os::unix::fs::PermissionsExt as _;
use std::os::unix::process::CommandExt as _;
use std::process::{Child, Command, Stdio};
use std::time::{Duration, Instant};

use anyhow::{Context as _, Result, bail, ensure};
use kelson_model::report::TaskRow;
use kelson_model::view::{List, VolumeView};
use rustix::process::{Pid, Signal, kill_process};
use tokio::time::sleep;

use crate::cluster::{Access, CLEARED_VARIABLES, POLL_INTERVAL, START_TIMEOUT, TestCluster};
use crate::software::{CACHE_VARIABLE, cache_directory};

/// Each cluster takes one block of ports, below the default range of agents.
const FIRST_PORT: u16 = 10_000;
const BLOCKS: u16 = 10;
const BLOCK: u16 = 1_000;
const PORTS_PER_AGENT: u16 = 100;
const STOP_TIMEOUT: Duration = Duration::from_secs(90);

struct Agent {
    name: String,
    /// Selects its zone and its ports.
    position: u16,
    process: Child,
}

pub(super) struct Loopback {
    kernel: Option<Child>,
    agents: Vec<Agent>,
    started_agents: u16,
    /// Listening on the first port of a block reserves it.
    reservation: TcpListener,
    block: u16,
    /// Whether it may outlive this process.
    is_detached: bool,
}

impl Loopback {
    pub(super) async fn start(
        cluster: &mut TestCluster,
        agents: u16,
        is_detached: bool,
    ) -> Result<Self> {
        let reserve = |block| {
            Some((
                block,
                TcpListener::bind(("127.0.0.1", FIRST_PORT + block * BLOCK)).ok()?,
            ))
        };
        let (block, reservation) = (0..BLOCKS)
            .find_map(reserve)
            .context("too many package tests are running")?;
        let mut nodes = Self {
            kernel: None,
            agents: Vec::new(),
            started_agents: 0,
            reservation,
            block,
            is_detached,
        };
        cluster.access = Access::Plain(nodes.start_kernel(cluster).await?);
        for position in 0..agents {
            nodes.start_agent(cluster, position)?;
        }
        nodes.await_agents(cluster).await?;
        let range = format!("10.215.{}.0/20", block * 16);
        cluster
            .kelson(&["virtual-ips", "set-range", &range, "--yes"])
            .await?;
        Ok(nodes)
    }

    /// Starts a node. Agents keep the user's environment, which configures Maven, pip and conda.
    fn spawn(&self, cluster: &TestCluster, name: &str, arguments: &[&str]) -> Result<Child> {
        let mut command = Command::new(cluster.path("bin/kelson"));
        for name in CLEARED_VARIABLES {
            command.env_remove(name);
        }
        command.env(CACHE_VARIABLE, cache_directory()?);
        command
            .args(arguments)
            .arg("--data-dir")
            .arg(cluster.path(name));
        match self.is_detached {
            // The reservation then lasts as long as the nodes.
            true => command.stdin(OwnedFd::from(self.reservation.try_clone()?)),
            false => command.arg("--supervised").stdin(Stdio::piped()),
        };
        let log = |stream: &str| File::create(cluster.path(&format!("logs/{name}.{stream}")));
        command
            .stdout(log("out")?)
            .stderr(log("log")?)
            .process_group(0);
        command
            .spawn()
            .with_context(|| format!("cannot start {name}"))
    }

    async fn start_kernel(&mut self, cluster: &TestCluster) -> Result<String> {
        let text = |name: &str| cluster.path(name).to_string_lossy().into_owned();
        let (repository, seal) = (text("repo"), text("seal"));
        fs::write(&seal, kelson_trust::Secret::random::<32>()?.expose())?;
        fs::set_permissions(&seal, Permissions::from_mode(0o600))?;
        let arguments = [
            "kernel",
            "--dev",
            "--listen",
            "127.0.0.1:0",
            "--repo",
            &repository,
            "--seal",
            &seal,
        ];
        self.kernel = Some(self.spawn(cluster, "kernel", &arguments)?);
        let started = Instant::now();
        loop {
            let printed = fs::read_to_string(cluster.path("logs/kernel.out"))?;
            if let Some((line, _)) = printed.split_once('\n') {
                return Ok(serde_json::from_str::<Listening>(line)?.address);
            }
            self.check_starting(cluster, started)?;
            sleep(POLL_INTERVAL / 4).await;
        }
    }

    fn start_agent(&mut self, cluster: &TestCluster, position: u16) -> Result<()> {
        self.started_agents += 1;
        let name = format!("node-{}", self.started_agents);
        let first = FIRST_PORT + self.block * BLOCK + (position + 1) * PORTS_PER_AGENT;
        let ports = format!("{first}-{}", first + PORTS_PER_AGENT - 1);
        let zone = format!("zone=zone-{}", position % 3 + 1);
        let arguments = [
            ["agent", "--stop-tasks"],
            ["--kernel", cluster.address()],
            ["--name", &name],
            ["--port-range", &ports],
            ["--attribute", &zone],
            ["--cpus", "64"],
            ["--memory", "256Gi"],
            ["--disk", "4Ti"],
            ["--dns-upstream", "none"],
        ];
        let process = self.spawn(cluster, &name, arguments.as_flattened())?;
        self.agents.push(Agent {
            name,
            position,
            process,
        });
        Ok(())
    }

    async fn await_agents(&mut self, cluster: &TestCluster) -> Result<()> {
        let started = Instant::now();
        loop {
            let ready = cluster.ready_agents().await;
            if self.agents.iter().all(|it| ready.contains(&it.name)) {
                return Ok(());
            }
            self.check_starting(cluster, started)?;
            sleep(POLL_INTERVAL).await;
        }
    }

    fn check_starting(&mut self, cluster: &TestCluster, started: Instant) -> Result<()> {
        let agents = self
            .agents
            .iter_mut()
            .map(|it| (it.name.as_str(), &mut it.process));
        for (name, process) in self
            .kernel
            .iter_mut()
            .map(|it| ("kernel", it))
            .chain(agents)
        {
            if let Some(status) = process.try_wait()? {
                let log = fs::read_to_string(cluster.path(&format!("logs/{name}.log")))?;
                let last = Vec::from_iter(log.lines().rev().take(3));
                bail!(
                    "{name} exited ({status}): {}",
                    Vec::from_iter(last.into_iter().rev()).join("; ")
                );
            }
        }
        ensure!(
            started.elapsed() < START_TIMEOUT,
            "the cluster did not start in {} s",
            START_TIMEOUT.as_secs()
        );
        Ok(())
    }

    /// Loses a node with its tasks and data, and adds an empty one in its zone.
    pub(super) async fn replace(&mut self, cluster: &TestCluster, name: &str) -> Result<()> {
        let index = self.agents.iter().position(|it| it.name == name);
        let mut tasks = cluster.live_tasks().await?;
        tasks.retain(|it| it.agent_name.as_deref() == Some(name));
        let mut agent = self
            .agents
            .remove(index.with_context(|| format!("there is no agent {name}"))?);
        // The agent gets SIGTERM so that it removes its firewall rules and cgroups.
        send(agent.process.id(), Signal::TERM);
        kill_all(&tasks);
        await_exit(&mut agent.process);
        cluster.kelson(&["agents", "gone", name, "--yes"]).await?;
        let volumes: List<VolumeView> = cluster.client()?.get_as("/v1/volumes", &[]).await?;
        for volume in volumes
            .items
            .iter()
            .filter(|it| tasks.iter().any(|task| task.agent == it.agent))
        {
            cluster
                .kelson(&["volumes", "delete", &volume.id, "--yes"])
                .await?;
        }
        self.start_agent(cluster, agent.position)?;
        self.await_agents(cluster).await
    }

    /// Stops it without waiting for the tasks' grace periods.
    pub(super) async fn stop(mut self, cluster: &TestCluster) {
        let tasks = cluster.live_tasks().await.unwrap_or_default();
        let mut agents = std::mem::take(&mut self.agents);
        agents
            .iter()
            .for_each(|it| send(it.process.id(), Signal::TERM));
        kill_all(&tasks);
        agents.iter_mut().for_each(|it| await_exit(&mut it.process));
    }

    /// Leaves it running, and returns instructions for using and stopping it.
    pub(super) fn keep(mut self, cluster: &mut TestCluster) -> String {
        let agents =
            Vec::from_iter(self.agents.drain(..).map(|it| it.process.id().to_string())).join(" ");
        let kernel = self.kernel.take().map(|it| it.id()).unwrap_or_default();
        let (directory, address) = (cluster.keep(), cluster.address());
        format!(
            "the cluster keeps running, with its logs in {directory}/logs:\n  \
             cd {directory}/repo; export KELSON_ADDR={address}\n\
             to stop it, run `kill {agents}`; once they have exited, `kill {kernel}; rm -r {directory}`"
        )
    }
}

impl Drop for Loopback {
    fn drop(&mut self) {
        for agent in &mut self.agents {
            if agent.process.try_wait().is_ok_and(|it| it.is_none()) {
                send(agent.process.id(), Signal::TERM);
            }
        }
        self.agents
            .iter_mut()
            .for_each(|it| await_exit(&mut it.process));
        if let Some(kernel) = &mut self.kernel {
            drop(kernel.kill());
            drop(kernel.wait());
        }
    }
}

/// A process that has just exited is no error.
fn send(pid: u32, signal: Signal) {
    if let Some(pid) = i32::try_from(pid).ok().and_then(Pid::from_raw) {
        let _ = kill_process(pid, signal);
    }
}

pub(super) fn kill_all(tasks: &[TaskRow]) {
    tasks
        .iter()
        .filter_map(|it| it.pid)
        .for_each(|pid| send(pid, Signal::KILL));
}

/// Blocks, because it also runs in `drop`.
fn await_exit(process: &mut Child) {
    let started = Instant::now();
    while process.try_wait().is_ok_and(|it| it.is_none()) && started.elapsed() < STOP_TIMEOUT {
        std::thread::sleep(POLL_INTERVAL / 4);
    }
    drop(process.kill());
    drop(process.wait());
}

/// The line that a kernel prints once its API is ready.
#[derive(serde::Deserialize)]
struct Listening {
    address: String,
}
