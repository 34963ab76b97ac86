//! Checks the host before a token is spent on it.

use std::fs::{self, File, TryLockError};
use std::net::{SocketAddr, TcpListener};
use std::os::unix::fs::{MetadataExt as _, OpenOptionsExt as _};
use std::os::unix::process::CommandExt as _;
use std::process::Command;

use anyhow::{Context as _, Result};

use super::retry::{Deadline, pending};
use super::unit::{self, Unit};
use crate::exit::Failure;
use crate::installation::path;
use crate::output::eprint_line;

/// The default `PATH` of a systemd service.
const PROGRAM_DIRECTORIES: [&str; 4] = ["usr/local/sbin", "usr/local/bin", "usr/sbin", "usr/bin"];

fn require(holds: bool, message: &str, hint: &str) -> Result<(), Failure> {
    holds
        .then_some(())
        .ok_or_else(|| Failure::usage(message).with_hint(hint))
}

/// Checks what every node needs, and returns the lock that excludes a concurrent `setup`.
pub(super) fn lock_host(deadline: Deadline) -> Result<File> {
    require(
        rustix::process::geteuid().is_root(),
        "`kelson setup` needs root",
        "run it with sudo",
    )?;
    require(
        path("run/systemd/system").is_dir(),
        "this host does not run systemd",
        "use `kelson kernel init`, `kelson kernel join` or `kelson agent join` instead",
    )?;
    let file = path("run/kelson-setup.lock");
    let lock = File::options()
        .create(true)
        .append(true)
        .mode(0o600)
        .open(&file);
    let lock = lock.with_context(|| format!("cannot create {}", file.display()))?;
    deadline.retry(|| {
        lock.try_lock().map_err(|error| match error {
            TryLockError::WouldBlock => pending("another `kelson setup` is running"),
            TryLockError::Error(error) => error.into(),
        })
    })?;
    Ok(lock)
}

/// Checks what a unit needs, and creates its user and directory, which the tarball does not.
pub(super) fn prepare(unit: Unit) -> Result<()> {
    let state = unit.systemctl(&["show", "--property=LoadState"])?;
    require(
        state.contains("LoadState=loaded"),
        &format!("{}.service is missing or masked", unit.name()),
        "install Kelson's Debian package or tarball",
    )?;
    let wanted: &[(&[&str], &str)] = match unit {
        Unit::Kernel => &[(&["git"], "remote repositories"), (&["restic"], "backups")],
        Unit::Agent => {
            require(
                path("sys/fs/cgroup/cgroup.controllers").exists(),
                "the agent's units need cgroup v2",
                "boot with systemd.unified_cgroup_hierarchy=1",
            )?;
            &[
                (&["runc", "crun"], "containers"),
                (&["nft"], "container networks and policies"),
                (&["restic"], "backups"),
            ]
        }
    };
    let is_installed = |name: &&str| {
        PROGRAM_DIRECTORIES
            .iter()
            .any(|it| path(it).join(name).exists())
    };
    for (names, feature) in wanted.iter().filter(|it| !it.0.iter().any(is_installed)) {
        eprint_line(&format!(
            "warning: {feature} need {}; install it and restart {}",
            names.join(" or "),
            unit.name()
        ));
    }
    if !unit.has_identity() {
        unit::run("systemd-sysusers", &["kelson.conf"])?;
        unit::run("systemd-tmpfiles", &["--create", "kelson.conf"])?;
    }
    Ok(())
}

/// Gives a data directory to a user. It may be a new mount point, which belongs to root.
pub(super) fn give_directory(unit: Unit, user: &str) -> Result<()> {
    let directory = unit.data_dir();
    fs::set_permissions(
        &directory,
        std::os::unix::fs::PermissionsExt::from_mode(0o700),
    )?;
    let directory = directory.canonicalize()?;
    unit::run(
        "chown",
        &["-R", &format!("{user}:"), &directory.to_string_lossy()],
    )
    .map(drop)
}

/// A command that runs this binary as the owner of a unit's data directory.
pub(super) fn command_as_owner(unit: Unit) -> Result<Command> {
    let (owner, mut command) = (unit.data_dir().metadata()?, Command::new("/proc/self/exe"));
    command
        .arg0("kelson")
        .uid(owner.uid())
        .gid(owner.gid())
        .env_clear()
        .current_dir("/");
    Ok(command)
}

pub(super) fn ensure_bindable(address: SocketAddr) -> Result<(), Failure> {
    let hint = "pass --address with an IP address of this node, and --port if the port is in use";
    require(
        !address.ip().is_unspecified(),
        &format!("other nodes cannot connect to {}", address.ip()),
        hint,
    )?;
    TcpListener::bind(address).map(drop).map_err(|error| {
        Failure::usage(format!("cannot listen at {address}: {error}")).with_hint(hint)
    })
}

/// The packaged agent isolates processes, and exits if it cannot.
pub(super) fn ensure_sandbox() -> Result<()> {
    let probe = command_as_owner(Unit::Agent)?
        .arg("sandbox-probe")
        .output()?;
    Ok(require(
        probe.status.success(),
        &format!(
            "the agent could not isolate processes: {}",
            String::from_utf8_lossy(&probe.stderr).trim()
        ),
        &kelson_agent::apparmor_remedy().unwrap_or_else(|| {
            "it needs Linux 5.12; --rootless also needs unprivileged user namespaces".to_owned()
        }),
    )?)
}
