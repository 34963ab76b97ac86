//! Runs a subprocess with time, memory and output limits. It cannot outlive its caller.

use std::ffi::OsStr;
use std::path::Path;
use std::process::Stdio;
use std::time::Duration;

use kelson_model::quantity::{Bytes, Millis};
use rustix::process::{Pid, Signal, kill_process_group};
use tokio::io::{AsyncRead, AsyncReadExt as _, AsyncWriteExt as _};
use tokio::process::{Child, Command};

use super::error::RemoteError;

const MAX_OUTPUT: Bytes = Bytes(16 << 20);
const MAX_STDERR_BYTES: u64 = 64 << 10;
const MAX_MESSAGE_CHARS: usize = 300;
/// Limits a subprocess to 2 GiB of memory, because a small pack can expand to any size.
const MEMORY_LIMIT_SCRIPT: &str = r#"ulimit -d 2097152 2>/dev/null; exec "$0" "$@""#;
/// The exit code of `sh` for a command that is not found.
const NOT_FOUND: i32 = 127;

/// A command that is ready to run.
pub(super) struct Subprocess {
    name: &'static str,
    command: Command,
    input: Vec<u8>,
}

/// The result of a finished subprocess.
pub(super) struct ProcessOutput {
    pub(super) is_ok: bool,
    pub(super) output: Vec<u8>,
    pub(super) error_output: String,
}

impl Subprocess {
    /// A command that runs in a directory with the C locale.
    pub(super) fn new(name: &'static str, folder: &Path) -> Self {
        let mut command = Command::new("/bin/sh");
        command.args(["-c", MEMORY_LIMIT_SCRIPT, name]);
        command.current_dir(folder).env("LC_ALL", "C");
        let input = Vec::new();
        Self {
            name,
            command,
            input,
        }
    }

    pub(super) fn args(mut self, args: impl IntoIterator<Item = impl AsRef<OsStr>>) -> Self {
        self.command.args(args);
        self
    }

    pub(super) fn env(mut self, name: &str, value: impl AsRef<OsStr>) -> Self {
        self.command.env(name, value);
        self
    }

    /// Removes the inherited environment variables whose names match.
    pub(super) fn without_env(mut self, matches: impl Fn(&str) -> bool) -> Self {
        for (name, _) in std::env::vars_os().filter(|(name, _)| matches(&name.to_string_lossy())) {
            self.command.env_remove(name);
        }
        self
    }

    pub(super) fn input(mut self, input: impl Into<Vec<u8>>) -> Self {
        self.input = input.into();
        self
    }

    /// Runs it to completion. `operation` names it in a timeout error.
    pub(super) async fn run(
        self,
        operation: &'static str,
        limit: Millis,
    ) -> Result<ProcessOutput, RemoteError> {
        let result =
            tokio::time::timeout(Duration::from_millis(limit.0), self.run_unbounded()).await;
        result.map_err(|_| RemoteError::TimedOut { operation, limit })?
    }

    async fn run_unbounded(mut self) -> Result<ProcessOutput, RemoteError> {
        let name = self.name;
        let failed = |error| RemoteError::Local(format!("{name} cannot be run: {error}"));
        let group = ProcessGroup::new().map_err(failed)?;
        let command = self.command.process_group(group.id.as_raw_nonzero().get());
        let command = command.stdin(Stdio::piped()).stdout(Stdio::piped());
        let mut child = command.stderr(Stdio::piped()).spawn().map_err(failed)?;
        let (stdin, stdout) = (child.stdin.take(), child.stdout.take());
        let stderr = child.stderr.take();
        let feed = async {
            if let Some(mut stdin) = stdin {
                // If it stops reading, its exit status reports the reason.
                let _ = stdin.write_all(&self.input).await;
            }
        };
        let end = async {
            let status = child.wait().await;
            // Leftover children would keep the pipes open.
            group.kill();
            status
        };
        let output = async {
            let output = read_up_to(stdout, MAX_OUTPUT.0 + 1).await;
            if output.len() as u64 > MAX_OUTPUT.0 {
                group.kill();
            }
            output
        };
        let error_output = async {
            let mut stderr = stderr?;
            let kept = read_up_to(Some(&mut stderr), MAX_STDERR_BYTES).await;
            let _ = tokio::io::copy(&mut stderr, &mut tokio::io::sink()).await;
            Some(String::from_utf8_lossy(&kept).into_owned())
        };
        let ((), status, output, error_output) = tokio::join!(feed, end, output, error_output);
        let status = status.map_err(failed)?;
        if output.len() as u64 > MAX_OUTPUT.0 {
            let (what, limit) = ("the repository's response", MAX_OUTPUT);
            return Err(RemoteError::TooLarge { what, limit });
        }
        if status.code() == Some(NOT_FOUND) {
            return Err(RemoteError::NoProgram(name));
        }
        Ok(ProcessOutput {
            is_ok: status.success(),
            output,
            error_output: error_output.unwrap_or_default(),
        })
    }
}

async fn read_up_to(pipe: Option<impl AsyncRead + Unpin>, limit: u64) -> Vec<u8> {
    let mut read = Vec::new();
    if let Some(pipe) = pipe {
        let _ = pipe.take(limit).read_to_end(&mut read).await;
    }
    read
}

/// A process group that is killed on drop and when the member dies. Its leader waits for EOF on a
/// pipe that only the member holds.
struct ProcessGroup {
    id: Pid,
    /// Not reaped before the drop, so that the group ID cannot be reused.
    _leader: Child,
}

impl ProcessGroup {
    fn new() -> std::io::Result<Self> {
        let mut command = Command::new("/bin/sh");
        command.args(["-c", "read _; kill -9 0"]).process_group(0);
        command.stdin(Stdio::piped()).stdout(Stdio::null());
        let leader = command.stderr(Stdio::null()).spawn()?;
        let id = leader
            .id()
            .and_then(|id| Pid::from_raw(id.try_into().ok()?));
        Ok(Self {
            id: id.ok_or(std::io::ErrorKind::NotFound)?,
            _leader: leader,
        })
    }

    fn kill(&self) {
        let _ = kill_process_group(self.id, Signal::KILL);
    }
}

impl Drop for ProcessGroup {
    fn drop(&mut self) {
        self.kill();
    }
}

impl ProcessOutput {
    pub(super) fn text(&self) -> String {
        String::from_utf8_lossy(&self.output).trim().to_owned()
    }

    /// The most useful line of stderr, stable across attempts.
    ///
    /// git ends with `fatal:`, and any cause from ssh or a check is on the line before. Server
    /// messages are omitted, because they may count requests or echo a password.
    pub(super) fn error_message(&self) -> String {
        let is_noise = |line: &str| {
            let mut prefixes = ["remote:", "warning:", "hint:"].iter();
            line.is_empty() || prefixes.any(|prefix| line.starts_with(prefix))
        };
        let lines = self.error_output.lines().map(str::trim);
        let lines: Vec<&str> = lines.filter(|line| !is_noise(line)).collect();
        let fatal = lines.iter().position(|line| line.starts_with("fatal:"));
        let cause = lines.get(fatal.unwrap_or(lines.len()).saturating_sub(1));
        let line = cause
            .copied()
            .unwrap_or("it exited without an error message");
        let line = line.trim_start_matches("fatal: ");
        let line = line.trim_start_matches("error: ").trim_end_matches('.');
        let words: Vec<String> = line.split(' ').map(without_user).collect();
        let line = without_duration(&words.join(" "));
        let shown = line.chars().filter(|c| !c.is_control());
        shown.take(MAX_MESSAGE_CHARS).collect()
    }
}

/// The member's own configuration may have put a token into a URL.
fn without_user(word: &str) -> String {
    let parts = word.split_once("://").zip(word.rsplit_once('@'));
    parts.map_or_else(
        || word.to_owned(),
        |((scheme, _), (_, rest))| format!("{scheme}://{rest}"),
    )
}

/// Removes curl's `after 3 ms`, which would make every attempt a different error.
fn without_duration(line: &str) -> String {
    let cut = line.split_once(" after ").and_then(|(before, rest)| {
        let rest = rest.trim_start_matches(|c: char| c.is_ascii_digit());
        let rest = rest
            .strip_prefix(" ms")
            .or(rest.strip_prefix(" milliseconds"));
        Some(format!("{before}{}", rest?))
    });
    cut.unwrap_or_else(|| line.to_owned())
}
