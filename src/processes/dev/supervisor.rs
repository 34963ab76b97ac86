//! Starts, supervises and stops the kernel and agent of `kelson dev`.

use std::ffi::OsString;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context as _, Result};
use clap::Args;
use kelson_agent_proxy::Settings;
use kelson_api_client::{Address, Client};
use kelson_images::Mirror;
use kelson_model::agent::{AgentState, PortRange, ProxyReport};
use kelson_model::framework::Ceiling;
use kelson_model::quantity::{Bytes, MilliCpus, Millis};
use kelson_model::resources::Amount;
use kelson_model::view::{AgentView, FrameworkView, List};
use kelson_reconciler::source::{GitSource, Tip};
use rustix::process::Signal;
use serde_json::{Value, json};
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep, timeout};

use super::child_process::{ProcessEvent, SupervisedProcess, describe_exit};
use super::data_directory::{DataDirectory, Reset};
use super::event_printer::{forward_kernel_messages, run_event_printer};
use super::port::ensure_free;
use super::reporter::Reporter;
use crate::context::Context;
use crate::dev_assets::DevAssets;
use crate::dev_directory::Ready;
use crate::exit::{Exit, Failure};
use crate::output::{Tint, now, sanitize_lines};
use crate::processes::container_flags::ContainerFlags;
use crate::processes::kernel::Listening;
use crate::processes::network_flags::NetworkFlags;
use crate::processes::port_range::parse_range;
use crate::processes::registry_flags::RegistryFlags;
use crate::processes::resource_flags::{parse_devices, parse_resource};
use crate::processes::shutdown::ShutdownSignals;

/// How long startup may go without progress.
const STARTUP_STALL_TIMEOUT: Duration = Duration::from_secs(120);
/// Startup fails after this many crashes. The retries leave time for the processes of a previous
/// `dev` to exit.
const MAX_STARTUP_CRASHES: u32 = 8;
/// How long a child may take to exit.
const EXIT_TIMEOUT: Duration = Duration::from_secs(10);

/// The arguments of `dev`.
#[derive(Debug, Args)]
pub(crate) struct Dev {
    /// The repository
    #[arg(value_name = "REPO", default_value = ".")]
    pub(crate) repo: PathBuf,
    /// Branch to track, which need not have a commit yet [default: the current branch]
    #[arg(long, value_name = "BRANCH")]
    pub(crate) branch: Option<String>,
    /// Manifest directory, relative to the repository root [default: kelson/ if it exists,
    /// otherwise the root]
    #[arg(long, value_name = "FOLDER")]
    pub(crate) path: Option<String>,
    /// Time window in which the prune guard counts deletions
    #[arg(long, default_value = "1h", value_name = "DURATION")]
    pub(crate) prune_window: Millis,
    /// Local listen address for git and registry webhooks [default: disabled]
    #[arg(long, value_name = "HOST:PORT")]
    pub(crate) webhooks: Option<String>,
    /// Data directory, which is locked and tied to one repository
    /// [default: `${XDG_STATE_HOME:-~/.local/state}/kelson/dev/HASH`]
    #[arg(
        long,
        env = "KELSON_DATA_DIR",
        hide_env_values = true,
        value_name = "FOLDER"
    )]
    pub(crate) data_dir: Option<PathBuf>,
    /// API listen address; port 0 picks a free port
    #[arg(long, default_value = "127.0.0.1:7460", value_name = "HOST:PORT")]
    pub(crate) listen: String,
    /// CPUs to offer [default: all]
    #[arg(long, value_name = "CPUS")]
    pub(crate) agent_cpus: Option<MilliCpus>,
    /// Memory to offer [default: all]
    #[arg(long, value_name = "BYTES")]
    pub(crate) agent_memory: Option<Bytes>,
    /// Custom resource, such as tapes=2; gpus=0 disables GPU detection; repeatable
    #[arg(long, value_parser = parse_resource, value_name = "NAME=AMOUNT")]
    pub(crate) agent_resource: Vec<(String, Amount)>,
    /// Device IDs to offer, such as gpus=0,1; repeatable [default: detected NVIDIA GPUs]
    #[arg(long, value_parser = parse_devices, value_name = "NAME=ID,ID")]
    pub(crate) agent_device: Vec<(String, Vec<String>)>,
    /// Port range for tasks [default: 20000-31999, or 500 lower ports if another cluster on the
    /// host uses that; the next start prefers the same range]
    #[arg(long, value_parser = parse_range, value_name = "FIRST-LAST")]
    pub(crate) port_range: Option<PortRange>,
    /// Number of successful or stopped tasks per slot whose logs are retained; 0 retains no logs
    /// [default: 3, or 64 for a Job or CronJob]
    #[arg(long, value_name = "TASKS")]
    pub(crate) kept_outputs: Option<u32>,
    /// Maximum disk usage of terminated tasks' logs [default: 256Mi]
    #[arg(long, value_name = "BYTES")]
    pub(crate) kept_output_bytes: Option<Bytes>,
    #[command(flatten)]
    containers: ContainerFlags,
    #[command(flatten)]
    network: NetworkFlags,
    #[command(flatten)]
    pub(crate) registries: RegistryFlags,
    /// Size above which unused images and artifacts are deleted [default: 1/5 of the file system]
    #[arg(long, value_name = "BYTES")]
    pub(crate) image_cache_size: Option<Bytes>,
    /// Cache of task dependencies, which agents can share [default: in the data directory]
    #[arg(long, env = "KELSON_DEPENDENCY_CACHE", value_name = "FOLDER")]
    dependency_cache: Option<PathBuf>,
    /// Individual and total limits for frameworks from git, such as memory=256Mi,totalMemory=2Gi
    /// [default: memory=512Mi, operations=100000, stateWrites=16Mi, state=512Mi, totalMemory=4Gi,
    /// totalState=4Gi]
    #[arg(long, value_name = "LIMITS")]
    pub(crate) framework_limits: Option<Ceiling>,
    /// Leave tasks running on exit, for the next start to adopt
    #[arg(long)]
    pub(crate) keep_tasks: bool,
    /// Stop all tasks and delete all state, including volume data, before starting; without --yes,
    /// exit with 1 if volumes exist
    #[arg(long)]
    pub(crate) reset: bool,
    /// Reset even if volumes exist
    #[arg(long, requires = "reset")]
    pub(crate) yes: bool,
}

pub(crate) async fn run(mut arguments: Dev, context: &Context) -> Result<Exit> {
    let reporter = Arc::new(Reporter::new(context.format())?);
    let mut signals = ShutdownSignals::watch(false)?;
    let since = now();
    let network = arguments.network.for_dev().settings()?;
    let (branch, path) = (arguments.branch.as_deref(), arguments.path.as_deref());
    let source = open_source(&arguments.repo, branch, path)?;
    let repository = source
        .path()
        .canonicalize()
        .context("the repository has no path")?;
    let reset = match (arguments.reset, arguments.yes) {
        (false, _) => Reset::No,
        (true, false) => Reset::UnlessVolumes,
        (true, true) => Reset::WithVolumes,
    };
    let directory = DataDirectory::acquire(arguments.data_dir.as_deref(), &repository, reset)?;
    ensure_free(&arguments.listen, directory.path())?;
    let (ports, _claim) = match arguments.port_range {
        Some(given) => (given, None),
        None => super::task_ports::claim(directory.path())?,
    };
    let assets = DevAssets::of(&repository);
    assets.install_key(&directory.path().join("kernel"))?;
    let builds = Mirror::of_local_builds(&assets.images());
    arguments
        .registries
        .mirrors
        .extend(builds.map(|it| it.to_string()));
    report_source(&reporter, &source, &repository);
    let mut cluster = DevCluster::new(
        &arguments,
        ports,
        &directory,
        &source,
        Arc::clone(&reporter),
    )?;
    let mut reporting: JoinSet<()> = JoinSet::new();
    reporting.spawn(forward_kernel_messages(
        cluster.kernel.more_lines(),
        Arc::clone(&reporter),
    ));
    let (address, agent, proxy) = tokio::select! {
        up = cluster.start(&network) => up?,
        () = reporter.stalled(STARTUP_STALL_TIMEOUT) => {
            let why = format!("not ready: startup made no progress for {} s", STARTUP_STALL_TIMEOUT.as_secs());
            return Err(cluster.abort_startup(&why).await);
        }
        _ = signals.next() => {
            reporter.report(Tint::Warn, "Ending", "shutting down before startup finished", Value::Null);
            return Ok(cluster.shut_down(&mut signals, arguments.keep_tasks).await);
        }
    };
    let ready = Ready {
        event: "ready".to_owned(),
        address: format!("http://{address}"),
        pid: std::process::id(),
        data_dir: directory.path().to_owned(),
        repository,
        branch: source.branch().to_owned(),
        path: source.subpath().map(str::to_owned),
        agent,
        version: kelson_kernel::version().to_owned(),
        dns: proxy.dns,
        ingress: proxy.ingress,
        ingress_tls: proxy.ingress_tls,
        ui: Some(format!("http://{address}/ui/")),
    };
    directory.write_ready(&ready)?;
    reporter.ready(&ready)?;
    if !reporter.is_json() {
        let listeners = [
            ("DNS at ", &ready.dns),
            ("Routes at http://", &ready.ingress),
            ("Routes at https://", &ready.ingress_tls),
            ("the web UI at ", &ready.ui),
        ];
        let listeners = listeners.map(|(what, at)| Some(format!("{what}{}", at.as_ref()?)));
        let listeners = Vec::from_iter(listeners.into_iter().flatten()).join(", ");
        reporter.report(
            Tint::Plain,
            "Serving",
            &format!("serving {listeners}"),
            Value::Null,
        );
        reporter.report(
            Tint::Good,
            "Ready",
            &format!("ready at {}", ready.address),
            Value::Null,
        );
    }
    let client = Arc::new(Client::new(ready.address.parse()?)?);
    reporting.spawn(run_event_printer(
        client,
        "event,source",
        Arc::clone(&reporter),
        since,
    ));
    tokio::select! {
        _ = signals.next() => {}
        error = cluster.supervise() => return Err(error),
    }
    directory.remove_ready();
    let what = if arguments.keep_tasks {
        "shutting down; tasks keep running, and the next start adopts them"
    } else {
        "shutting down and stopping tasks; interrupt again to exit without waiting"
    };
    reporter.report(Tint::Warn, "Ending", what, Value::Null);
    let exit = cluster.shut_down(&mut signals, arguments.keep_tasks).await;
    reporting.shutdown().await;
    Ok(exit)
}

/// Opens the repository to track.
///
/// # Errors
/// The repository or the branch does not exist.
pub(crate) fn open_source(
    repo: &Path,
    branch: Option<&str>,
    path: Option<&str>,
) -> Result<GitSource> {
    GitSource::open(repo, branch, path).map_err(|error| {
        Failure::usage(error.to_string())
            .with_hint("run `kelson init` to create a repository with a sample service")
            .into()
    })
}

fn report_source(reporter: &Reporter, source: &GitSource, repository: &Path) {
    let branch = source.branch();
    let at = match source.tip() {
        Ok(Tip::Commit(revision)) => format!("at {}", revision.short()),
        Ok(Tip::Unborn) => "which has no commit yet; waiting for the first".to_owned(),
        Ok(Tip::Missing) => "which does not exist yet; waiting for it".to_owned(),
        Err(error) => format!("which cannot be read: {error}"),
    };
    reporter.report(
        Tint::Plain,
        "Following",
        &format!("tracking branch {branch} of {}, {at}", repository.display()),
        json!({"repository": repository, "branch": branch}),
    );
}

fn report_unenforced_limits(reporter: &Reporter, agent: &AgentView) {
    let mut limits = vec!["memory", "cpu"];
    limits.retain(|it| {
        agent
            .attributes
            .get(&format!("isolation.{it}"))
            .is_some_and(|it| it == "none")
    });
    if !limits.is_empty() {
        let message = format!(
            "{} limits are not enforced, so tasks can exceed them; run as root or in a delegated \
             cgroup to enforce them",
            limits.join(" and ")
        );
        reporter.report(
            Tint::Warn,
            "LimitsNotEnforced",
            &message,
            json!({"limits": limits}),
        );
    }
}

/// The child processes of a `dev`.
struct DevCluster {
    kernel: SupervisedProcess,
    agent: SupervisedProcess,
    reporter: Arc<Reporter>,
    kernel_arguments: Vec<OsString>,
    agent_arguments: Vec<OsString>,
    agent_data: PathBuf,
    listen: String,
    is_ready: bool,
    crashes: u32,
}

impl DevCluster {
    fn new(
        arguments: &Dev,
        PortRange { first, last }: PortRange,
        directory: &DataDirectory,
        source: &GitSource,
        reporter: Arc<Reporter>,
    ) -> Result<Self> {
        let binary = std::env::current_exe().context("cannot find the path of this binary")?;
        let data = directory.path();
        let logs = data.join("logs");
        std::fs::create_dir_all(&logs)
            .with_context(|| format!("cannot create {}", logs.display()))?;
        let mut kernel: Vec<OsString> =
            vec!["kernel".into(), "--dev".into(), "--supervised".into()];
        flag(&mut kernel, "--data-dir", data.join("kernel"));
        flag(&mut kernel, "--repo", source.path());
        flag(&mut kernel, "--branch", source.branch());
        if let Some(path) = source.subpath() {
            flag(&mut kernel, "--path", path);
        }
        flag(
            &mut kernel,
            "--prune-window",
            arguments.prune_window.to_string(),
        );
        if let Some(address) = &arguments.webhooks {
            flag(
                &mut kernel,
                "--webhooks",
                crate::processes::loopback::ensure_loopback(address)?.to_string(),
            );
        }
        if let Some(ceiling) = &arguments.framework_limits {
            flag(&mut kernel, "--framework-limits", ceiling.to_string());
        }
        let words = ["agent", "--supervised", "--stop-tasks"];
        let mut agent: Vec<OsString> = words.map(OsString::from).into();
        flag(&mut agent, "--data-dir", data.join("agent"));
        flag(&mut agent, "--port-range", format!("{first}-{last}"));
        agent.extend(arguments.containers.arguments());
        agent.extend(arguments.network.for_dev().arguments());
        if let Some(cpus) = arguments.agent_cpus {
            flag(&mut agent, "--cpus", cpus.to_string());
        }
        if let Some(memory) = arguments.agent_memory {
            flag(&mut agent, "--memory", memory.to_string());
        }
        for (name, amount) in &arguments.agent_resource {
            flag(&mut agent, "--resource", format!("{name}={amount}"));
        }
        for (name, ids) in &arguments.agent_device {
            flag(&mut agent, "--device", format!("{name}={}", ids.join(",")));
        }
        kernel.extend(arguments.registries.arguments());
        agent.extend(arguments.registries.arguments());
        if let Some(bytes) = arguments.image_cache_size {
            flag(&mut agent, "--image-cache-size", bytes.to_string());
        }
        if let Some(directory) = &arguments.dependency_cache {
            flag(&mut agent, "--dependency-cache", directory);
        }
        if let Some(tasks) = arguments.kept_outputs {
            flag(&mut agent, "--kept-outputs", tasks.to_string());
        }
        if let Some(bytes) = arguments.kept_output_bytes {
            flag(&mut agent, "--kept-output-bytes", bytes.to_string());
        }
        Ok(Self {
            kernel: SupervisedProcess::new("kernel", &binary, logs.join("kernel.log")),
            agent: SupervisedProcess::new("agent", &binary, logs.join("agent.log")),
            reporter,
            kernel_arguments: kernel,
            agent_arguments: agent,
            agent_data: data.join("agent"),
            listen: arguments.listen.clone(),
            is_ready: false,
            crashes: 0,
        })
    }

    /// Starts both and waits until they are ready; returns the kernel's address, the agent's ID and
    /// the proxy's addresses. Cancel-safe.
    async fn start(&mut self, network: &Settings) -> Result<(SocketAddr, String, ProxyReport)> {
        self.start_kernel()?;
        let mut line = self.kernel.first_line();
        let address = loop {
            let announcement = async {
                line.wait_for(Option::is_some)
                    .await
                    .map(|line| line.clone())
            };
            tokio::select! {
                announcement = announcement => break parse_announced_address(announcement?.as_deref().unwrap_or_default())?,
                event = self.kernel.next() => self.handle_event(event, true)?,
            }
        };
        // Restarts reuse this address, even if port 0 was requested.
        self.listen = address.to_string();
        flag(
            &mut self.agent_arguments,
            "--kernel",
            format!("http://{address}"),
        );
        self.agent.set_arguments(self.agent_arguments.clone());
        self.agent.start()?;
        let client = Client::new(Address::from(address))?;
        let data = self.agent_data.clone();
        let (agent, proxy) = tokio::select! {
            both = async { (wait_until_ready(&client).await, ready_proxy(&data, network).await) } => both,
            error = self.supervise() => return Err(error),
        };
        self.is_ready = true;
        report_unenforced_limits(&self.reporter, &agent);
        Ok((address, agent.id, proxy))
    }

    fn start_kernel(&mut self) -> Result<()> {
        let mut arguments = self.kernel_arguments.clone();
        flag(&mut arguments, "--listen", &self.listen);
        self.kernel.set_arguments(arguments);
        self.kernel.start()
    }

    /// Restarts children that die. Returns only on an error.
    async fn supervise(&mut self) -> anyhow::Error {
        loop {
            let reporting = tokio::select! {
                event = self.kernel.next() => self.handle_event(event, true),
                event = self.agent.next() => self.handle_event(event, false),
            };
            if let Err(error) = reporting {
                return error;
            }
        }
    }

    fn handle_event(&mut self, event: ProcessEvent, is_kernel: bool) -> Result<()> {
        match event {
            ProcessEvent::RestartDue if is_kernel => self.start_kernel(),
            ProcessEvent::RestartDue => self.agent.start(),
            ProcessEvent::Died(status, wait) => {
                let process = if is_kernel { &self.kernel } else { &self.agent };
                self.crashes = self.crashes.saturating_add(1);
                if !self.is_ready && self.crashes >= MAX_STARTUP_CRASHES {
                    let what = format!(
                        "the {} failed to start: it {}",
                        process.name(),
                        describe_exit(status)
                    );
                    return Err(Failure::usage(what).with_hint(process.log_tail(5)).into());
                }
                let message = format!(
                    "the {} {}; restarting it in {:.1} s",
                    process.name(),
                    describe_exit(status),
                    wait.as_secs_f64()
                );
                let more = json!({"part": process.name(), "code": status.code()});
                self.reporter.report(Tint::Bad, "Died", &message, more);
                self.reporter.details(&sanitize_lines(&process.log_tail(3)));
                Ok(())
            }
        }
    }

    /// Stops both after a failed startup, and returns an error with their last output.
    async fn abort_startup(&mut self, why: &str) -> anyhow::Error {
        let words = [&self.kernel, &self.agent].map(|process| process.log_tail(5));
        self.agent.close_stdin();
        self.kernel.close_stdin();
        self.agent.wait_or_kill(EXIT_TIMEOUT).await;
        self.kernel.wait_or_kill(EXIT_TIMEOUT).await;
        Failure::usage(why)
            .with_hint(format!(
                "last output of the kernel: {}; of the agent: {}",
                words[0], words[1]
            ))
            .into()
    }

    fn report_running_tasks(&self) {
        let left = kelson_agent::running_tasks(&self.agent_data);
        let (message, more) = (running_tasks_message(&left), json!({"tasks": left}));
        self.reporter.report(Tint::Warn, "Left", &message, more);
    }

    /// Stops the agent, with or without its tasks, then the kernel. A second signal leaves the
    /// tasks running.
    async fn shut_down(&mut self, signals: &mut ShutdownSignals, keeps_tasks: bool) -> Exit {
        if keeps_tasks {
            self.agent.close_stdin();
        } else {
            self.agent.signal(Signal::TERM);
        }
        let is_second = tokio::select! {
            () = self.agent.wait_for_exit() => false,
            _ = signals.next() => true,
        };
        if is_second {
            // The shims keep the tasks running without the agent.
            self.agent.signal(Signal::KILL);
            self.agent.wait_for_exit().await;
            self.report_running_tasks();
        }
        self.kernel.signal(Signal::TERM);
        self.kernel.wait_or_kill(EXIT_TIMEOUT).await;
        if is_second {
            Exit::Interrupted
        } else {
            self.reporter.report(
                Tint::Plain,
                "Ended",
                "stopped; the state is kept",
                Value::Null,
            );
            Exit::Success
        }
    }
}

/// Describes the tasks that still run after the agent has exited.
fn running_tasks_message(left: &[String]) -> String {
    const MAX_LISTED: usize = 5;
    let named = left.iter().take(MAX_LISTED).cloned().collect::<Vec<_>>();
    let more = match left.len().saturating_sub(MAX_LISTED) {
        0 => String::new(),
        more => format!(" and {more} more"),
    };
    match left.len() {
        0 => "stopped; no tasks are running".to_owned(),
        1 => format!(
            "stopped; one task is still running, and the next start adopts it: {}",
            named.join(", ")
        ),
        count => format!(
            "stopped; {count} tasks are still running, and the next start adopts them: {}{more}",
            named.join(", ")
        ),
    }
}

/// Adds a flag with its value.
pub(crate) fn flag(arguments: &mut Vec<OsString>, name: &str, value: impl Into<OsString>) {
    arguments.push(name.into());
    arguments.push(value.into());
}

/// Parses a kernel's listen address from its first line of output.
///
/// # Errors
/// The line is not such an announcement.
pub(crate) fn parse_announced_address(line: &str) -> Result<SocketAddr> {
    let listening: Listening = serde_json::from_str(line)
        .with_context(|| format!("unexpected output from the kernel: {line}"))?;
    listening
        .address
        .trim_start_matches("http://")
        .parse()
        .context("the kernel reported an invalid address")
}

/// Waits until an agent is registered and the built-in frameworks are installed, which may be
/// before they are compiled; returns the agent's id.
async fn wait_until_ready(client: &Client) -> AgentView {
    loop {
        if let (Some(agent), true) = (
            ready_agent(client).await,
            are_built_ins_installed(client).await,
        ) {
            return agent;
        }
        // Check again after the next change, or after a delay if the kernel is unreachable.
        let changed = async {
            let mut rows = client.watch("agent,framework", None, None).await.ok()?;
            // The first batch is what we have just seen.
            rows.changed().await.ok()?;
            rows.changed().await.ok()
        };
        let started = Instant::now();
        let _changed = timeout(Duration::from_millis(500), changed).await;
        if started.elapsed() < Duration::from_millis(20) {
            sleep(Duration::from_millis(50)).await;
        }
    }
}

/// Waits for a proxy with these settings: that of an earlier `dev` may still answer.
async fn ready_proxy(agent_data: &Path, settings: &Settings) -> ProxyReport {
    loop {
        match kelson_agent_proxy::status(agent_data).await {
            Ok((status, _)) if status.launch.settings == *settings => return status.report,
            _ => sleep(Duration::from_millis(20)).await,
        }
    }
}

async fn ready_agent(client: &Client) -> Option<AgentView> {
    let list: List<AgentView> = client.get_as("/v1/agents", &[]).await.ok()?;
    let mut agents = list.items.into_iter();
    agents.find(|agent| agent.state == AgentState::Ready)
}

async fn are_built_ins_installed(client: &Client) -> bool {
    let Ok(list) = client
        .get_as::<List<FrameworkView>>("/v1/frameworks", &[])
        .await
    else {
        return false;
    };
    kelson_plugins_bundle::ALL.iter().all(|bundled| {
        let mut own = list.items.iter().filter(|it| it.name == bundled.name);
        // A framework from git may have taken over a built-in's kinds, except those of `service`.
        own.any(|it| match it.fault {
            Some(_) => it.name != "service",
            None => !it.kinds.is_empty(),
        })
    })
}
