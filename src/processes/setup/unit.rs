//! Controls the packaged systemd units.

use std::fs;
use std::path::PathBuf;
use std::process::{Command, Stdio};
use std::time::{Duration, Instant};

use anyhow::{Context as _, Result, ensure};
use kelson_atomic_file::Mode;
use kelson_trust::TrustDirectory;

use super::retry::{Deadline, pending};
use crate::exit::{Exit, Failure, exit_for_error};
use crate::installation;

/// The drop-in that marks a unit as set up.
const MARKER: &str = "10-setup.conf";
/// The number of restarts after which a unit counts as failed.
const MAX_RESTARTS: u64 = 3;
/// For this long, a unit that refuses connections is reported as starting.
const STARTUP: Duration = Duration::from_secs(20);

/// A service with a data directory.
#[derive(Debug, Clone, Copy)]
pub(super) enum Unit {
    Kernel,
    Agent,
}

impl Unit {
    pub(super) fn name(self) -> &'static str {
        match self {
            Self::Kernel => "kelson-kernel",
            Self::Agent => "kelson-agent",
        }
    }

    pub(super) fn data_dir(self) -> PathBuf {
        match self {
            Self::Kernel => installation::member_directory(),
            Self::Agent => installation::path("var/lib/kelson/agent"),
        }
    }

    pub(super) fn trust(self) -> TrustDirectory {
        TrustDirectory::new(&self.data_dir())
    }

    pub(super) fn has_identity(self) -> bool {
        self.trust().identity_file().exists()
    }

    pub(super) fn systemctl(self, arguments: &[&str]) -> Result<String> {
        run("systemctl", &[arguments, &[self.name()]].concat())
    }

    pub(super) fn is_active(self) -> Result<bool> {
        let shown = self.systemctl(&["show", "--property=ActiveState"])?;
        Ok(shown.lines().any(|it| it == "ActiveState=active"))
    }

    /// Keeps a repeated command from creating a second cluster or node beneath an unmounted disk.
    pub(super) fn ensure_data_is_present(self) -> Result<(), Failure> {
        let marker = drop_in(self.name(), MARKER);
        if self.has_identity() || !marker.exists() {
            return Ok(());
        }
        let message = format!(
            "{} was set up, but its identity is missing from {}",
            self.name(),
            self.data_dir().display()
        );
        let hint = format!(
            "mount its disk; or, to start over as a new node, remove {}",
            marker.display()
        );
        Err(Failure::new(Exit::Refused, message).with_hint(hint))
    }

    /// Enables and starts it. From now on, a missing data directory fails its start.
    pub(super) fn enable(self) -> Result<()> {
        let mount = format!("[Unit]\nRequiresMountsFor={}\n", self.data_dir().display());
        if matches!(self, Self::Agent) {
            // The boot does not wait for a `nofail` mount, and would skip the task unit.
            write_drop_in("kelson-agent-tasks", MARKER, &mount)?;
        }
        let settings = format!(
            "{mount}ConditionPathExists=\nAssertPathExists={}\n",
            self.trust().identity_file().display()
        );
        write_drop_in(self.name(), MARKER, &settings)?;
        run("systemctl", &["daemon-reload"])?;
        self.systemctl(&["enable", "--now"]).map(drop)
    }

    /// Retries `check` for as long as the unit stays up.
    pub(super) fn wait_until<T>(
        self,
        deadline: Deadline,
        mut check: impl FnMut() -> Result<T>,
    ) -> Result<T> {
        let (mut first_count, started) = (None, Instant::now());
        deadline.retry(|| {
            let shown = self.systemctl(&["show", "--property=ActiveState,NRestarts"])?;
            let property = |name: &str| {
                shown
                    .lines()
                    .find_map(|it| it.strip_prefix(name))
                    .unwrap_or_default()
            };
            let restarts: u64 = property("NRestarts=").parse().unwrap_or_default();
            let is_down = matches!(property("ActiveState="), "failed" | "inactive");
            if is_down || restarts >= *first_count.get_or_insert(restarts) + MAX_RESTARTS {
                let log = run(
                    "journalctl",
                    &["--lines=12", "--output=cat", "--unit", self.name()],
                );
                log.unwrap_or_default()
                    .lines()
                    .for_each(crate::output::eprint_line);
                let failure = Failure::new(
                    Exit::CheckFailed,
                    format!("{} does not stay up", self.name()),
                );
                return Err(failure
                    .with_hint(format!(
                        "fix the error in `journalctl -u {}`, and repeat this command",
                        self.name()
                    ))
                    .into());
            }
            check().map_err(|error| match exit_for_error(&error) {
                Exit::CannotConnect if started.elapsed() < STARTUP => {
                    pending(format!("{} is starting", self.name()))
                }
                _ => error,
            })
        })
    }
}

pub(super) fn drop_in(unit: &str, name: &str) -> PathBuf {
    installation::path(&format!("etc/systemd/system/{unit}.service.d/{name}"))
}

pub(super) fn write_drop_in(unit: &str, name: &str, settings: &str) -> Result<()> {
    let (path, content) = (
        drop_in(unit, name),
        format!("# Written by `kelson setup`.\n{settings}"),
    );
    path.parent()
        .map_or(Ok(()), fs::create_dir_all)
        .and_then(|()| kelson_atomic_file::replace(&path, content.as_bytes(), Mode::Preserve))
        .with_context(|| format!("cannot write {}", path.display()))
}

/// Runs a system program, and returns its output.
pub(super) fn run(program: &str, arguments: &[&str]) -> Result<String> {
    let path = installation::path("usr/bin").join(program);
    let output = Command::new(&path)
        .args(arguments)
        .stdin(Stdio::null())
        .output();
    let output = output.with_context(|| format!("cannot run {}", path.display()))?;
    ensure!(
        output.status.success(),
        "`{program} {}` failed: {}",
        arguments.join(" "),
        String::from_utf8_lossy(&output.stderr).trim()
    );
    Ok(String::from_utf8_lossy(&output.stdout).into_owned())
}
