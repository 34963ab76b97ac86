//! A child process that `dev` restarts when it dies.

use std::ffi::OsString;
use std::fs::File;
use std::os::unix::process::ExitStatusExt as _;
use std::path::{Path, PathBuf};
use std::process::{ExitStatus, Stdio};
use std::time::Duration;

use anyhow::{Context as _, Result};
use kelson_backoff::Backoff;
use rustix::process::{Pid, Signal, kill_process};
use tokio::io::{AsyncBufReadExt as _, BufReader};
use tokio::process::{Child, ChildStdin, Command};
use tokio::sync::{mpsc, watch};
use tokio::time::{Instant, sleep_until};

/// The initial and maximum restart delays.
const RESTART_BACKOFF: (Duration, Duration) = (Duration::from_millis(100), Duration::from_secs(10));
/// A process that ran this long resets the backoff.
const STABLE_UPTIME: Duration = Duration::from_secs(30);
/// A larger log is rotated at the next start.
const MAX_LOG_BYTES: u64 = 16 << 20;

/// A supervised child process.
///
/// *Flow*: [`start`](Self::start), then [`next`](Self::next) in a loop, with [`start`](Self::start)
/// when a restart is due. *Guarantees*: however `dev` dies, the child reads EOF on stdin. It has
/// its own process group, so only `dev` receives an interrupt from the terminal.
pub(crate) struct SupervisedProcess {
    name: &'static str,
    binary: PathBuf,
    arguments: Vec<OsString>,
    log: PathBuf,
    running: Option<Running>,
    started: Instant,
    backoff: Backoff,
    due: Option<Instant>,
    first_line: watch::Sender<Option<String>>,
    /// Receives its lines after the first.
    more_lines: Option<mpsc::Sender<String>>,
}

struct Running {
    child: Child,
    /// Closing this tells the child that its supervisor is gone.
    stdin: Option<ChildStdin>,
}

/// An event of a supervised process.
#[derive(Debug)]
pub(crate) enum ProcessEvent {
    /// It has exited, and a restart is due after this delay.
    Died(ExitStatus, Duration),
    /// It is time to start it again.
    RestartDue,
}

impl SupervisedProcess {
    /// Describes a process; nothing is started yet.
    pub(crate) fn new(name: &'static str, binary: &Path, log: PathBuf) -> Self {
        Self {
            name,
            binary: binary.to_owned(),
            arguments: Vec::new(),
            log,
            running: None,
            started: Instant::now(),
            backoff: Backoff::new(RESTART_BACKOFF.0, RESTART_BACKOFF.1),
            due: None,
            first_line: watch::Sender::new(None),
            more_lines: None,
        }
    }

    /// Its name.
    pub(crate) fn name(&self) -> &'static str {
        self.name
    }

    /// Sets the arguments of the next start.
    pub(crate) fn set_arguments(&mut self, arguments: Vec<OsString>) {
        self.arguments = arguments;
    }

    /// Watches the first line of output since the latest start.
    pub(crate) fn first_line(&self) -> watch::Receiver<Option<String>> {
        self.first_line.subscribe()
    }

    /// Subscribes to the lines after the first, for every later start.
    pub(crate) fn more_lines(&mut self) -> mpsc::Receiver<String> {
        let (sender, receiver) = mpsc::channel(64);
        self.more_lines = Some(sender);
        receiver
    }

    /// Spawns the process.
    ///
    /// # Errors
    /// Its log cannot be opened, or the spawn fails.
    pub(crate) fn start(&mut self) -> Result<()> {
        let mut child = Command::new(&self.binary)
            .args(&self.arguments)
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .stderr(self.open_log()?)
            .process_group(0)
            .spawn()
            .with_context(|| format!("cannot start the {}", self.name))?;
        self.first_line.send_replace(None);
        if let Some(stdout) = child.stdout.take() {
            let first = self.first_line.clone();
            let more = self.more_lines.clone();
            // This task ends when the process exits and closes the pipe.
            tokio::spawn(async move {
                let mut lines = BufReader::new(stdout).lines();
                if let Ok(Some(line)) = lines.next_line().await {
                    first.send_replace(Some(line));
                }
                while let Ok(Some(line)) = lines.next_line().await {
                    if let Some(more) = &more {
                        // The receiver is gone during shutdown.
                        drop(more.send(line).await);
                    }
                }
            });
        }
        let stdin = child.stdin.take();
        self.running = Some(Running { child, stdin });
        self.started = Instant::now();
        self.due = None;
        Ok(())
    }

    /// Waits until it exits or, if it has, until its restart is due. Cancel-safe.
    pub(crate) async fn next(&mut self) -> ProcessEvent {
        if let Some(running) = &mut self.running {
            let status = match running.child.wait().await {
                Ok(status) => status,
                // The wait failed, so the exit status is unknown.
                Err(error) => {
                    tracing::warn!(%error, part = self.name, "cannot wait for it");
                    ExitStatus::from_raw(0)
                }
            };
            self.running = None;
            if self.started.elapsed() > STABLE_UPTIME {
                self.backoff.reset();
            }
            let wait = self.backoff.next_delay();
            self.due = Some(Instant::now() + wait);
            return ProcessEvent::Died(status, wait);
        }
        match self.due {
            Some(due) => sleep_until(due).await,
            None => std::future::pending().await,
        }
        ProcessEvent::RestartDue
    }

    /// Sends a signal, and returns whether a process received it.
    pub(crate) fn signal(&self, signal: Signal) -> bool {
        self.running
            .as_ref()
            .and_then(|running| running.child.id())
            .and_then(|pid| Pid::from_raw(i32::try_from(pid).ok()?))
            .is_some_and(|pid| kill_process(pid, signal).is_ok())
    }

    /// Closes its stdin, which tells it to exit.
    pub(crate) fn close_stdin(&mut self) {
        if let Some(running) = &mut self.running {
            running.stdin = None;
        }
    }

    /// Waits for it to exit, without scheduling a restart.
    pub(crate) async fn wait_for_exit(&mut self) {
        if let Some(running) = &mut self.running
            && let Err(error) = running.child.wait().await
        {
            tracing::warn!(%error, part = self.name, "cannot wait for it");
        }
        self.running = None;
        self.due = None;
    }

    /// Waits for it to exit, and kills it after `limit`.
    pub(crate) async fn wait_or_kill(&mut self, limit: Duration) {
        if tokio::time::timeout(limit, self.wait_for_exit())
            .await
            .is_err()
        {
            self.signal(Signal::KILL);
            self.wait_for_exit().await;
        }
    }

    /// The last lines of its log.
    pub(crate) fn log_tail(&self, lines: usize) -> String {
        const TAIL: u64 = 8 << 10;
        let read = || -> std::io::Result<Vec<u8>> {
            use std::io::{Read as _, Seek as _, SeekFrom};
            let mut file = File::open(&self.log)?;
            let length = file.metadata()?.len();
            file.seek(SeekFrom::Start(length.saturating_sub(TAIL)))?;
            let mut bytes = Vec::new();
            file.take(TAIL).read_to_end(&mut bytes)?;
            Ok(bytes)
        };
        let bytes = read().unwrap_or_default();
        let text = String::from_utf8_lossy(&bytes);
        let all: Vec<&str> = text.lines().collect();
        let from = all.len().saturating_sub(lines);
        all.get(from..).unwrap_or_default().join("\n")
    }

    fn open_log(&self) -> Result<File> {
        let is_long = std::fs::metadata(&self.log).is_ok_and(|known| known.len() > MAX_LOG_BYTES);
        if is_long {
            std::fs::rename(&self.log, self.log.with_extension("log.1"))?;
        }
        File::options()
            .create(true)
            .append(true)
            .open(&self.log)
            .with_context(|| format!("cannot write {}", self.log.display()))
    }
}

/// Describes an exit status.
pub(crate) fn describe_exit(status: ExitStatus) -> String {
    match (status.code(), status.signal()) {
        (Some(code), _) => format!("exited with status {code}"),
        (None, Some(signal)) => format!("was killed by signal {signal}"),
        (None, None) => "ended".to_owned(),
    }
}

#[cfg(test)]
mod tests {
    #![expect(clippy::unwrap_used, clippy::panic, reason = "tests")]
    use super::*;

    fn part(directory: &Path, script: &str) -> SupervisedProcess {
        let mut part =
            SupervisedProcess::new("test", Path::new("/bin/sh"), directory.join("test.log"));
        part.set_arguments(vec!["-c".into(), script.into()]);
        part
    }

    #[tokio::test]
    async fn restart_delays_grow() {
        let directory = tempfile::tempdir().unwrap();
        let mut part = part(directory.path(), "echo last words >&2; exit 7");
        let mut waits = Vec::new();
        for _ in 0..3 {
            part.start().unwrap();
            match part.next().await {
                ProcessEvent::Died(status, wait) => {
                    assert_eq!(describe_exit(status), "exited with status 7");
                    waits.push(wait);
                }
                ProcessEvent::RestartDue => panic!("it was running"),
            }
        }
        assert!(matches!(part.next().await, ProcessEvent::RestartDue));
        assert!(waits.is_sorted_by(|a, b| a < b), "{waits:?}");
        assert_eq!(part.log_tail(1), "last words");
    }

    #[tokio::test]
    async fn closing_stdin_gives_the_child_eof() {
        let directory = tempfile::tempdir().unwrap();
        let mut part = part(directory.path(), "echo hello; echo more; cat; exit 3");
        let (mut line, mut more) = (part.first_line(), part.more_lines());
        part.start().unwrap();
        let line = line.wait_for(Option::is_some).await.unwrap().clone();
        assert_eq!(line.as_deref(), Some("hello"));
        assert_eq!(more.recv().await.as_deref(), Some("more"));
        part.close_stdin();
        assert!(
            matches!(part.next().await, ProcessEvent::Died(status, _) if status.code() == Some(3))
        );
    }
}
