//! A cluster on loopback, with its repository, in a temporary directory.
//!
//! *Guarantees*: clusters of concurrent tests share no port and no virtual IP. Dropping one stops
//! its processes and tasks, unless it is kept.

use std::collections::BTreeMap;
use std::fs::{self, File, Permissions};
use std::net::TcpListener;
use std::os::fd::OwnedFd;
use std::os::unix::fs::{MetadataExt as _, PermissionsExt as _, symlink};
use std::os::unix::process::CommandExt as _;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::time::{Duration, Instant};

use anyhow::{Context as _, Result, bail, ensure};
use kelson_api_client::Client;
use kelson_model::agent::AgentState;
use kelson_model::report::{TaskList, TaskRow};
use kelson_model::view::{AgentView, List, VolumeView};
use kelson_package_manager::{Package, write_files};
use kelson_reconciler::source::READABLE_FORMATS;
use rustix::process::{Pid, Signal, geteuid, kill_process};
use tempfile::TempDir;
use tokio::time::sleep;

/// Each cluster takes one block of ports, below the default range of agents.
const FIRST_PORT: u16 = 10_000;
const BLOCKS: u16 = 10;
const BLOCK: u16 = 1_000;
const PORTS_PER_AGENT: u16 = 100;
/// A first start compiles the schedulers.
const START_TIMEOUT: Duration = Duration::from_secs(180);
const STOP_TIMEOUT: Duration = Duration::from_secs(90);
pub(super) const POLL_INTERVAL: Duration = Duration::from_millis(200);
const CACHE: &str = "KELSON_DEPENDENCY_CACHE";
/// Variables that would point a command at another cluster or repository.
const CLEARED_VARIABLES: [&str; 11] = [
    "KELSON_ADDR",
    "KELSON_CONTEXT",
    "KELSON_CREDENTIALS",
    "KELSON_NAMESPACE",
    "KELSON_OUTPUT",
    "KELSON_DATA_DIR",
    "KELSON_SEAL",
    "GIT_DIR",
    "GIT_WORK_TREE",
    "GIT_INDEX_FILE",
    "GIT_COMMON_DIR",
];

struct Agent {
    name: String,
    /// Selects its zone and its ports.
    position: u16,
    process: Child,
}

pub(super) struct TestCluster {
    directory: TempDir,
    address: String,
    kernel: Option<Child>,
    agents: Vec<Agent>,
    started_agents: u16,
    /// Listening on the first port of a block reserves it.
    reservation: TcpListener,
    block: u16,
    /// Whether it may outlive this process.
    is_detached: bool,
}

impl TestCluster {
    /// Starts it with these packages as the directory `catalog` of its repository.
    pub(super) async fn start(
        packages: &BTreeMap<String, Package>,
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
        let mut cluster = Self {
            directory: tempfile::Builder::new().prefix("kelson-test-").tempdir()?,
            address: String::new(),
            kernel: None,
            agents: Vec::new(),
            started_agents: 0,
            reservation,
            block,
            is_detached,
        };
        cluster.prepare(packages).await?;
        cluster.start_kernel().await?;
        for position in 0..agents {
            cluster.start_agent(position)?;
        }
        cluster.await_agents().await?;
        let range = format!("10.215.{}.0/20", block * 16);
        cluster
            .kelson(&["virtual-ips", "set-range", &range, "--yes"])
            .await?;
        Ok(cluster)
    }

    pub(super) fn path(&self, name: &str) -> PathBuf {
        self.directory.path().join(name)
    }

    pub(super) fn address(&self) -> &str {
        &self.address
    }

    pub(super) fn client(&self) -> Result<Client> {
        Ok(Client::new(self.address.parse()?)?)
    }

    async fn prepare(&self, packages: &BTreeMap<String, Package>) -> Result<()> {
        for name in ["bin", "logs", "scratch", "repo/kelson"] {
            fs::create_dir_all(self.path(name))?;
        }
        // Tasks may run as other users.
        fs::set_permissions(self.path(""), Permissions::from_mode(0o755))?;
        fs::set_permissions(self.path("scratch"), Permissions::from_mode(0o1777))?;
        // A hard link keeps this version if the binary is replaced meanwhile.
        let (program, link) = (std::env::current_exe()?, self.path("bin/kelson"));
        fs::hard_link(&program, &link).or_else(|_| symlink(&program, &link))?;
        for (name, package) in packages {
            write_files(&self.path("repo/catalog").join(name), &package.files)?;
        }
        fs::write(self.path("repo/kelson/.gitkeep"), "")?;
        self.output("git", &["init", "-q", "-b", "main"]).await?;
        self.commit("Add the catalog").await.map(drop)
    }

    /// Commits everything, and returns the commit.
    pub(super) async fn commit(&self, message: &str) -> Result<String> {
        self.output("git", &["add", "-A", "-f"]).await?;
        let identity = [
            "-c",
            "user.name=kelson package test",
            "-c",
            "user.email=kelson@localhost",
        ];
        self.output(
            "git",
            &[&identity[..], &["commit", "-q", "-m", message]].concat(),
        )
        .await?;
        Ok(self
            .output("git", &["rev-parse", "HEAD"])
            .await?
            .trim()
            .to_owned())
    }

    /// A command in the repository that uses this cluster, and none of the user's settings.
    pub(super) fn command(&self, program: &str) -> tokio::process::Command {
        let mut command = tokio::process::Command::new(program);
        let path = std::env::var_os("PATH").unwrap_or_default();
        let path = std::env::join_paths(
            [self.path("bin")]
                .into_iter()
                .chain(std::env::split_paths(&path)),
        );
        for name in CLEARED_VARIABLES {
            command.env_remove(name);
        }
        command
            .current_dir(self.path("repo"))
            .envs(READABLE_FORMATS)
            .envs([
                ("GIT_CONFIG_GLOBAL", "/dev/null"),
                ("GIT_CONFIG_NOSYSTEM", "1"),
            ])
            .env("PATH", path.unwrap_or_default())
            .env("XDG_CONFIG_HOME", self.path("config"))
            .env("KELSON_ADDR", &self.address)
            .stdin(Stdio::null())
            .kill_on_drop(true);
        command
    }

    async fn output(&self, program: &str, arguments: &[&str]) -> Result<String> {
        let output = self.command(program).args(arguments).output().await;
        let output = output.with_context(|| format!("cannot run {program}"))?;
        let printed = String::from_utf8_lossy(&output.stderr);
        ensure!(
            output.status.success(),
            "`{program} {}` failed: {}",
            arguments.join(" "),
            printed.trim()
        );
        Ok(String::from_utf8_lossy(&output.stdout).into_owned())
    }

    /// Runs `kelson` to success, and returns its output.
    pub(super) async fn kelson(&self, arguments: &[&str]) -> Result<String> {
        self.output("kelson", arguments).await
    }

    /// Starts a node. Agents keep the user's environment, which configures Maven, pip and conda.
    fn spawn(&self, name: &str, arguments: &[&str]) -> Result<Child> {
        let mut command = Command::new(self.path("bin/kelson"));
        for name in CLEARED_VARIABLES {
            command.env_remove(name);
        }
        if std::env::var_os(CACHE).is_none() {
            command.env(CACHE, own_cache()?);
        }
        command
            .args(arguments)
            .arg("--data-dir")
            .arg(self.path(name));
        match self.is_detached {
            // The reservation then lasts as long as the nodes.
            true => command.stdin(OwnedFd::from(self.reservation.try_clone()?)),
            false => command.arg("--supervised").stdin(Stdio::piped()),
        };
        let log = |stream: &str| File::create(self.path(&format!("logs/{name}.{stream}")));
        command
            .stdout(log("out")?)
            .stderr(log("log")?)
            .process_group(0);
        command
            .spawn()
            .with_context(|| format!("cannot start {name}"))
    }

    async fn start_kernel(&mut self) -> Result<()> {
        let text = |name: &str| self.path(name).to_string_lossy().into_owned();
        let (repository, seal) = (text("repo"), text("seal"));
        fs::write(&seal, kelson_trust::Secret::random::<32>()?.expose())?;
        fs::set_permissions(&seal, Permissions::from_mode(0o600))?;
        let arguments = [
            "kernel",
            "--listen",
            "127.0.0.1:0",
            "--repo",
            &repository,
            "--seal",
            &seal,
        ];
        self.kernel = Some(self.spawn("kernel", &arguments)?);
        let started = Instant::now();
        loop {
            let printed = fs::read_to_string(self.path("logs/kernel.out"))?;
            if let Some((line, _)) = printed.split_once('\n') {
                self.address = serde_json::from_str::<Listening>(line)?.address;
                return Ok(());
            }
            self.check_starting(started)?;
            sleep(POLL_INTERVAL / 4).await;
        }
    }

    fn start_agent(&mut self, position: u16) -> Result<()> {
        self.started_agents += 1;
        let name = format!("node-{}", self.started_agents);
        let first = FIRST_PORT + self.block * BLOCK + (position + 1) * PORTS_PER_AGENT;
        let ports = format!("{first}-{}", first + PORTS_PER_AGENT - 1);
        let zone = format!("zone=zone-{}", position % 3 + 1);
        let arguments = [
            ["agent", "--stop-tasks"],
            ["--kernel", &self.address],
            ["--name", &name],
            ["--port-range", &ports],
            ["--attribute", &zone],
            ["--cpus", "64"],
            ["--memory", "256Gi"],
            ["--disk", "4Ti"],
            ["--dns-upstream", "none"],
        ];
        let process = self.spawn(&name, arguments.as_flattened())?;
        self.agents.push(Agent {
            name,
            position,
            process,
        });
        Ok(())
    }

    async fn await_agents(&mut self) -> Result<()> {
        let (client, started) = (self.client()?, Instant::now());
        loop {
            let listed = client.get_as::<List<AgentView>>("/v1/agents", &[]).await;
            let listed = listed.map(|it| it.items).unwrap_or_default();
            let is_ready = |name: &str| {
                listed
                    .iter()
                    .any(|it| it.name == name && it.state == AgentState::Ready)
            };
            if self.agents.iter().all(|it| is_ready(&it.name)) {
                return Ok(());
            }
            self.check_starting(started)?;
            sleep(POLL_INTERVAL).await;
        }
    }

    fn check_starting(&mut self, started: Instant) -> Result<()> {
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
                let log =
                    fs::read_to_string(self.directory.path().join(format!("logs/{name}.log")))?;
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

    /// The live tasks.
    pub(super) async fn live_tasks(&self) -> Result<Vec<TaskRow>> {
        let list: TaskList = self.client()?.get_as("/v1/tasks", &[]).await?;
        Ok(list.items.into_iter().filter(|it| !it.is_ended).collect())
    }

    /// Loses a node with its tasks and data, and adds an empty one in its zone.
    pub(super) async fn replace(&mut self, name: &str) -> Result<()> {
        let index = self.agents.iter().position(|it| it.name == name);
        let mut tasks = self.live_tasks().await?;
        tasks.retain(|it| it.agent_name.as_deref() == Some(name));
        let mut agent = self
            .agents
            .remove(index.with_context(|| format!("there is no agent {name}"))?);
        // The agent gets SIGTERM so that it removes its firewall rules and cgroups.
        send(agent.process.id(), Signal::TERM);
        kill_all(&tasks);
        await_exit(&mut agent.process);
        self.kelson(&["agents", "gone", name, "--yes"]).await?;
        let volumes: List<VolumeView> = self.client()?.get_as("/v1/volumes", &[]).await?;
        for volume in volumes
            .items
            .iter()
            .filter(|it| tasks.iter().any(|task| task.agent == it.agent))
        {
            self.kelson(&["volumes", "delete", &volume.id, "--yes"])
                .await?;
        }
        self.start_agent(agent.position)?;
        self.await_agents().await
    }

    /// Stops it without waiting for the tasks' grace periods.
    pub(super) async fn stop(self) {
        let tasks = self.live_tasks().await.unwrap_or_default();
        let mut cluster = self;
        let mut agents = std::mem::take(&mut cluster.agents);
        agents
            .iter()
            .for_each(|it| send(it.process.id(), Signal::TERM));
        kill_all(&tasks);
        agents.iter_mut().for_each(|it| await_exit(&mut it.process));
    }

    /// Leaves it running, and returns instructions for using and stopping it.
    pub(super) fn keep(mut self) -> String {
        self.directory.disable_cleanup(true);
        let agents =
            Vec::from_iter(self.agents.drain(..).map(|it| it.process.id().to_string())).join(" ");
        let kernel = self.kernel.take().map(|it| it.id()).unwrap_or_default();
        let (directory, address) = (self.directory.path().display(), &self.address);
        format!(
            "the cluster keeps running, with its logs in {directory}/logs:\n  \
             cd {directory}/repo; export KELSON_ADDR={address}\n\
             to stop it, run `kill {agents}`; once they have exited, `kill {kernel}; rm -r {directory}`"
        )
    }
}

impl Drop for TestCluster {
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

/// Downloads are shared by the tests of one user. Tasks of other users must be able to read them.
fn own_cache() -> Result<PathBuf> {
    let user = geteuid().as_raw();
    let path = Path::new("/var/tmp").join(format!("kelson-dependencies-{user}"));
    fs::create_dir_all(&path)
        .with_context(|| format!("cannot create {}; set {CACHE}", path.display()))?;
    let is_own = path
        .symlink_metadata()
        .is_ok_and(|it| it.is_dir() && it.uid() == user);
    ensure!(
        is_own,
        "{} belongs to another user; set {CACHE}",
        path.display()
    );
    Ok(path)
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
