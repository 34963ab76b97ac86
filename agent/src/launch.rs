//! Launches a task: creates its directory and specification, starts its shim and reports its exit.

use std::fs;
use std::os::fd::AsFd;
use std::os::unix::fs::{DirBuilderExt, OpenOptionsExt};
use std::path::{Path, PathBuf};
use std::process::Stdio;
use std::sync::Arc;
use std::time::Duration;

use kelson_agent_core::{BootTime, Input, LaunchPlan, ProcessExit, TaskOrder, VolumeOrder};
use kelson_images::Store;
use kelson_model::id::TaskId;
use kelson_model::task::ExitCause;
use kelson_model::template::Publish;
use kelson_model::time::WallTime;
use kelson_shim::account::Account;
use kelson_shim::ports::{PortGuard, PortRange};
use kelson_shim::spec::InitStep;
use kelson_shim::{SecretBundle, proc};
use rustix::io::Errno;
use rustix::process::{Pid, PidfdFlags, pidfd_open};
use tokio::io::{AsyncBufReadExt, AsyncWriteExt, BufReader, unix::AsyncFd};
use tokio::net::UnixStream;
use tokio::sync::{Semaphore, mpsc};
use tonic::transport::Channel;

use crate::blob_cache::BlobCache;
use crate::certificates::{CertificateFiles, Certificates};
use crate::cluster_config::ClusterConfig;
use crate::config::AgentConfig;
use crate::dependencies::Dependencies;
use crate::driver::{Drivers, Preparation, remove_tree};
use crate::fetch::Fetched;
use crate::identity::DirectoryLock;
use crate::isolation::{Isolation, TaskCgroups, burst_oom_score};
use crate::kill::TaskProcesses;
use crate::layout::Layout;
use crate::log_retention::RetainedLogs;
use crate::log_shipping;
use crate::pressure::{Cooldowns, DiskUsages};
use crate::program_drift::ProgramDigests;
use crate::record::{
    EXITED, ExitedRecord, LOCK, LOGS, LogLimit, ProcessIdentity, RECORD_VERSION, RUNNING,
    RunningRecord, SPEC, Spec, SpecRecord, WORK, read_bounded, read_record, replace_record,
};
use crate::restart::{clear_run, finished_steps};
use crate::restore_test::TestSlot;
use crate::restricted_ports::{self, RestrictedPorts};
use crate::secrets::Secrets;
use crate::shim_binary;
use crate::volumes::Volumes;

/// The standard error of the shim.
const SHIM_LOG: &str = "shim.log";
/// How many tasks are prepared or started at the same time.
const MAX_CONCURRENT_STARTS: usize = 16;
/// The interval between attempts to kill processes that have not exited.
const KILL_RETRY_INTERVAL: Duration = Duration::from_secs(2);
/// The polling interval for an adopted init step.
const INIT_POLL_INTERVAL: Duration = Duration::from_millis(200);

/// The shared resources for launching tasks.
#[derive(Debug)]
pub(crate) struct Launcher {
    pub(crate) layout: Layout,
    pub(crate) isolation: Isolation,
    pub(crate) blobs: BlobCache,
    pub(crate) secrets: Secrets,
    pub(crate) certificates: Certificates,
    pub(crate) images: Store,
    pub(crate) dependencies: Dependencies,
    pub(crate) drivers: Drivers,
    pub(crate) volumes: Volumes,
    shim_exe: PathBuf,
    pub(crate) isolates_by_default: bool,
    pub(crate) task_user: Option<Account>,
    /// The node's attribute `zone`.
    pub(crate) zone: Option<String>,
    pub(crate) logs: LogLimit,
    pub(crate) programs: Arc<ProgramDigests>,
    ports: PortGuard,
    pub(crate) restricted_ports: RestrictedPorts,
    pub(crate) retained_logs: Arc<RetainedLogs>,
    pub(crate) cluster: Arc<ClusterConfig>,
    pub(crate) disk_usages: DiskUsages,
    pub(crate) cooldowns: Cooldowns,
    pub(crate) restore_test: TestSlot,
    start_permits: Semaphore,
    /// Released only once nothing can write to the data directory any more.
    _lock: DirectoryLock,
}

impl Launcher {
    /// Probes the drivers. Blocks.
    pub(crate) fn new(
        config: &AgentConfig,
        isolation: Isolation,
        kernel: Channel,
        lock: DirectoryLock,
    ) -> Self {
        let layout = Layout::new(config.data_dir.clone());
        let (first, last) = (config.ports.first, config.ports.last);
        let cache = config.dependency_cache.clone();
        Self {
            disk_usages: DiskUsages::default(),
            cooldowns: Cooldowns::default(),
            dependencies: Dependencies::new(
                cache.unwrap_or_else(|| layout.dependencies()),
                config.task_user.as_ref().map(|it| (it.uid, it.gid)),
            ),
            volumes: Volumes::new(layout.volumes()),
            blobs: BlobCache::new(layout.blobs(), kernel.clone()),
            certificates: Certificates::new(layout.clone(), kernel.clone()),
            secrets: Secrets::new(kernel),
            images: Store::with_owners(
                layout.images(),
                config.images.clone(),
                crate::driver::subordinate_ids(),
            ),
            drivers: Drivers::detect(config, &isolation),
            cluster: Arc::new(ClusterConfig::open(config, &layout)),
            retained_logs: Arc::new(RetainedLogs::open(
                layout.retained_logs(),
                config.log_retention,
            )),
            layout,
            isolation,
            shim_exe: config
                .shim_exe
                .as_deref()
                .unwrap_or(shim_binary::path())
                .to_owned(),
            isolates_by_default: config.isolates_by_default,
            task_user: config.task_user.clone(),
            zone: config.attributes.get("zone").cloned(),
            logs: config.logs,
            programs: Arc::default(),
            ports: PortGuard {
                address: config.address.clone(),
                range: PortRange { first, last },
            },
            restricted_ports: RestrictedPorts::new(config),
            restore_test: TestSlot::new(config.minimum_free.disk),
            start_permits: Semaphore::new(MAX_CONCURRENT_STARTS),
            _lock: lock,
        }
    }

    async fn blocking<T: Send + 'static>(
        self: &Arc<Self>,
        work: impl FnOnce(&Self) -> Result<T, String> + Send + 'static,
    ) -> Result<T, String> {
        let launcher = Arc::clone(self);
        let done = tokio::task::spawn_blocking(move || work(&launcher)).await;
        done.map_err(|error| error.to_string())?
    }

    /// Creates the empty directory of a task.
    pub(crate) async fn create_directory(self: &Arc<Self>, task: TaskId) -> Result<(), String> {
        let _permit = self.start_permits.acquire().await;
        self.blocking(move |this| create_directory(&this.layout.task(task)))
            .await
    }

    /// Frees what the previous run of a task had. Its work directory is emptied, unless it holds
    /// the results of finished init steps.
    pub(crate) async fn reset_directory(self: &Arc<Self>, task: TaskId) -> Result<(), String> {
        let _permit = self.start_permits.acquire().await;
        self.blocking(move |this| {
            let (directory, processes) = (this.layout.task(task), this.processes(task));
            if !processes.kill_cgroups() {
                return Err("processes of its previous run cannot be killed".to_owned());
            }
            processes.remove_groups();
            this.release(task);
            clear_run(&directory).map_err(|error| format!("the task's directory: {error}"))
        })
        .await
    }

    /// Creates a task's cgroups, has its driver prepare it, and writes the specification last.
    ///
    /// # Errors
    /// A human-readable message. Only the task's directory remains then.
    pub(crate) async fn prepare(
        self: &Arc<Self>,
        order: TaskOrder,
        ordered_at: BootTime,
        plan: Arc<LaunchPlan>,
        mut fetched: Vec<Fetched>,
        group_volumes: Vec<VolumeOrder>,
    ) -> Result<Spec, String> {
        self.cooldowns.check(&order)?;
        let _permit = self.start_permits.acquire().await;
        self.blocking(move |this| {
            let groups = this.isolation.create(&order);
            let mut groups = groups.map_err(|error| format!("its cgroups: {error}"))?;
            let written = this.write_spec(
                &order,
                ordered_at,
                &plan,
                &mut fetched,
                &group_volumes,
                &mut groups,
            );
            if written.is_err() {
                groups.remove();
                this.release(order.task);
            }
            written
        })
        .await
    }

    fn write_spec(
        &self,
        order: &TaskOrder,
        ordered_at: BootTime,
        plan: &LaunchPlan,
        fetched: &mut [Fetched],
        group_volumes: &[VolumeOrder],
        groups: &mut TaskCgroups,
    ) -> Result<Spec, String> {
        let finished = finished_steps(&self.layout.task(order.task));
        let task = Preparation {
            is_resumed: !finished.is_empty(),
            launcher: self,
            order,
            plan,
            fetched,
            group_volumes,
            groups,
        };
        let mut prepared = self.drivers.for_order(order).prepare(task)?;
        let mut init: Vec<_> = fetched
            .iter_mut()
            .map(|it| std::mem::take(&mut it.secrets))
            .collect();
        let mut secrets = init.pop().unwrap_or_default();
        secrets.init = init;
        let main = prepared
            .programs
            .pop()
            .ok_or("its driver prepared no command")?;
        let steps = order.template.init.iter().zip(prepared.programs);
        let spec = SpecRecord {
            version: RECORD_VERSION,
            launch: Spec {
                main,
                init: steps
                    .map(|(step, run)| InitStep {
                        name: step.name.clone(),
                        is_finished: finished.contains(&step.name),
                        run,
                    })
                    .collect(),
                groups: groups.clone(),
                logs: self.logs,
                ports: order.copy_of.is_none().then(|| self.port_guard(order)),
                ordered_at: Some(ordered_at.0),
                has_secrets: !secrets.is_empty(),
                installed: prepared.installed,
                supervision: shim_binary::supervision(order),
                kelson: Some(shim_binary::agent_binary()),
                resolver: prepared.resolver,
                oom_score: burst_oom_score(&order.template),
                namespaces: prepared.namespaces,
                awaits_publishing: self.restricted_ports.prepare(order)
                    || prepared.network.is_some() && !order.ports.is_empty(),
                is_low_priority: order.copy_of.is_some_and(|it| it.is_low_priority),
                exposure: self
                    .has_exposed_ports(order)
                    .then(|| restricted_ports::WARNING.to_owned()),
            },
            network: prepared.network,
            order: order.clone(),
        };
        replace_record(&self.layout.task(order.task), SPEC, &spec)
            .map_err(|error| error.to_string())?;
        log_shipping::follow(&self.cluster.shipper, &self.layout, order);
        if spec.launch.has_secrets {
            self.secrets.stage(order.task, secrets);
        }
        Ok(spec.launch)
    }

    /// Whether a task has a restricted port that this node cannot close.
    pub(crate) fn has_exposed_ports(&self, order: &TaskOrder) -> bool {
        self.restricted_ports
            .is_exposed(order, self.drivers.is_routed())
    }

    /// Makes the ports that a task has claimed reachable, by the clients that they admit. Blocks.
    fn publish(&self, task: TaskId) -> Result<(), String> {
        self.restricted_ports.close(task)?;
        self.drivers.all().try_for_each(|it| it.publish(task))
    }

    /// A port that is published on loopback must be free there too.
    fn port_guard(&self, order: &TaskOrder) -> PortGuard {
        let mut guard = self.ports.clone();
        if order
            .template
            .ports
            .iter()
            .any(|it| it.publish == Some(Publish::Loopback))
        {
            guard.address = std::net::Ipv4Addr::UNSPECIFIED.to_string();
        }
        guard
    }

    /// Frees what the drivers have for a task. Blocks.
    fn release(&self, task: TaskId) {
        self.drivers.all().for_each(|driver| driver.release(task));
        self.restricted_ports.release(task);
    }

    /// Starts the shim once a permit is free, and reports its progress and the exit. Returns when
    /// the shim is gone.
    pub(crate) async fn start(
        self: &Arc<Self>,
        task: TaskId,
        events: &mpsc::Sender<(TaskId, Input)>,
    ) {
        // Held until the shim reports a running program, to limit concurrent starts.
        let mut permit = self.start_permits.acquire().await.ok();
        let (mut child, mut channel) = match self.spawn_shim(task) {
            Ok(spawned) => spawned,
            Err(error) => {
                let reason = format!("its shim could not be started: {error}");
                let _ = events.send((task, shim_failure(reason))).await;
                return;
            }
        };
        let _ = events.send((task, Input::ShimSpawned)).await;
        if let Some(pid) = child.id() {
            let launcher = Arc::clone(self);
            let placed = tokio::task::spawn_blocking(move || launcher.isolation.place_shim(pid));
            if let Ok(Err(error)) = placed.await {
                tracing::warn!(%task, %error, "cannot move the shim into the task unit");
            }
        }
        let (reader, mut writer) = channel.split();
        let mut lines = BufReader::new(reader).lines();
        while let Ok(Some(line)) = lines.next_line().await {
            if line == "claimed" {
                let publish = move |this: &Self| this.publish(task);
                let error = self.blocking(publish).await.err().unwrap_or_default();
                // These fail only if the shim is gone.
                let _ = writer.write_all(error.as_bytes()).await;
                let _ = writer.shutdown().await;
            } else if let Some(step) = line.strip_prefix("init ") {
                drop(permit.take());
                let _ = events
                    .send((task, Input::Initializing(step.to_owned())))
                    .await;
            } else if let Some(started) = parse_running(&line) {
                let _ = events.send((task, started)).await;
                break;
            }
        }
        drop(lines);
        drop((permit, channel));
        let _ = child.wait().await;
        self.report_exit(task, events).await;
    }

    /// Reports the recorded exit after the shim is gone. Without a record, the task's remaining
    /// processes are killed first.
    pub(crate) async fn report_exit(
        self: &Arc<Self>,
        task: TaskId,
        events: &mpsc::Sender<(TaskId, Input)>,
    ) {
        let input = read_exit(&self.layout.task(task));
        if !matches!(input, Input::Exited(_)) {
            self.kill_until_gone(task).await;
        }
        let launcher = Arc::clone(self);
        let _ = tokio::task::spawn_blocking(move || launcher.release(task)).await;
        let _ = events.send((task, input)).await;
    }

    /// Reports the progress of an adopted shim through its init steps, until the main program
    /// starts or the shim is gone. Its channel ended with the earlier agent.
    pub(crate) async fn watch_init(
        &self,
        task: TaskId,
        steps: &[InitStep],
        events: &mpsc::Sender<(TaskId, Input)>,
    ) {
        let directory = self.layout.task(task);
        while let Ok(Some(running)) = read_record::<RunningRecord>(&directory, RUNNING)
            && proc::is_alive(running.shim)
        {
            let Some(step) = running.step.and_then(|step| steps.get(step)) else {
                let (pid, at) = (running.task.pid, WallTime(running.started_at_ms));
                let _ = events.send((task, Input::Started { pid, at })).await;
                return;
            };
            let _ = events
                .send((task, Input::Initializing(step.name.clone())))
                .await;
            tokio::time::sleep(INIT_POLL_INTERVAL).await;
        }
    }

    /// Returns only once all of a task's processes are gone, so that a live task is never reported
    /// as gone or replaced.
    pub(crate) async fn kill_until_gone(self: &Arc<Self>, task: TaskId) {
        loop {
            let launcher = Arc::clone(self);
            let end = move || launcher.processes(task).kill_all();
            if tokio::task::spawn_blocking(end).await.unwrap_or(false) {
                return;
            }
            tracing::warn!(%task, "some of the task's processes cannot be killed yet");
            tokio::time::sleep(KILL_RETRY_INTERVAL).await;
        }
    }

    /// Identifies the processes of a task.
    pub(crate) fn processes(&self, task: TaskId) -> TaskProcesses {
        TaskProcesses::for_task(&self.layout, &self.isolation, task)
    }

    fn spawn_shim(&self, task: TaskId) -> std::io::Result<(tokio::process::Child, UnixStream)> {
        let directory = self.layout.task(task);
        let input = self
            .secrets
            .copy(task)
            .map(SecretBundle::into_input)
            .transpose()?;
        let log = fs::OpenOptions::new()
            .create(true)
            .append(true)
            .mode(0o600)
            .open(directory.join(LOGS).join(SHIM_LOG))?;
        let mut command = shim_binary::command_for(&self.shim_exe, "shim");
        command.arg(directory).stderr(log);
        command.stdin(input.map_or_else(Stdio::null, Stdio::from));
        let handles: Vec<_> = self.drivers.all().flat_map(|it| it.handles(task)).collect();
        shim_binary::spawn(
            command,
            &handles.iter().map(AsFd::as_fd).collect::<Vec<_>>(),
        )
    }

    /// Deletes what is left of a task, its cgroups included. Blocks.
    pub(crate) fn remove(&self, task: TaskId) {
        let directory = self.layout.task(task);
        drop(self.secrets.take(task));
        let processes = self.processes(task);
        // A shim that was killed has not swept, and a container without a cgroup outlives it.
        let is_unswept = directory.join(LOCK).exists() && !directory.join(EXITED).exists();
        let is_gone = match is_unswept {
            true => processes.kill_program(),
            false => processes.kill_cgroups(),
        };
        if !is_gone {
            tracing::warn!(%task, "some processes of a deleted task cannot be killed");
        }
        processes.remove_groups();
        self.release(task);
        let spec = read_record::<SpecRecord>(&directory, SPEC).ok().flatten();
        let order = spec.map(|spec| spec.order);
        CertificateFiles::remove(&self.layout, task);
        crate::scratch::release(&self.layout, task);
        log_shipping::finish(&self.cluster.shipper, task);
        if order.as_ref().is_none_or(|it| it.copy_of.is_none()) {
            self.retained_logs.retain(&directory, task, order.as_ref());
        }
        if let Err(error) = remove_tree(&directory)
            && error.kind() != std::io::ErrorKind::NotFound
        {
            tracing::warn!(%task, %error, "the directory of a task could not be deleted");
        }
    }
}

fn create_directory(directory: &Path) -> Result<(), String> {
    let failed = |error| format!("the task's directory: {error}");
    if directory.join(RUNNING).exists() || directory.join(EXITED).exists() {
        return Err("it was already started once, and cannot be started again".to_owned());
    }
    // A directory without these records never ran: an agent stopped while preparing it.
    if directory.exists() {
        remove_tree(directory).map_err(failed)?;
    }
    let create = |name| {
        fs::DirBuilder::new()
            .recursive(true)
            .mode(0o700)
            .create(directory.join(name))
    };
    create(LOGS).and_then(|()| create(WORK)).map_err(failed)
}

fn parse_running(line: &str) -> Option<Input> {
    let mut words = line.trim_end().split(' ');
    let (word, pid, at) = (words.next()?, words.next()?, words.next()?);
    (word == "running").then_some(())?;
    Some(Input::Started {
        pid: pid.parse().ok()?,
        at: WallTime(at.parse().ok()?),
    })
}

/// Whether an exited task had an OOM kill that its shim could not see. A shim removes the cgroups
/// that it knows, so one remains only if an agent has moved the running task to another.
fn has_unseen_oom_kill(directory: &Path) -> bool {
    let spec = read_record::<SpecRecord>(directory, SPEC).ok().flatten();
    spec.is_some_and(|spec| spec.launch.groups.oom_kills() > 0)
}

/// Reads a task's outcome from its directory, after its shim is gone.
pub(crate) fn read_exit(directory: &Path) -> Input {
    match read_record::<ExitedRecord>(directory, EXITED) {
        Ok(Some(record)) => Input::Exited(ProcessExit {
            code: record.code,
            signal: record.signal,
            oom: record.oom || (record.code != Some(0) && has_unseen_oom_kill(directory)),
            by_agent: record.by_agent,
            is_fenced: record.is_fenced,
            not_started: record.not_started,
            taken_ports: record.taken_ports,
            step: record.step,
        }),
        Ok(None) if !directory.join(RUNNING).exists() => shim_failure(last_shim_error(directory)),
        Ok(None) => Input::SupervisorDied {
            reason: "supervisor died".to_owned(),
            cause: ExitCause::ShimDied,
        },
        Err(error) => Input::SupervisorDied {
            reason: format!("its exit record cannot be read: {error}"),
            cause: ExitCause::RecordsUnreadable,
        },
    }
}

/// The event for a task that could not be prepared. An OS error's message ends with its number;
/// disk errors are attributed to the node.
pub(crate) fn prepare_failure(reason: String) -> Input {
    let disk = [Errno::NOSPC, Errno::DQUOT, Errno::IO, Errno::ROFS];
    let ends_with =
        |errno: &Errno| reason.ends_with(&format!("(os error {})", errno.raw_os_error()));
    let is_unfit = disk.iter().any(ends_with);
    // The next launch gets another task address.
    let is_taken = ends_with(&Errno::ADDRINUSE);
    Input::PrepareFailed {
        reason,
        cause: is_unfit
            .then_some(ExitCause::MachineUnfit)
            .or(is_taken.then_some(ExitCause::PortsTaken)),
    }
}

/// The event for a task whose shim failed before starting it, which is attributed to the node.
fn shim_failure(reason: String) -> Input {
    Input::PrepareFailed {
        reason,
        cause: Some(ExitCause::MachineUnfit),
    }
}

/// The last line of a failed shim's log.
fn last_shim_error(directory: &Path) -> String {
    let log = read_bounded(&directory.join(LOGS).join(SHIM_LOG))
        .ok()
        .flatten()
        .unwrap_or_default();
    let text = String::from_utf8_lossy(&log);
    match text.lines().last() {
        Some(line) => line.chars().take(200).collect(),
        None => "its shim exited without reporting a status".to_owned(),
    }
}

/// A pidfd for a shim that this agent did not start.
#[derive(Debug)]
pub(crate) struct AdoptedShim {
    pidfd: AsyncFd<std::os::fd::OwnedFd>,
}

impl AdoptedShim {
    /// Pins a shim; `None` if it is gone or a zombie.
    pub(crate) fn pin(shim: ProcessIdentity) -> Option<Self> {
        let pid = i32::try_from(shim.pid).ok().and_then(Pid::from_raw)?;
        // Open the pidfd first, so that the start time check applies to the pinned process.
        let pidfd = pidfd_open(pid, PidfdFlags::NONBLOCK).ok()?;
        let now = proc::stat(shim.pid)?;
        if now.start_ticks != shim.start_ticks || now.is_zombie() {
            return None;
        }
        #[expect(
            deprecated,
            reason = "the successor is unsafe; an owned pidfd keeps what it asks for"
        )]
        Some(Self {
            pidfd: AsyncFd::with_interest(pidfd, tokio::io::Interest::READABLE).ok()?,
        })
    }

    /// Waits for the shim to exit.
    pub(crate) async fn wait(self) {
        let _ = self.pidfd.readable().await;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_full_disk_is_a_node_failure_and_a_missing_file_is_not() {
        let unfit = Some(ExitCause::MachineUnfit);
        for (errno, cause) in [
            (Errno::NOSPC, unfit),
            (Errno::IO, unfit),
            (Errno::ADDRINUSE, Some(ExitCause::PortsTaken)),
            (Errno::NOENT, None),
        ] {
            let reason = format!("spec.json: {}", std::io::Error::from(errno));
            let input = Input::PrepareFailed {
                reason: reason.clone(),
                cause,
            };
            assert_eq!(prepare_failure(reason), input);
        }
    }

    #[test]
    fn the_shims_running_line_is_parsed() {
        let started = Input::Started {
            pid: 17,
            at: WallTime(99),
        };
        assert_eq!(parse_running("running 17 99\n"), Some(started));
        assert_eq!(parse_running("ended\n"), None);
        assert_eq!(parse_running(""), None);
        assert_eq!(parse_running("running x 1\n"), None);
    }
}
