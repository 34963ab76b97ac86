//! Tasks reach services by name with nftables, without it, and under a rootless `kelson dev`.

use std::fs::{self, File};
use std::process::Command;

use anyhow::{Context as _, Result, ensure};
use kelson_testkit::containers::{self, Registry};
use kelson_testkit::processes::{self, Signal};
use kelson_testkit::{Dev, Look, TestRepo, traffic, two_tier, wait_for};

use crate::cluster::DEADLINE;

/// An `/etc` that the test can change, on a host whose lookups bypass `resolv.conf`.
const PRIVATE_ETC: &str = "mount -t tmpfs none /run; mkdir /run/upper /run/work /run/nscd
    mount -t overlay -o lowerdir=/etc,upperdir=/run/upper,workdir=/run/work none /etc
    touch /run/nscd/socket; echo 'hosts: files resolve' > /etc/nsswitch.conf
    echo 'nameserver 127.0.0.1' > /run/stub.conf; ln -sf /run/stub.conf /etc/resolv.conf";

const SERVER: &str = r#"apiVersion: kelson/v1
kind: Service
metadata: {name: server}
spec:
  run:
    command: busybox
    args: [httpd, -f, -p, "${HOST}:${PORT}"]
    dns: cluster
    files: [{path: index.html, secretRef: page}]
  ports: [{name: http, servicePort: 80}]
  health: {tcp: {port: http}}
  resources: {cpus: 0.1}
  update: {minHealthyTime: 100ms}
"#;

const CLIENT: &str = r#"apiVersion: kelson/v1
kind: Service
metadata: {name: client}
spec:
  init:
    - {name: wait, run: {command: sh, args: [-c, "until getent hosts server; do sleep 1; done"]}}
  run: {command: sleep, args: ["86400"], dns: cluster, sandbox: isolated}
  health: {command: {command: getent, args: [hosts, server.default]}}
  resources: {cpus: 0.1}
  update: {minHealthyTime: 100ms}
"#;

fn sh(script: &str) -> Result<String> {
    let output = Command::new("sh").args(["-ec", script]).output()?;
    ensure!(output.status.success(), "{script}: {output:?}");
    Ok(String::from_utf8(output.stdout)?)
}

fn eventually<T>(what: &str, mut check: impl FnMut() -> Result<T>) -> Result<T> {
    wait_for(what, DEADLINE, || {
        Ok(check().map_or_else(|it| Look::NotYet(format!("{it:#}")), Look::Found))
    })
}

fn fetch_from_both(dev: &Dev) -> Result<()> {
    let get = r"test ! -e /run/nscd/socket; exec 3<>/dev/tcp/server/80
        printf 'GET / HTTP/1.0\r\n\r\n' >&3; cat <&3";
    for task in ["server", "client"] {
        let page = dev.ok(&["exec", task, "--", "bash", "-ec", get])?;
        ensure!(page.ends_with("hello"), "{task}: {page}");
    }
    Ok(())
}

fn await_healed(dev: &Dev, field: &str) -> Result<()> {
    eventually(field, || {
        let events = dev.ok(&["events"])?;
        ensure!(events.contains(field), "{events}");
        fetch_from_both(dev)
    })
}

fn processes_reach_a_service(repo: &TestRepo, dev: &Dev) -> Result<()> {
    fs::write("/run/page", "hello")?;
    let mut encrypt = dev.command(&["secret", "encrypt", "page"]);
    ensure!(
        encrypt
            .stdin(File::open("/run/page")?)
            .output()?
            .status
            .success()
    );
    repo.write("kelson/server.yaml", SERVER)?;
    dev.settle(&repo.commit_file("kelson/client.yaml", CLIENT, "deploy")?)?;
    fetch_from_both(dev)?;
    assert_eq!(sh("cat /etc/resolv.conf")?, "nameserver 127.0.0.1\n");

    let proxy = dev
        .processes()
        .into_iter()
        .find(|it| it.is_kelson("network-proxy"));
    for process in [dev.agent(), proxy] {
        assert!(processes::signal(
            process.context("it runs")?.pid,
            Signal::KILL
        ));
    }
    sh("cp /run/stub.conf /etc/new; mv /etc/new /etc/resolv.conf")?;
    await_healed(dev, "network/resolver")
}

fn as_root(has_nft: bool) -> Result<()> {
    sh(PRIVATE_ETC)?;
    if !has_nft {
        containers::hide_nft()?;
    }
    let repo = TestRepo::init()?;
    let mut dev = Dev::builder().repo(repo.path()).start()?;
    assert_eq!(sh("busybox ip route")?, "");
    processes_reach_a_service(&repo, &dev)?;
    if has_nft {
        sh("nft flush ruleset")?;
        await_healed(&dev, "network/virtual-ips")?;
    }
    dev.stop(Signal::TERM, DEADLINE)?;
    assert_eq!(sh("busybox ip route")?, "");
    assert!(!has_nft || sh("nft list ruleset")?.is_empty());
    Ok(())
}

#[test]
fn processes_reach_a_service_through_nftables() {
    if containers::enter() {
        as_root(true).unwrap();
    }
}

#[test]
fn processes_reach_a_service_without_nftables() {
    if containers::enter() {
        as_root(false).unwrap();
    }
}

fn start_rootless(repo: &TestRepo, has_nft: bool) -> Result<Dev> {
    let wrapper = containers::unprivileged_dev(false)?;
    if !has_nft {
        containers::hide_nft()?;
    }
    Dev::builder().program(wrapper).repo(repo.path()).start()
}

fn without_root(has_nft: bool) -> Result<()> {
    if containers::enter() {
        sh(PRIVATE_ETC)?;
        let repo = TestRepo::init()?;
        let dev = start_rootless(&repo, has_nft)?;
        processes_reach_a_service(&repo, &dev)?;
        assert_eq!(dev.ok(&["exec", "server", "--", "id", "-u"])?, "4321\n");
        // Only this test has processes in its network namespace.
        let carriers = sh("pgrep --ns $$ --nslist net -f '[-]-ready-fd=1'")?;
        assert_eq!(carriers.lines().count(), if has_nft { 1 } else { 2 });
        // The shared one is also replaced if it hangs.
        let fault = if has_nft { Signal::STOP } else { Signal::KILL };
        for pid in carriers.lines() {
            assert!(processes::signal(pid.parse()?, fault));
        }
        await_healed(&dev, "network/slirp4netns")?;
        let on_host = std::net::TcpListener::bind("127.0.0.1:0")?;
        let dial = format!(": </dev/tcp/10.0.2.2/{}", on_host.local_addr()?.port());
        dev.ok(&["exec", "server", "--", "bash", "-ec", &dial])?;
    }
    Ok(())
}

#[test]
fn processes_reach_a_service_without_root() -> Result<()> {
    without_root(true)
}

#[test]
#[ignore = "slow: cargo xtask test --suite containers"]
fn slow_containers_suite_reaches_a_service_without_root_and_nftables() -> Result<()> {
    without_root(false)
}

#[test]
#[ignore = "slow: cargo xtask test --suite containers"]
fn slow_containers_of_the_two_tier_example_update_under_load_without_root() -> Result<()> {
    // PostgreSQL refuses to run as root, so its container needs subordinate IDs.
    if containers::tool("newuidmap").is_err() {
        kelson_testkit::skip("install uidmap");
    } else if containers::enter() {
        sh(PRIVATE_ETC)?;
        sh("echo 'kelson-4321:x:4321:4321::/:/bin/sh' >> /etc/passwd
            echo kelson-4321:100000:65536 | tee /etc/subuid /etc/subgid")?;
        let (registry, repo) = (Registry::start()?, TestRepo::init()?);
        two_tier::write(&repo, &registry, "default")?;
        let dev = start_rootless(&repo, true)?;
        dev.settle(&repo.commit("deploy")?)?;
        let ingress = dev.ready()["ingress"].as_str().context("no ingress")?;
        let seen = traffic::during(&[ingress.parse()?], || {
            let update =
                repo.commit_edit("kelson/two-tier/web.yaml", ": one", ": two", "update")?;
            dev.settle(&update).map(drop)
        })?;
        assert!(
            seen.failures.is_empty() && seen.pages.len() == 2,
            "{seen:?}"
        );
    }
    Ok(())
}
