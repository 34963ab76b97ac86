//! The bridge between the hosts, and the packets that it drops.

use std::fs::File;
use std::io::Read as _;
use std::os::fd::AsFd as _;
use std::process::{Command, Stdio};

use anyhow::{Context as _, Result, ensure};
use rustix::process::geteuid;
use rustix::thread::{LinkNameSpaceType, move_into_link_name_space};

use super::host::{Host, output};
use crate::software::host_path;

/// The programs that a drill runs, with their Debian packages.
const TOOLS: [(&str, &str); 8] = [
    ("ip", "iproute2"),
    ("nft", "nftables"),
    ("mkfs.ext4", "e2fsprogs"),
    ("losetup", "mount"),
    ("unshare", "util-linux"),
    ("nsenter", "util-linux"),
    ("setpriv", "util-linux"),
    ("restic", "restic"),
];

fn tool(program: &str) -> Command {
    let mut command = Command::new(program);
    command.env("PATH", host_path());
    command
}

pub(crate) fn check_prerequisites() -> Result<()> {
    ensure!(
        geteuid().is_root(),
        "a drill needs root to create its hosts; select the other tests with --test"
    );
    let path = host_path();
    for (program, package) in TOOLS {
        ensure!(
            std::env::split_paths(&path).any(|it| it.join(program).is_file()),
            "a drill needs {program}; install the package {package}"
        );
    }
    Ok(())
}

/// Moves this thread into a new network namespace with the bridge `lan`. The threads and processes
/// that it starts afterwards are there too.
pub(crate) fn enter_switch() -> Result<()> {
    let mut holder = tool("unshare")
        .args(["--net", "sh", "-c", "echo; read -r line"])
        .stdin(Stdio::piped())
        .stdout(Stdio::piped())
        .spawn()?;
    let is_ready = holder
        .stdout
        .as_mut()
        .is_some_and(|it| it.read_exact(&mut [0]).is_ok());
    let namespace = File::open(format!("/proc/{}/ns/net", holder.id()));
    holder.wait()?;
    ensure!(is_ready, "cannot create a network namespace");
    move_into_link_name_space(namespace?.as_fd(), Some(LinkNameSpaceType::Network))
        .context("cannot enter a network namespace")?;
    // A bridge otherwise changes its hardware address with its ports.
    let script = "ip link set lo up
        ip link add lan address 02:00:00:00:00:01 up type bridge
        ip address add 192.0.2.1/24 dev lan";
    output(tool("sh").args(["-ec", script])).map(drop)
}

/// Drops the packets that match an nftables selector: between hosts with the hook `forward`, and to
/// the switch itself with `input`.
///
/// # Errors
/// `nft` fails.
pub fn drop_packets(hook: &str, selector: &str) -> Result<()> {
    let chain = format!("add chain bridge drill {hook} {{ type filter hook {hook} priority 0; }}");
    let rule = format!("add rule bridge drill {hook} {selector} drop");
    output(tool("nft").arg(format!("add table bridge drill; {chain}; {rule}"))).map(drop)
}

/// Undoes [`drop_packets`].
///
/// # Errors
/// `nft` fails.
pub fn pass_packets(hook: &str) -> Result<()> {
    output(tool("nft").arg(format!("flush chain bridge drill {hook}"))).map(drop)
}

/// Drops the packets between one host and others, until `pass_packets("forward")`.
///
/// # Errors
/// `nft` fails.
pub fn partition<'a>(host: &Host, from: impl IntoIterator<Item = &'a Host>) -> Result<()> {
    let others = Vec::from_iter(from.into_iter().map(|it| it.address.as_str())).join(", ");
    let one = &host.address;
    drop_packets(
        "forward",
        &format!("ip saddr {one} ip daddr {{ {others} }}"),
    )?;
    drop_packets(
        "forward",
        &format!("ip saddr {{ {others} }} ip daddr {one}"),
    )
}
