//! Supervises one restic process.

use std::collections::{BTreeMap, BTreeSet};
use std::ffi::OsString;
use std::path::{Path, PathBuf};
use std::process::Stdio;
use std::time::Duration;

use kelson_model::backup_status::BackupProgress;
use rustix::process::{Pid, Signal, kill_process};
use tokio::io::{AsyncBufReadExt, AsyncRead, AsyncReadExt, BufReader};
use tokio::process::{Child, ChildStdin, ChildStdout, Command};
use tokio::sync::watch;
use tokio::time::{Instant, interval, timeout};

use crate::error::{Error, ErrorKind};
use crate::output::{Complaint, Summary, altered_pack, is_absent, is_failed_deletion};

/// How long one request may fail. restic itself would retry it for 15 minutes.
const RETRY_LIMIT: Duration = Duration::from_secs(30);
/// How long a process may make no progress, as with a frozen server or mount.
pub(crate) const STALL_LIMIT: Duration = Duration::from_secs(300);
/// More than an idle process reads in that time.
const IDLE_BYTES: u64 = 64 << 10;
/// How long an interrupted process may take to remove its lock.
const STOP_GRACE: Duration = Duration::from_secs(3);
/// Bounds the output in memory: a list of about 60,000 snapshots.
const MAX_OUTPUT: u64 = 64 << 20;
const MAX_MESSAGES: usize = 8;

/// How restic is started for the files of a directory.
#[derive(Debug, Clone, Default)]
pub struct Launcher {
    /// Its working directory, as an absolute path without links.
    pub directory: PathBuf,
    /// A program, with arguments, that confines restic and then executes it.
    pub wrapper: Vec<OsString>,
    /// Whether only one user exists there, so that a restore cannot set owners.
    pub is_single_user: bool,
}

impl Launcher {
    pub(crate) fn command(&self, user_wrapper: &[OsString], restic: &Path) -> Command {
        let wrappers = [self.wrapper.as_slice(), user_wrapper].concat();
        let mut command = match wrappers.split_first() {
            Some((program, arguments)) => {
                let mut command = Command::new(program);
                command.args(arguments).arg(restic);
                command
            }
            None => Command::new(restic),
        };
        command.current_dir(&self.directory).env_clear();
        command
    }
}

/// How a process is watched.
#[derive(Default)]
pub(crate) struct Watch<'a> {
    /// Absent: the output is kept.
    pub(crate) progress: Option<&'a watch::Sender<BackupProgress>>,
    /// Whether the bytes that it writes stand in for progress reports.
    pub(crate) counts_writes: bool,
    /// The errors of single files that are harmless. With it, any other ends the process.
    pub(crate) tolerates: Option<fn(&str) -> bool>,
    /// A line of output after which the process is stopped, and counts as successful.
    pub(crate) until: Option<&'static str>,
    /// Absent: [`STALL_LIMIT`].
    pub(crate) stall_limit: Option<Duration>,
}

/// A running restic. Dropping it stops the process.
pub(crate) struct Process {
    child: Option<Child>,
    has_input: bool,
    pub(crate) output: Vec<u8>,
    pub(crate) summary: Summary,
    /// What it wrote to standard error, if it succeeded.
    pub(crate) warnings: Vec<String>,
    /// The packs that it has reported as altered.
    pub(crate) altered_packs: BTreeSet<String>,
    /// Whether it was stopped for the error of one file.
    pub(crate) has_file_error: bool,
}

impl Process {
    pub(crate) fn spawn(
        command: &mut Command,
        input: Stdio,
    ) -> Result<(Self, Option<ChildStdin>), Error> {
        command
            .stdin(input)
            .stdout(Stdio::piped())
            .stderr(Stdio::piped())
            .kill_on_drop(true);
        let mut child = command
            .spawn()
            .map_err(|error| Error::failed(format!("cannot start restic: {error}")))?;
        let input = child.stdin.take();
        let process = Self {
            child: Some(child),
            has_input: input.is_some(),
            output: Vec::new(),
            summary: Summary::default(),
            warnings: Vec::new(),
            altered_packs: BTreeSet::new(),
            has_file_error: false,
        };
        Ok((process, input))
    }

    /// Takes its standard output. The reader then sets the pace, and has to detect a stall.
    pub(crate) fn take_output(&mut self) -> Option<ChildStdout> {
        self.has_input = true;
        self.child.as_mut()?.stdout.take()
    }

    /// Waits for the exit, and stops the process at the first error that it cannot get past.
    pub(crate) async fn finish(&mut self, watch: Watch<'_>) -> Result<(), Error> {
        let ended = || Error::failed("restic has already ended");
        let child = self.child.as_mut().ok_or_else(ended)?;
        let stderr = child.stderr.take().ok_or_else(ended)?;
        let stdout: Box<dyn AsyncRead + Send + Unpin> = match child.stdout.take() {
            Some(stdout) => Box::new(stdout),
            None => Box::new(tokio::io::empty()),
        };
        let limit = watch.progress.map_or(MAX_OUTPUT, |_| u64::MAX);
        let mut stdout = BufReader::new(stdout.take(limit)).split(b'\n');
        let mut stderr = BufReader::new(stderr).split(b'\n');
        let (mut log, mut ticks) = (ErrorLog::default(), interval(Duration::from_secs(1)));
        let (mut has_stdout, mut has_stderr) = (true, true);
        let (mut active, mut read) = (Instant::now(), 0);
        let mut stopped: Option<(Error, Instant)> = None;
        let (stall_limit, mut is_done) = (watch.stall_limit.unwrap_or(STALL_LIMIT), false);
        while has_stdout || has_stderr {
            let mut fatal = None;
            tokio::select! {
                line = stdout.next_segment(), if has_stdout => match (line?, watch.progress) {
                    (None, _) => has_stdout = false,
                    (Some(line), None) if watch.until.is_some_and(|it| it.as_bytes() == line) => {
                        is_done = stopped.is_none();
                        fatal = Some(ended());
                    }
                    (Some(line), None) => self.output.extend(line),
                    (Some(line), Some(progress)) => {
                        let now = self.summary.read(String::from_utf8_lossy(&line).trim());
                        if now.is_some_and(|now| progress.send_replace(now) != now) {
                            active = Instant::now();
                        }
                    }
                },
                line = stderr.next_segment(), if has_stderr => match line? {
                    Some(line) => {
                        let line = String::from_utf8_lossy(&line);
                        self.altered_packs.extend(altered_pack(&line).map(str::to_owned));
                        fatal = log.read(line.trim(), &watch);
                    }
                    None => has_stderr = false,
                },
                _ = ticks.tick() => {
                    if stopped.as_ref().is_some_and(|it| it.1.elapsed() > STOP_GRACE) {
                        break;
                    }
                    if watch.counts_writes && let Some(progress) = watch.progress {
                        progress.send_modify(|it| it.done = io_counter(child, "wchar").unwrap_or(it.done));
                    }
                    let now = io_counter(child, "rchar");
                    if self.has_input || now.is_none_or(|now| now > read + IDLE_BYTES) {
                        (active, read) = (Instant::now(), now.unwrap_or(0));
                    }
                    fatal = (active.elapsed() > stall_limit).then(|| stalled_for(stall_limit));
                }
            }
            // The rest of the output tells whether a snapshot was saved all the same.
            if let Some(error) = fatal.filter(|_| stopped.is_none()) {
                self.has_file_error = log.has_file_error;
                interrupt(child);
                stopped = Some((error, Instant::now()));
            }
        }
        if is_done {
            self.warnings = log.messages;
            return Ok(());
        }
        if let Some((error, _)) = stopped {
            return Err(error);
        }
        let status = child.wait().await?;
        if status.success() || status.code().is_some() && log.has_only_tolerated() {
            self.warnings = log.messages;
            return Ok(());
        }
        log.messages.extend(log.last_retry);
        if status.code().is_none() || log.messages.is_empty() {
            log.messages.push(status.to_string());
        }
        Err(Error::classify(&log.messages))
    }
}

impl Drop for Process {
    fn drop(&mut self) {
        // One with input is killed at once, since it would save a snapshot when that is closed.
        if let Some(mut child) = self
            .child
            .take()
            .filter(|it| it.id().is_some() && !self.has_input)
            && let Ok(runtime) = tokio::runtime::Handle::try_current()
        {
            interrupt(&child);
            runtime.spawn(async move { timeout(STOP_GRACE, child.wait()).await });
        }
    }
}

pub(crate) fn stalled() -> Error {
    stalled_for(STALL_LIMIT)
}

fn stalled_for(limit: Duration) -> Error {
    Error::new(ErrorKind::Unreachable, format!("no progress for {limit:?}"))
}

fn interrupt(child: &Child) {
    if let Some(pid) = child.id().and_then(|it| Pid::from_raw(it.try_into().ok()?)) {
        // It fails only if the process has exited.
        let _ = kill_process(pid, Signal::INT);
    }
}

fn io_counter(child: &Child, name: &str) -> Option<u64> {
    let text = std::fs::read_to_string(format!("/proc/{}/io", child.id()?)).ok()?;
    text.lines()
        .find_map(|it| it.strip_prefix(name)?.strip_prefix(": ")?.parse().ok())
}

/// What a process has written to standard error.
#[derive(Default)]
struct ErrorLog {
    /// The first messages, and the last.
    messages: Vec<String>,
    failing_since: BTreeMap<String, Instant>,
    last_retry: Option<String>,
    has_tolerated: bool,
    has_file_error: bool,
}

impl ErrorLog {
    /// Returns an error if the process should be stopped.
    fn read(&mut self, line: &str, watch: &Watch<'_>) -> Option<Error> {
        match (Complaint::read(line)?, watch.tolerates) {
            (Complaint::File(error), Some(tolerates)) if tolerates(&error) => {
                self.has_tolerated = true
            }
            (Complaint::File(error), Some(_)) => {
                self.has_file_error = true;
                return Some(Error::classify(&[error]));
            }
            (Complaint::File(message) | Complaint::Other(message), _) => {
                // The first failed deletion stays, since the exit status may not tell of it.
                let deletion = self.messages.iter().position(|it| is_failed_deletion(it));
                self.messages
                    .truncate(MAX_MESSAGES.max(deletion.map_or(0, |it| it + 1)));
                self.messages.push(message);
            }
            (Complaint::Retry { request, error }, _) => {
                tracing::debug!(request, error, "restic repeats a request");
                self.failing_since
                    .retain(|_, since| since.elapsed() < STALL_LIMIT);
                let is_pack = request.starts_with("Load(<data/");
                let since = self
                    .failing_since
                    .entry(request)
                    .or_insert_with(Instant::now);
                let found = Error::classify(std::slice::from_ref(self.last_retry.insert(error)));
                let is_permanent = matches!(
                    found.kind,
                    ErrorKind::Full | ErrorKind::Denied | ErrorKind::NoBucket
                ) || is_pack && is_absent(&found.message);
                return (is_permanent || since.elapsed() > RETRY_LIMIT).then_some(found);
            }
        }
        None
    }

    /// Whether the process ended with nothing but its tally of the tolerated errors.
    fn has_only_tolerated(&self) -> bool {
        let is_tally = |it: &String| {
            it.starts_with("Warning: at least one source file")
                || it.starts_with("Fatal: There were ")
        };
        self.has_tolerated && self.messages.last().is_some_and(is_tally)
    }
}
