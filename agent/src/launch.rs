//! Starting one task: its directory, its specification, its shim, and the word of its end.

use std::fs;
use std::io::{Cursor, Read};
use std::os::unix::fs::{DirBuilderExt, OpenOptionsExt};
use std::path::{Path, PathBuf};
use std::process::Stdio;
use std::sync::Arc;
use std::time::Duration;

use kelson_agent_core::{Ending, FileContent, Input, LaunchPlan, Moment, TaskOrder, interpolate};
use kelson_model::id::TaskId;
use kelson_model::interpolation::{Piece, pieces};
use kelson_model::task::ExitCause;
use kelson_model::time::WallTime;
use rustix::io::Errno;
use rustix::process::{Pid, PidfdFlags, pidfd_open};
use tokio::io::{AsyncBufReadExt, BufReader, unix::AsyncFd};
use tokio::sync::{Semaphore, mpsc};
use tonic::transport::Channel;

use crate::blob::Blobs;
use crate::ended::{EndedOutputs, OutputLimits};
use crate::identity::DirectoryLock;
use crate::isolation::{Binding, Groups, Isolation};
use crate::kill::Carriers;
use crate::layout::Layout;
use crate::migration::has_unseen_oom_kill;
use crate::ports::PortGuard;
use crate::proc;
use crate::record::{
    EXITED, ExitedRecord, LOGS, LogLimit, ProcessName, RECORD_VERSION, RUNNING, SPEC, ShimLaunch,
    SpecRecord, WORK, read_bounded, read_record, replace_record,
};
use crate::secrets::Secrets;
use crate::shim::Bundle;
use crate::started::Programs;
use crate::volumes::Volumes;

/// The standard error of the shim.
const SHIM_LOG: &str = "shim.log";
/// How many tasks are prepared or started at the same time.
const AT_ONCE: usize = 16;
/// Between two attempts to end what cannot be killed.
const END_AGAIN: Duration = Duration::from_secs(2);

/// Largest template of a file, in bytes.
const MAX_TEMPLATE: u64 = 16 << 20;

/// What a file of a task holds.
#[derive(Debug)]
pub(crate) enum Content {
    Text(Cursor<Vec<u8>>),
    Blob(fs::File),
}

impl Content {
    /// All of it, as text of a bounded length.
    fn text(&mut self) -> std::io::Result<String> {
        let mut text = String::new();
        self.take(MAX_TEMPLATE + 1).read_to_string(&mut text)?;
        if text.len() as u64 > MAX_TEMPLATE {
            let message = format!("a template has at most {MAX_TEMPLATE} bytes");
            return Err(std::io::Error::other(message));
        }
        Ok(text)
    }
}

impl Read for Content {
    fn read(&mut self, into: &mut [u8]) -> std::io::Result<usize> {
        match self {
            Self::Text(text) => text.read(into),
            Self::Blob(file) => file.read(into),
        }
    }
}

/// What a task needs from the kernel.
#[derive(Debug)]
pub(crate) struct Fetched {
    /// The files that go to the disk, by their paths.
    files: Vec<(String, Content)>,
    secrets: Bundle,
}

/// What starting a task needs.
#[derive(Debug)]
pub(crate) struct Launcher {
    pub(crate) layout: Layout,
    pub(crate) isolation: Isolation,
    pub(crate) blobs: Blobs,
    secrets: Secrets,
    pub(crate) volumes: Volumes,
    pub(crate) shim_exe: PathBuf,
    pub(crate) logs: LogLimit,
    pub(crate) programs: Arc<Programs>,
    ports: PortGuard,
    ended: EndedOutputs,
    turn: Semaphore,
    /// Released only when nobody can write into the data directory any more.
    _lock: DirectoryLock,
}

impl Launcher {
    pub(crate) fn new(
        layout: Layout,
        isolation: Isolation,
        kernel: Channel,
        shim_exe: PathBuf,
        outputs: OutputLimits,
        ports: PortGuard,
        lock: DirectoryLock,
    ) -> Self {
        let ended = EndedOutputs::open(layout.ended(), outputs.ended);
        Self {
            volumes: Volumes::new(layout.volumes()),
            blobs: Blobs::new(layout.blobs(), kernel.clone()),
            secrets: Secrets::new(kernel),
            layout,
            isolation,
            shim_exe,
            logs: outputs.each,
            programs: Arc::default(),
            ports,
            ended,
            turn: Semaphore::new(AT_ONCE),
            _lock: lock,
        }
    }

    /// Has the files and secrets of a task at hand; takes no turn of those that start tasks, since
    /// it may wait for the kernel.
    ///
    /// # Errors
    /// A sentence for people.
    pub(crate) async fn fetch(
        &self,
        order: &TaskOrder,
        plan: &LaunchPlan,
    ) -> Result<Fetched, String> {
        let (mut files, mut secrets) = (Vec::with_capacity(plan.files.len()), Bundle::default());
        for (variable, name) in &plan.secrets {
            let value = self.secrets.get(order, name).await?;
            let no_text = || format!("the secret '{name}' is no text, and can only be a file");
            let text = value.as_text().ok_or_else(no_text)?.to_owned();
            secrets.environment.insert(variable.clone(), text);
        }
        let mut environment = plan.environment.clone();
        environment.extend(secrets.environment.clone());
        for file in &plan.files {
            let path = file.path.clone();
            let say = |what: &dyn std::fmt::Display| format!("the file '{}': {what}", file.path);
            let mut content = match &file.content {
                FileContent::Text(text) => Content::Text(Cursor::new(text.clone().into_bytes())),
                FileContent::Blob(digest) => {
                    let fetched = self.blobs.get(digest).await;
                    Content::Blob(fetched.map_err(|error| say(&error))?)
                }
                FileContent::Secret(name) => {
                    let value = self.secrets.get(order, name).await?;
                    secrets.add_file(path, value.expose().to_vec())?;
                    continue;
                }
            };
            if file.is_template {
                let text = content.text().map_err(|error| say(&error))?;
                let done = interpolate(&text, &environment).map_err(|error| say(&error))?;
                let is_secret =
                    |it| matches!(it, Ok(Piece::Name(it)) if plan.secrets.contains_key(it));
                if pieces(&text).any(is_secret) {
                    secrets.add_file(path, done.into_bytes())?;
                    continue;
                }
                content = Content::Text(Cursor::new(done.into_bytes()));
            }
            files.push((path, content));
        }
        Ok(Fetched { files, secrets })
    }

    /// Makes the directory of a task that was ordered then, lays the files and the volumes, makes
    /// the cgroups, and writes the specification, last.
    ///
    /// # Errors
    /// A sentence for people; nothing of the task is left then but its directory.
    pub(crate) async fn prepare(
        self: &Arc<Self>,
        order: TaskOrder,
        ordered_at: Moment,
        plan: Arc<LaunchPlan>,
        fetched: Fetched,
    ) -> Result<Groups, String> {
        let _turn = self
            .turn
            .acquire()
            .await
            .map_err(|error| error.to_string())?;
        let launcher = Arc::clone(self);
        let write = move || launcher.write(order, ordered_at, &plan, fetched);
        tokio::task::spawn_blocking(write)
            .await
            .map_err(|error| error.to_string())?
    }

    fn write(
        &self,
        order: TaskOrder,
        ordered_at: Moment,
        plan: &LaunchPlan,
        fetched: Fetched,
    ) -> Result<Groups, String> {
        let task = order.task;
        let directory = self.layout.task(task);
        let say = |what: &'static str| move |error: std::io::Error| format!("{what}: {error}");
        if directory.join(RUNNING).exists() || directory.join(EXITED).exists() {
            return Err("it was started before, and is not started again".to_owned());
        }
        // What stands there without these never ran: an agent ended while it prepared it.
        if directory.exists() {
            fs::remove_dir_all(&directory).map_err(say("the task's directory"))?;
        }
        for path in [&directory, &directory.join(LOGS), &directory.join(WORK)] {
            let made = fs::DirBuilder::new()
                .recursive(true)
                .mode(0o700)
                .create(path);
            made.map_err(say("the task's directory"))?;
        }
        let work = directory.join(WORK);
        for (path, mut content) in fetched.files {
            crate::files::lay_file(&work, &path, &mut content)
                .map_err(|error| format!("the file '{path}': {error}"))?;
        }
        let bindings = self
            .volumes
            .lay(&work, &plan.volumes, self.isolation.binds)?;
        if plan.directory != "." {
            let directory = through(&bindings, &work.join(&plan.directory));
            fs::create_dir_all(directory).map_err(say("the workdir"))?;
        }
        let mut groups = self
            .isolation
            .create(task, plan.cpus, plan.memory)
            .map_err(say("its cgroups"))?;
        groups.bindings = bindings;
        let spec = SpecRecord {
            version: RECORD_VERSION,
            launch: ShimLaunch {
                program: plan.program.clone(),
                arguments: plan.arguments.clone(),
                environment: plan.environment.clone(),
                directory: plan.directory.clone(),
                groups: groups.clone(),
                logs: self.logs,
                ports: Some(self.ports.clone()),
                ordered_at: Some(ordered_at),
                has_secrets: !fetched.secrets.is_empty(),
                installed: self.programs.installed(&work, plan),
            },
            order,
        };
        if let Err(error) = replace_record(&directory, SPEC, &spec) {
            groups.remove();
            return Err(error.to_string());
        }
        if spec.launch.has_secrets {
            self.secrets.keep(task, fetched.secrets);
        }
        Ok(groups)
    }

    /// Starts the shim when it is its turn, and reports what it says and how it ends; comes back
    /// when it is gone.
    pub(crate) async fn start(
        self: &Arc<Self>,
        task: TaskId,
        events: &mpsc::Sender<(TaskId, Input)>,
    ) {
        let directory = self.layout.task(task);
        // Held until the shim has said something: as many as there are turns start at a time, and
        // the others wait.
        let turn = self.turn.acquire().await;
        let mut child = match self.spawn_shim(&directory, self.secrets.take(task)) {
            Ok(child) => child,
            Err(error) => {
                let reason = format!("its shim could not be started: {error}");
                let _ = events.send((task, not_held(reason))).await;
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
        if let Some(stdout) = child.stdout.take() {
            let mut line = String::new();
            // One short line, or the end of the pipe.
            let _ = BufReader::new(stdout).read_line(&mut line).await;
            if let Some(started) = parse_running(&line) {
                let _ = events.send((task, started)).await;
            }
        }
        drop(turn);
        let _ = child.wait().await;
        self.report_end(task, events).await;
    }

    /// Reports what the directory says, the shim being gone; where it has recorded nothing, what
    /// may live of the task is ended first.
    pub(crate) async fn report_end(
        self: &Arc<Self>,
        task: TaskId,
        events: &mpsc::Sender<(TaskId, Input)>,
    ) {
        let said = ending(&self.layout.task(task));
        if matches!(said, Input::SupervisorDied { .. }) {
            self.end_for_good(task).await;
        }
        let _ = events.send((task, said)).await;
    }

    /// Comes back when nothing runs of a task any more: nothing that may live is reported as
    /// gone, or replaced.
    pub(crate) async fn end_for_good(self: &Arc<Self>, task: TaskId) {
        loop {
            let launcher = Arc::clone(self);
            let end = move || launcher.carriers(task).end();
            if tokio::task::spawn_blocking(end).await.unwrap_or(false) {
                return;
            }
            tracing::warn!(%task, "some of it cannot be killed yet");
            tokio::time::sleep(END_AGAIN).await;
        }
    }

    /// By what the processes of a task are known.
    pub(crate) fn carriers(&self, task: TaskId) -> Carriers {
        Carriers::of(&self.layout, &self.isolation, task)
    }

    fn spawn_shim(
        &self,
        directory: &Path,
        secrets: Option<Bundle>,
    ) -> std::io::Result<tokio::process::Child> {
        let input = secrets.map(Bundle::into_input).transpose()?;
        let log = fs::OpenOptions::new()
            .create(true)
            .append(true)
            .mode(0o600)
            .open(directory.join(LOGS).join(SHIM_LOG))?;
        tokio::process::Command::new(&self.shim_exe)
            .arg("shim")
            .arg(directory)
            .env_clear()
            .stdin(input.map_or_else(Stdio::null, Stdio::from))
            .stdout(Stdio::piped())
            .stderr(Stdio::from(log))
            .kill_on_drop(false)
            .spawn()
    }

    /// Deletes what is left of a task, its cgroups included. Blocks.
    pub(crate) fn remove(&self, task: TaskId) {
        let directory = self.layout.task(task);
        drop(self.secrets.take(task));
        let carriers = self.carriers(task);
        carriers.end_groups();
        carriers.remove_groups();
        let spec = read_record::<SpecRecord>(&directory, SPEC).ok().flatten();
        let order = spec.map(|spec| spec.order);
        self.ended.keep(&directory, task, order.as_ref());
        if let Err(error) = fs::remove_dir_all(&directory)
            && error.kind() != std::io::ErrorKind::NotFound
        {
            tracing::warn!(%task, %error, "the directory of a task could not be deleted");
        }
    }
}

/// Where a path leads once the bindings hold.
fn through(bindings: &[Binding], path: &Path) -> PathBuf {
    let mut inside = bindings.iter().filter_map(|binding| {
        let rest = path.strip_prefix(&binding.at).ok()?;
        Some(binding.directory.join(rest))
    });
    inside.next().unwrap_or_else(|| path.to_owned())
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

/// What a task directory says when its shim is gone.
pub(crate) fn ending(directory: &Path) -> Input {
    match read_record::<ExitedRecord>(directory, EXITED) {
        Ok(Some(record)) => Input::Ended(Ending {
            code: record.code,
            signal: record.signal,
            oom: record.oom || (record.code != Some(0) && has_unseen_oom_kill(directory)),
            by_agent: record.by_agent,
            is_fenced: record.is_fenced,
            not_started: record.not_started,
            taken_ports: record.taken_ports,
        }),
        Ok(None) if !directory.join(RUNNING).exists() => not_held(last_words(directory)),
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

/// What is said of a task that was not laid out. What the system refused ends with its number: a
/// disk that takes nothing is the machine's fault.
pub(crate) fn not_laid(reason: String) -> Input {
    let disk = [Errno::NOSPC, Errno::DQUOT, Errno::IO, Errno::ROFS];
    let is_unfit = disk.iter().any(|errno| {
        let number = format!("(os error {})", errno.raw_os_error());
        reason.ends_with(&number)
    });
    Input::PrepareFailed {
        reason,
        cause: is_unfit.then_some(ExitCause::MachineUnfit),
    }
}

/// What is said of a task whose shim has not come to start it: its program had no part in that.
fn not_held(reason: String) -> Input {
    Input::PrepareFailed {
        reason,
        cause: Some(ExitCause::MachineUnfit),
    }
}

/// What a shim wrote before it gave up.
fn last_words(directory: &Path) -> String {
    let log = read_bounded(&directory.join(LOGS).join(SHIM_LOG))
        .ok()
        .flatten()
        .unwrap_or_default();
    let text = String::from_utf8_lossy(&log);
    match text.lines().last() {
        Some(line) => line.chars().take(200).collect(),
        None => "its shim has ended without a word".to_owned(),
    }
}

/// A shim that this agent did not start, pinned.
#[derive(Debug)]
pub(crate) struct AdoptedShim {
    pidfd: AsyncFd<std::os::fd::OwnedFd>,
}

impl AdoptedShim {
    /// Pins a shim; `None` where it is gone, also where it is only waiting to be reaped.
    pub(crate) fn pin(shim: ProcessName) -> Option<Self> {
        let pid = i32::try_from(shim.pid).ok().and_then(Pid::from_raw)?;
        // The pidfd first: it pins the process, so that what is compared next is the same one.
        let pidfd = pidfd_open(pid, PidfdFlags::NONBLOCK).ok()?;
        let now = proc::stat(shim.pid)?;
        if now.start_ticks != shim.start_ticks || now.is_over() {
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

    /// Waits for its end.
    pub(crate) async fn ended(self) {
        let _ = self.pidfd.readable().await;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_disk_that_takes_nothing_is_the_machines_fault_and_a_missing_file_is_not() {
        let unfit = Some(ExitCause::MachineUnfit);
        for (errno, cause) in [
            (Errno::NOSPC, unfit),
            (Errno::IO, unfit),
            (Errno::NOENT, None),
        ] {
            let reason = format!("spec.json: {}", std::io::Error::from(errno));
            let said = Input::PrepareFailed {
                reason: reason.clone(),
                cause,
            };
            assert_eq!(not_laid(reason), said);
        }
    }

    #[test]
    fn the_line_of_a_shim_is_read() {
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
