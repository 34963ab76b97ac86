//! Runs a test in its own network and mount namespaces.

use std::os::unix::fs::MetadataExt as _;
use std::os::unix::process::CommandExt as _;
use std::path::Path;
use std::process::Command;

use anyhow::{Context, Result, ensure};

use super::tools::{PACKAGES, output, path, tool};
use crate::{command, skip};

const INSIDE: &str = "KELSON_TEST_NAMESPACE";

/// Runs the current test again in a child process that has only a loopback interface, private
/// mounts and the container tools. Returns `true` in that child; the parent returns from the test.
///
/// # Panics
/// When the test fails in the child.
#[must_use]
#[track_caller]
pub fn enter() -> bool {
    let entered = try_enter().inspect_err(|error| eprintln!("{error:#}"));
    assert!(entered.is_ok(), "the test failed in its namespace");
    entered.unwrap_or(false)
}

/// Like [`enter`], for a program that is not a test: executes it again in the new namespaces, and
/// returns only there.
///
/// # Errors
/// When `unshare` or the container tools are missing.
pub fn isolate_process() -> Result<()> {
    if is_isolated() {
        return output(command(tool("busybox")?).args(["ip", "link", "set", "lo", "up"])).map(drop);
    }
    let error = unshare()?
        .arg(std::env::current_exe()?)
        .args(std::env::args_os().skip(1))
        .exec();
    Err(error).context("cannot run unshare")
}

/// Whether this process runs as root.
pub fn is_root() -> bool {
    rustix::process::geteuid().is_root()
}

pub(super) fn is_isolated() -> bool {
    std::env::var_os(INSIDE).is_some()
}

fn unshare() -> Result<Command> {
    let mut unshare = command("unshare");
    unshare
        .args(["--net", "--mount"])
        .env(INSIDE, "1")
        .env("NO_PROXY", "*,0.0.0.0/0")
        .env("PATH", path()?);
    Ok(unshare)
}

fn try_enter() -> Result<bool> {
    if is_isolated() {
        return isolate_process().map(|()| true);
    }
    let tools = PACKAGES.iter().try_for_each(|name| tool(name).map(drop));
    if let Err(error) = tools.and_then(|()| output(unshare()?.arg("true"))) {
        skip(format!(
            "container tests need root and their tools: {error}"
        ));
        return Ok(false);
    }
    let thread = std::thread::current();
    let name = thread
        .name()
        .context("call this on the test's own thread")?;
    // Not a pipe, which a leaked process would keep open.
    let log = tempfile::NamedTempFile::new()?;
    let status = unshare()?
        .arg(std::env::current_exe()?)
        .args(["--exact", name, "--include-ignored", "--nocapture"])
        .stdout(log.as_file().try_clone()?)
        .stderr(log.as_file().try_clone()?)
        .status()?;
    let printed = String::from_utf8_lossy(&std::fs::read(log.path())?).into_owned();
    eprint!("{printed}");
    ensure!(
        status.success() && printed.contains(" 1 passed"),
        "{name} did not pass: {status}"
    );
    for line in printed
        .lines()
        .filter(|_| std::env::var_os(crate::SKIP_LOG).is_none())
    {
        if let Some((_, reason)) = line.split_once(&format!("SKIPPED {name}: ")) {
            skip(reason);
        }
    }
    Ok(false)
}

/// Lets other users reach `target` below a private directory, such as `/root`, by covering
/// that directory in the test's own mount namespace.
///
/// # Errors
/// When called outside [`enter`], or when mounting fails.
pub fn share_checkout() -> Result<()> {
    ensure!(is_isolated(), "call `enter` first");
    let checkout = crate::programs::workspace()?.canonicalize()?;
    let is_private = |it: &&Path| it.metadata().is_ok_and(|it| it.mode() & 0o001 == 0);
    let Some(private) = checkout.ancestors().filter(is_private).last() else {
        return Ok(());
    };
    // The working directory keeps the covered checkout reachable.
    let script = r#"umask 022; mount -t tmpfs none "$0"; mkdir -p "$1/target" "${TMPDIR:-/tmp}"
        mount --no-canonicalize --bind target "$1/target""#;
    let mut shell = command("sh");
    output(
        shell
            .current_dir(&checkout)
            .args(["-ec", script])
            .args([private, &checkout]),
    )
    .map(drop)
}

/// Makes the host look as if nftables were not installed, in the test's own mount namespace.
///
/// # Errors
/// When called outside [`enter`], or when mounting fails.
pub fn hide_nft() -> Result<()> {
    ensure!(std::env::var_os(INSIDE).is_some(), "call `enter` first");
    let script = r#"IFS=:; for it in $PATH /usr/sbin /sbin; do
        if [ -f "$it/nft" ]; then mount --bind /dev/null "$it/nft"; fi; done"#;
    output(command("sh").args(["-ec", script])).map(drop)
}
