//! The Debian package in a virtual machine that has no Rust and no checkout.
#![expect(clippy::unwrap_used, reason = "tests")]

use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use kelson_testkit::vm::Vm;
use kelson_testkit::{Dev, Look, TestRepo, programs, wait_for};

use super::archives::pack;
use super::output::write_checksums;
use super::platform::Platform;
use crate::shell;

const PACKAGES: &str = "busybox-static ca-certificates docker-registry git iproute2 kexec-tools \
    nftables restic runc skopeo slirp4netns umoci";

#[test]
#[ignore = "slow: cargo xtask test --suite vm"]
fn in_a_vm_a_node_from_setup_survives_an_upgrade_a_reboot_and_a_purge() {
    from_install_to_purge("root");
}

#[test]
#[ignore = "slow: cargo xtask test --suite vm"]
fn in_a_vm_an_unprivileged_agent_keeps_its_user() {
    from_install_to_purge("kelson-agent");
}

/// Returns a compile cache for the guest, whose emulated CPU exceeds the compiler's time limit.
fn compile_schedulers(work: &Path) -> PathBuf {
    let cache = work.join("dev/kernel/components");
    std::fs::create_dir_all(&cache).unwrap();
    // The harness would replace an empty one with the cache of all tests.
    std::fs::write(cache.join("keep"), "").unwrap();
    let repo = TestRepo::init().unwrap();
    let idle = kelson_testkit::manifest::service("idle").instances(0);
    let commit = repo
        .commit_file("kelson/idle.yaml", idle.yaml(), "idle")
        .unwrap();
    let dev = Dev::builder().repo(repo.path()).data_dir(work.join("dev"));
    let dev = dev.env("KELSON_BASELINE_CPU", "1").start().unwrap();
    dev.settle(&commit).unwrap();
    // A sync waits only for the frameworks that it needs. The others compile in the background.
    let listed = dev.cli().json(&["frameworks"]).unwrap();
    let frameworks = listed.get("items").unwrap().as_array().unwrap().len();
    wait_for("all are compiled", Duration::from_secs(300), || {
        let files = std::fs::read_dir(&cache)?.flatten().map(|it| it.path());
        let compiled = files.filter(|it| it.extension().is_some_and(|it| it == "sum"));
        Ok(match compiled.count() {
            count if count >= frameworks => Look::Found(()),
            count => Look::NotYet(format!("{count} of {frameworks}")),
        })
    })
    .unwrap();
    cache
}

fn from_install_to_purge(agent_user: &str) {
    let (root, work) = (
        crate::workspace_root().unwrap(),
        tempfile::tempdir().unwrap(),
    );
    let (binary, output) = (work.path().join("kelson"), work.path().join("dist"));
    // Unpacking symbols is slow on an emulated CPU.
    let mut strip = Command::new("strip");
    strip.arg(programs::kelson().unwrap()).arg("-o");
    shell::run(&root, strip.arg(&binary)).unwrap();
    pack(&root, Platform::Host, &binary, &output).unwrap();
    write_checksums(&output).unwrap();
    let mut vm = Vm::builder()
        .packages(&PACKAGES.split(' ').collect::<Vec<_>>())
        .file(output, "/dist")
        .file(compile_schedulers(work.path()), "/components")
        .file(root.join("tools/packaging/test.sh"), "/test.sh")
        .boot()
        .unwrap();
    for step in [
        "install", "deploy", "setup", "run", "upgrade", "reboot", "recover", "purge",
    ] {
        println!(
            "{}",
            vm.run(&format!("sh /test.sh {step} {agent_user}")).unwrap()
        );
    }
}
