//! The Kubernetes package on a host with systemd and cgroup v2.

use std::fs;
use std::os::unix::fs::PermissionsExt as _;
use std::path::Path;
use std::process::Command;
use std::time::Duration;

use anyhow::{Result, ensure};
use kelson_testkit::vm::Vm;
use kelson_testkit::{programs, skip};

const PACKAGES: &str = "apt ca-certificates git hostname iproute2 mount nftables perl-base tar";

/// Two tiers on two nodes. This etcd needs no compilation.
const TEST: &str = r#"apiVersion: kelson/v1
kind: PackageTest
metadata: {name: two-nodes}
spec:
  format: 2
  agents: 2
  set: {nodes: 2, nodeMemory: 1Gi, etcd.version: "3.4.16"}
  client: client.yaml
  timeout: 30m
  steps:
    - shell: bash host.sh kubeconfig && bash host.sh deploy
    - check: [shop]
    - shell: bash host.sh network
    - shell: '[ "$KELSON_TASK_USER" != root ] || bash host.sh limited'
"#;

/// The guest has neither a network manager nor udev.
const PREPARE: &str = "test -f /sys/fs/cgroup/cgroup.controllers
    ip link set lo up
    ip link add lan up type dummy
    ip address add 10.0.0.1/24 dev lan
    ip route add default dev lan
    modprobe -a tun overlay
    chmod 666 /dev/net/tun
    rm -rf /var/run; ln -s /run /var/run
    echo nameserver 127.0.0.1 >/etc/resolv.conf
    # The task unit of agents that are started by these commands.
    systemd-run --quiet --unit=serve-tasks --property=Delegate=yes sleep infinity";

fn run(command: &mut Command) -> Result<()> {
    let output = command.output()?;
    let log = String::from_utf8_lossy(&output.stderr);
    ensure!(output.status.success(), "{command:?}: {log}");
    Ok(())
}

/// Runs the test on the host, which fills the caches that the guest has no network or time to fill.
fn prepare_files(work: &Path, script: &str) -> Result<()> {
    fs::set_permissions(work, fs::Permissions::from_mode(0o755))?;
    let catalog = programs::workspace()?.join("catalog");
    let packages = ["etcd", "kubernetes"].map(|it| catalog.join(it));
    run(Command::new("cp").arg("-R").args(packages).arg(work))?;
    fs::write(work.join("kubernetes/tests/two-nodes.yaml"), TEST)?;
    let mut strip = Command::new("strip");
    run(strip
        .arg(programs::kelson()?)
        .arg("-o")
        .arg(work.join("kelson")))?;
    run(Command::new("sh").args(["-ec", script]))?;
    let mark = "for it in dependencies/*/complete; do touch ${it%/*}/synced; done";
    run(Command::new("sh").args(["-ec", mark]).current_dir(work))
}

fn run_two_tiers(task_user: &str) -> Result<()> {
    if !rustix::process::geteuid().is_root() {
        skip("a Kubernetes node needs root");
        return Ok(());
    }
    let folder = tempfile::tempdir_in("/var/tmp")?;
    let work = folder.path();
    let script = |user: &str| {
        format!(
            "cd {work:?}
            export KELSON_BASELINE_CPU=1 KELSON_TASK_USER={user}
            export XDG_CACHE_HOME=$PWD/cache KELSON_DEPENDENCY_CACHE=$PWD/dependencies
            ./kelson package test ./kubernetes --test two-nodes"
        )
    };
    prepare_files(work, &script("root"))?;
    let mut vm = Vm::builder()
        .packages(&Vec::from_iter(PACKAGES.split(' ')))
        .file(work, work)
        .size(1, 6)
        .count_instructions()
        .timeout(Duration::from_mins(80))
        .boot()?;
    vm.run(PREPARE)?;
    // The log is on the guest's disk, where it outlasts a timeout.
    let script = script(task_user);
    vm.run(&format!("({script}) >/test.log 2>&1 || ! cat /test.log"))?;
    Ok(())
}

#[test]
#[ignore = "slow: cargo xtask test --suite vm"]
fn in_a_vm_two_tiers_run_on_two_kubernetes_nodes_under_a_task_user() -> Result<()> {
    run_two_tiers("nobody")
}

#[test]
#[ignore = "slow: cargo xtask test --suite vm"]
fn in_a_vm_two_tiers_run_on_two_kubernetes_nodes_as_root() -> Result<()> {
    run_two_tiers("root")
}
