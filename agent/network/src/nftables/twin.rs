//! A second copy of a table, which survives a reload of the host's firewall.
//!
//! No single table survives both a reload and the death of its process. `flush ruleset` skips only
//! a table with `flags owner`, and Linux deletes such a table with the socket that created it. With
//! `persist`, which needs Linux 6.9, the table stays but loses its owner and so that protection.
//! The ordinary table therefore covers the death of its program, and the twin covers a reload. An
//! interactive `nft` holds the socket, and exits when its input closes.
//!
//! A persistent twin covers both at once: a shell keeps that input open after the program has
//! exited. Its holder is killed when the table is replaced or deleted.

use std::fs::{self, File};
use std::io::{self, BufRead as _, BufReader, Seek as _, Write as _};
use std::os::fd::OwnedFd;
use std::os::unix::fs::FileExt as _;
use std::os::unix::net::UnixStream;
use std::os::unix::process::CommandExt as _;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::time::Duration;

use rustix::fs::{MemfdFlags, memfd_create};
use rustix::io::Errno;
use rustix::process::{Pid, PidfdFlags, Signal, kill_process_group, pidfd_open};

use super::id::TableId;
use super::nft::{await_exit, find_nft};
use crate::error::{NetworkError, during};

/// What the definition of a twin adds to that of its original.
pub(super) const FLAGS: &str = "flags owner;";
const TIMEOUT: Duration = Duration::from_secs(60);
/// An included file is one transaction. The second command prints a line once that is over.
const COMMANDS: &[u8] = b"include \"/proc/self/fd/2\"\ndescribe meta mark\n";
const DONE: &str = "datatype mark";
/// Names the original in the environment of a persistent twin's holder.
const VARIABLE: &str = "KELSON_TABLE";
/// Waits for this program to exit, and then for as long as a successor can start.
const WATCHDOG: &str = r#"read -r line
while kill -0 "$HOLDER" && [ -d "$DATA" ] && [ -e "$PROGRAM" ] && sleep 1; do :; done"#;

/// Returns whether the output of `nft list ruleset` has a twin, which keeps it from being loaded.
#[must_use]
pub fn lists_twin(ruleset: &str) -> bool {
    let mut pairs = ruleset.lines().zip(ruleset.lines().skip(1));
    let is_own = |head: &str| {
        ["table ip kelson_", "table inet kelson_"]
            .iter()
            .any(|it| head.starts_with(it))
    };
    pairs.any(|(head, next)| is_own(head) && next.contains("flags owner"))
}

/// Deletes the persistent twins of a table, whichever process created them.
pub(super) fn delete_persistent(original: TableId, except: Option<&Twin>) -> io::Result<()> {
    let (prefix, marker) = (format!("{original}_"), format!("{VARIABLE}={original}"));
    let mut tables = original.kind.names()?;
    tables.retain(|name| except.is_none_or(|it| it.name != *name));
    let holders = tables
        .iter()
        .filter_map(|it| it.strip_prefix(&prefix)?.parse().ok());
    for pid in holders.filter(|it| *it > 1).filter_map(Pid::from_raw) {
        // Anyone can name a table, so the number alone does not identify a holder.
        let environment =
            fs::read(format!("/proc/{}/environ", pid.as_raw_nonzero())).unwrap_or_default();
        if environment
            .split(|it| *it == 0)
            .any(|it| it == marker.as_bytes())
        {
            let killed = pidfd_open(pid, PidfdFlags::empty()).and_then(|holder| {
                kill_process_group(pid, Signal::KILL)?;
                await_exit(&holder)
            });
            if killed != Err(Errno::SRCH) {
                killed?;
            }
        }
    }
    Ok(())
}

/// The path of this program, even after an upgrade has replaced the file.
fn installed_program() -> io::Result<PathBuf> {
    let path = std::env::current_exe()?;
    let replaced = path.to_str().and_then(|it| it.strip_suffix(" (deleted)"));
    Ok(replaced.map(PathBuf::from).unwrap_or(path))
}

#[derive(Debug)]
pub(super) struct Twin {
    original: TableId,
    name: String,
    /// The holder, and the watchdog of a persistent twin.
    processes: Vec<Child>,
    is_persistent: bool,
    channel: BufReader<UnixStream>,
    /// The holder's stderr. It reads a script from there, and appends its errors.
    file: File,
}

impl Twin {
    /// Creates an empty twin. Its name is unique, since a predecessor may still hold its own.
    /// With a data directory, it is persistent.
    pub(super) fn create(original: TableId, data_dir: Option<&Path>) -> Result<Self, NetworkError> {
        let program = find_nft()?;
        let spawn = || {
            let mut nft = Command::new(&program);
            let file = File::from(memfd_create("nft", MemfdFlags::CLOEXEC)?);
            let (channel, theirs) = UnixStream::pair()?;
            channel.set_read_timeout(Some(TIMEOUT))?;
            // Without a home directory, it writes no history file.
            nft.arg("-i").env("HOME", "/dev/null").process_group(0);
            nft.stdin(OwnedFd::from(theirs.try_clone()?));
            nft.stdout(OwnedFd::from(theirs)).stderr(file.try_clone()?);
            nft.envs(data_dir.map(|_| (VARIABLE, original.to_string())));
            let holder = nft.spawn()?;
            let pid = holder.id();
            let mut twin = Self {
                original,
                name: format!("{original}_{pid}"),
                processes: vec![holder],
                is_persistent: false,
                channel: BufReader::new(channel),
                file,
            };
            if let Some(Err(error)) = data_dir.map(|it| twin.spawn_watchdog(pid, it)) {
                tracing::warn!(%error, table = twin.name, "cannot run /bin/sh; this table will not outlive the proxy");
            }
            io::Result::Ok(twin)
        };
        let mut twin = spawn().map_err(during("run nft"))?;
        // Its line editor warns about an unknown terminal at startup, which would spoil a script.
        twin.exchange("").map_err(during("run nft"))?;
        twin.run(&format!("table {} {{ {FLAGS} }}\n", twin.qualified()))?;
        twin.is_persistent = data_dir.is_some();
        Ok(twin)
    }

    fn spawn_watchdog(&mut self, holder: u32, data_dir: &Path) -> io::Result<()> {
        let mut shell = Command::new("/bin/sh");
        shell
            .args(["-c", WATCHDOG, &self.name])
            .process_group(holder.cast_signed());
        shell
            .env("HOLDER", holder.to_string())
            .env("DATA", data_dir);
        shell.env("PROGRAM", installed_program()?);
        shell.stdin(Stdio::piped()).stderr(Stdio::null());
        shell.stdout(OwnedFd::from(self.channel.get_ref().try_clone()?));
        self.processes.push(shell.spawn()?);
        Ok(())
    }

    pub(super) fn is_alive(&mut self) -> bool {
        self.processes
            .iter_mut()
            .all(|it| matches!(it.try_wait(), Ok(None)))
    }

    /// The family and the name, as a command of `nft` has them.
    pub(super) fn qualified(&self) -> String {
        format!("{} {}", self.original.kind.family(), self.name)
    }

    /// Runs a script as one transaction, on the only socket that may change the twin.
    pub(super) fn run(&mut self, script: &str) -> Result<(), NetworkError> {
        let errors = self.exchange(script).map_err(|error| {
            // Its next reply could be the one for this script.
            self.stop();
            during("run nft")(error)
        })?;
        let lines = errors.lines().skip_while(|it| !it.contains("Error"));
        match Vec::from_iter(lines.take(2).map(str::trim)).as_slice() {
            [] => Ok(()),
            lines => Err(NetworkError::Rejected(lines.join(": "))),
        }
    }

    fn exchange(&mut self, script: &str) -> io::Result<String> {
        self.file.rewind()?;
        writeln!(self.file, "{script}")?;
        let end = self.file.stream_position()?;
        self.channel.get_mut().write_all(COMMANDS)?;
        let mut line = String::new();
        while !line.contains(DONE) {
            line.clear();
            if self.channel.read_line(&mut line)? == 0 {
                return Err(io::ErrorKind::UnexpectedEof.into());
            }
        }
        let mut errors = vec![0; 500];
        let length = self.file.read_at(&mut errors, end)?;
        errors.truncate(length);
        self.file.set_len(0)?;
        Ok(String::from_utf8_lossy(&errors).into_owned())
    }

    fn stop(&mut self) {
        for process in &mut self.processes {
            if let Err(error) = process.kill().and_then(|()| process.wait()) {
                tracing::warn!(%error, table = self.name, "cannot stop the nft that holds a table");
            }
        }
    }
}

impl Drop for Twin {
    fn drop(&mut self) {
        if !self.is_persistent || !self.is_alive() {
            return self.stop();
        }
        for mut process in self.processes.drain(..) {
            // `wait` closes the watchdog's input.
            if let Err(error) = std::thread::Builder::new().spawn(move || process.wait()) {
                tracing::warn!(%error, table = self.name, "cannot reap the holder of a table");
            }
        }
    }
}
