//! Runs clients in a scratch directory, with a deadline.
//!
//! *Guarantees*: when a call returns, the client's process group has been killed.

use std::fs::{self, File};
use std::io::{Read, Seek, SeekFrom};
use std::os::unix::process::CommandExt;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, ExitStatus, Stdio};
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use rustix::process::{Pid, Signal, WaitId, WaitIdOptions, kill_process_group, waitid};

use crate::Error;
use crate::redaction::{clean, summary};

const POLL: Duration = Duration::from_millis(20);
const REPORT_EVERY: Duration = Duration::from_secs(1);
/// How much is read of a client's result, and of its log.
const MAX_RESULT_BYTES: u64 = 64 << 20;
const MAX_LOG_BYTES: u64 = 16 << 10;

/// How a caller observes and ends an installation.
#[derive(Clone, Copy)]
pub struct Control<'a> {
    /// The limit for all commands together.
    pub timeout: Duration,
    /// Set it to kill the client.
    pub cancelled: &'a AtomicBool,
    /// Receives the client's latest line of output, at most once a second.
    pub progress: &'a dyn Fn(String),
}

impl std::fmt::Debug for Control<'_> {
    fn fmt(&self, out: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        out.debug_struct("Control")
            .field("timeout", &self.timeout)
            .finish_non_exhaustive()
    }
}

/// An empty directory in which clients run.
pub(crate) struct Workspace<'a> {
    directory: PathBuf,
    control: Control<'a>,
    started: Instant,
    /// The lock of a cache entry. Clients get it as their empty input, so one that outlives a
    /// crashed agent keeps others out of the entry. Absent for an interactive command.
    lock: Option<&'a File>,
    has_own_home: bool,
}

/// Kills a client, with its children if it leads a process group.
/// It must not have been reaped, or its number could be another's.
fn end(mut child: Child) -> std::io::Result<ExitStatus> {
    let _ = kill_process_group(Pid::from_child(&child), Signal::KILL);
    let _ = child.kill();
    child.wait()
}

impl<'a> Workspace<'a> {
    pub(crate) fn new(directory: PathBuf, control: Control<'a>, lock: Option<&'a File>) -> Self {
        Self {
            directory,
            control,
            started: Instant::now(),
            lock,
            has_own_home: false,
        }
    }

    /// Makes it the home directory of clients, which cannot use this process's.
    pub(crate) fn with_own_home(self) -> Self {
        Self {
            has_own_home: true,
            ..self
        }
    }

    pub(crate) fn has_own_home(&self) -> bool {
        self.has_own_home
    }

    pub(crate) fn path(&self, name: &str) -> PathBuf {
        self.directory.join(name)
    }

    /// Reports a step whose client prints nothing.
    pub(crate) fn announce(&self, step: String) {
        (self.control.progress)(step);
    }

    /// Runs a client to its end, and returns its standard output.
    pub(crate) fn run(&self, command: &mut Command) -> Result<String, Error> {
        let (stdout, stderr) = (self.path("stdout"), self.path("stderr"));
        let program = name_of(command);
        fs::create_dir_all(self.path("tmp"))?;
        command
            .current_dir(&self.directory)
            .env("TMPDIR", self.path("tmp"));
        command
            .stdout(File::create(&stdout)?)
            .stderr(File::create(&stderr)?);
        if self.has_own_home {
            command.env("HOME", &self.directory);
        }
        match self.lock {
            Some(lock) => command.stdin(lock.try_clone()?).process_group(0),
            // It stays in the terminal's process group, so that Ctrl-C reaches it.
            None => command.stdin(Stdio::null()),
        };
        let failed = |output| Error::Client {
            program: program.clone(),
            output,
        };
        let child = command.spawn().map_err(|it| failed(it.to_string()))?;
        let exited = self.await_exit(Pid::from_child(&child), &stdout);
        let status = end(child)?;
        exited?;
        if status.success() {
            return Ok(tail(&stdout, MAX_RESULT_BYTES)?);
        }
        let mut logs = [tail(&stderr, MAX_LOG_BYTES)?, tail(&stdout, MAX_LOG_BYTES)?];
        // Maven reports errors on its standard output, and the JVM its notices on the other.
        if program == "mvn" {
            logs.reverse();
        }
        let explained = logs.iter().map(|it| summary(it)).find(|it| !it.is_empty());
        Err(failed(explained.unwrap_or_else(|| status.to_string())))
    }

    /// Waits for a client to exit, without reaping it.
    fn await_exit(&self, pid: Pid, log: &Path) -> Result<(), Error> {
        let options = WaitIdOptions::EXITED | WaitIdOptions::NOHANG | WaitIdOptions::NOWAIT;
        let mut reported = Instant::now();
        while waitid(WaitId::Pid(pid), options)
            .map_err(std::io::Error::from)?
            .is_none()
        {
            self.pause()?;
            if reported.elapsed() >= REPORT_EVERY {
                reported = Instant::now();
                self.report(log);
            }
        }
        Ok(())
    }

    /// Waits briefly, unless the work must end.
    pub(crate) fn pause(&self) -> Result<(), Error> {
        self.check().map(|()| std::thread::sleep(POLL))
    }

    /// Fails if the work must end.
    pub(crate) fn check(&self) -> Result<(), Error> {
        if self.control.cancelled.load(Ordering::Relaxed) {
            return Err(Error::Cancelled);
        }
        if self.started.elapsed() > self.control.timeout {
            return Err(Error::Timeout(self.control.timeout));
        }
        Ok(())
    }

    fn report(&self, log: &Path) {
        let log = tail(log, MAX_LOG_BYTES).unwrap_or_default();
        // An unfinished line may end in the middle of a secret.
        let finished = log.rsplit_once('\n').unwrap_or_default().0;
        let is_prose = |line: &String| line.len() <= 200 && line.contains(char::is_alphabetic);
        if let Some(line) = finished.lines().next_back().map(clean).filter(is_prose) {
            (self.control.progress)(line);
        }
    }
}

fn name_of(command: &Command) -> String {
    let program = Path::new(command.get_program())
        .file_name()
        .unwrap_or_default();
    match command.get_args().any(|it| it == "pip") && program == "python3" {
        true => "pip".to_owned(),
        false => program.to_string_lossy().into_owned(),
    }
}

/// The last whole lines of a file.
fn tail(path: &Path, bytes: u64) -> std::io::Result<String> {
    let mut file = File::open(path)?;
    let start = file.metadata()?.len().saturating_sub(bytes);
    file.seek(SeekFrom::Start(start))?;
    let mut content = Vec::new();
    file.take(bytes).read_to_end(&mut content)?;
    let text = String::from_utf8_lossy(&content);
    Ok(match start {
        0 => text.into_owned(),
        _ => text.split_once('\n').unwrap_or_default().1.to_owned(),
    })
}
