//! Generated network policies against real connections on three hosts, also during restarts.

use std::net::{SocketAddr, TcpStream};
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::thread;
use std::time::Duration;

use anyhow::{Context as _, Result, ensure};
use kelson_testkit::chaos::Dice;
use kelson_testkit::containers::{self, Container, ImageBuilder, LanCluster, LanHost, in_network};
use kelson_testkit::processes::{self, Signal};
use parking_lot::Mutex;
use serde_json::{Value, json};

/// Namespace, name and host. Some pairs share both, some one, and some neither.
const WORKLOADS: [(&str, &str, usize); 6] = [
    ("shop", "a", 0),
    ("shop", "b", 0),
    ("shop", "c", 1),
    ("bank", "d", 1),
    ("bank", "e", 2),
    ("bank", "f", 0),
];

#[derive(Debug, Clone, Copy)]
enum Rule {
    Workload(usize),
    NamespaceOf(usize),
}

/// The inbound and the outbound list of each workload.
#[derive(Debug)]
struct Policy(Vec<[Option<Vec<Rule>>; 2]>);

impl Policy {
    fn generate(dice: &mut Dice) -> Self {
        let mut list = |odds| {
            let (is_set, length) = (dice.below(odds) < 2, dice.below(4));
            let rule = |_| match (dice.below(3), dice.below(6) as usize) {
                (0, other) => Rule::NamespaceOf(other),
                (_, other) => Rule::Workload(other),
            };
            is_set.then(|| (0..length).map(rule).collect())
        };
        Self(WORKLOADS.iter().map(|_| [list(3), list(6)]).collect())
    }

    fn allows(&self, from: usize, to: usize) -> bool {
        [(&self.0[to][0], from), (&self.0[from][1], to)]
            .iter()
            .all(|(list, peer)| {
                list.as_ref().is_none_or(|rules| {
                    rules.iter().any(|rule| match *rule {
                        Rule::Workload(it) => it == *peer,
                        Rule::NamespaceOf(it) => WORKLOADS[it].0 == WORKLOADS[*peer].0,
                    })
                })
            })
    }

    fn deploy(&self, cluster: &LanCluster, image: &str, release: &str) -> Result<()> {
        let rule = |rule: &Rule| match *rule {
            Rule::Workload(it) => {
                json!({"namespace": WORKLOADS[it].0, "workload": format!("Service/{}", WORKLOADS[it].1)})
            }
            Rule::NamespaceOf(it) => json!({"namespace": WORKLOADS[it].0}),
        };
        for ((namespace, name, host), lists) in WORKLOADS.iter().zip(&self.0) {
            let lists = ["allowFrom", "allowTo"].into_iter().zip(lists);
            let network: Value = lists
                .filter_map(|(key, it)| {
                    Some((key, Value::from_iter(it.as_ref()?.iter().map(rule))))
                })
                .collect();
            let spec = json!({
                "run": {"image": image, "command": "sh", "args": ["-c", "httpd -p 81; exec httpd -f", release]},
                "ports": [{"name": "http", "containerPort": 80}],
                "health": {"tcp": {"port": "http"}},
                "stop": {"signal": "SIGKILL"},
                "placement": {"constraints": [{"attribute": "machine", "is": format!("machine-{host}")}]},
                "network": network,
            });
            cluster.write("Service", namespace, name, &spec)?;
        }
        let commit = cluster.repo.commit("change the policy")?;
        cluster.cli.confirm_if_destructive(&commit)?;
        cluster.settle(&commit)
    }
}

/// A container of a workload, with each way to reach it and whether that port is declared.
#[derive(Clone)]
struct Peer(usize, Container, Vec<(SocketAddr, bool)>);

fn peers(cli: &kelson_testkit::Cli) -> Result<Vec<Peer>> {
    let mut all = Vec::new();
    for (index, (namespace, name, _)) in WORKLOADS.iter().enumerate() {
        let service = cli.json(&["endpoints", name, "-n", namespace])?;
        let virtual_ip = service.pointer("/items/0").unwrap_or(&service)["virtualIp"]
            .as_str()
            .context("no virtual IP")?;
        for it in Container::list(cli, namespace, name)? {
            let host = format!(
                "{}:{}",
                it.task["address"].as_str().unwrap(),
                it.task["ports"]["http"]
            );
            let mut paths = vec![(host.parse()?, true)];
            for address in [it.address, virtual_ip.parse()?] {
                paths.extend([80, 81].map(|port| (SocketAddr::new(address, port), port == 80)));
            }
            all.push(Peer(index, it, paths));
        }
    }
    Ok(all)
}

/// Tries every connection that the policy allows, or every other one. Returns those that differ.
fn differences(policy: &Policy, peers: &[Peer], is_allowed: bool) -> Vec<String> {
    let (found, timeout) = (
        Mutex::new(Vec::new()),
        Duration::from_millis(if is_allowed { 3000 } else { 300 }),
    );
    thread::scope(|scope| {
        for Peer(from, client, _) in peers {
            for Peer(to, _, paths) in peers.iter().filter(|it| it.0 != *from) {
                let (source, target, found) = (WORKLOADS[*from], WORKLOADS[*to], &found);
                let is_open = |is_declared: bool| {
                    policy.allows(*from, *to) && (is_declared || source.0 == target.0)
                };
                for (address, _) in paths.iter().filter(|it| is_open(it.1) == is_allowed) {
                    scope.spawn(move || {
                        let result = in_network(&client.network, || {
                            Ok(TcpStream::connect_timeout(address, timeout)?)
                        });
                        if result.is_ok() != is_allowed {
                            found.lock().push(format!(
                                "{} to {} at {address}: {result:?}",
                                source.1, target.1
                            ));
                        }
                    });
                }
            }
        }
    });
    found.into_inner()
}

fn await_agreement(cluster: &LanCluster, policy: &Policy) -> Result<Vec<Peer>> {
    LanCluster::eventually("connections agree with the policy", || {
        let peers = peers(&cluster.cli)?;
        let wrong = [true, false]
            .map(|it| differences(policy, &peers, it))
            .concat();
        ensure!(
            peers.len() == WORKLOADS.len() && wrong.is_empty(),
            "{policy:?}: {wrong:#?}"
        );
        Ok(peers)
    })
}

/// Reloads firewalls, kills agents and proxies, and replaces every task.
fn restart_everything(
    cluster: &mut LanCluster,
    hosts: &[LanHost],
    policy: &Policy,
    image: &str,
) -> Result<()> {
    let before = peers(&cluster.cli)?;
    for (number, host) in hosts.iter().enumerate() {
        cluster.members.kill_agent(number)?;
        let own = processes::belonging_to(cluster.members.agent_dir(number)?);
        let proxy = own
            .iter()
            .find(|it| it.command.iter().any(|it| it == "network-proxy"));
        ensure!(processes::signal(
            proxy.context("no proxy")?.pid,
            Signal::KILL
        ));
        let refused = differences(policy, &before, true);
        ensure!(
            refused.is_empty(),
            "without the agent and the proxy: {refused:#?}"
        );
        // This stops virtual IPs and host ports, but must open nothing.
        host.run("nft flush ruleset")?;
        let opened = differences(policy, &before, false);
        ensure!(
            opened.is_empty(),
            "after a reload without them: {opened:#?}"
        );
        cluster.members.run_agent(number)?;
        await_agreement(cluster, policy)?;
        host.run("nft flush ruleset")?;
        let refused = differences(policy, &before, true);
        ensure!(refused.is_empty(), "after a firewall reload: {refused:#?}");
    }
    policy.deploy(cluster, image, "second")?;
    await_agreement(cluster, policy).map(drop)
}

#[test]
#[ignore = "slow: cargo xtask test --suite network"]
fn slow_network_policies_agree_with_connections_through_restarts() -> Result<()> {
    if !containers::enter() {
        return Ok(());
    }
    let hosts = LanHost::create(3)?;
    let mut cluster = LanCluster::start(&hosts)?;
    let image = ImageBuilder::busybox()?
        .push(&cluster.registry, "web:1")?
        .reference;
    let (mut dice, cli, mut first) = (Dice::new(1), cluster.cli.clone(), None);
    let policies: Vec<_> = (0..6).map(|_| Policy::generate(&mut dice)).collect();
    for (from, policy) in policies.iter().enumerate() {
        policy.deploy(&cluster, &image, "first")?;
        let running: Vec<_> = await_agreement(&cluster, policy)?
            .into_iter()
            .map(|it| it.1.network)
            .collect();
        assert_eq!(
            *first.get_or_insert(running.clone()),
            running,
            "a policy restarted a task"
        );
        for (to, (namespace, name, _)) in WORKLOADS.iter().enumerate().filter(|it| it.0 != from) {
            let (target, client) = (format!("{name}.{namespace}:80"), WORKLOADS[from]);
            let why = cli
                .run(&[
                    "why", client.1, "-n", client.0, "--to", &target, "-o", "json",
                ])?
                .json()?;
            assert_eq!(why["isReachable"], policy.allows(from, to), "{why}");
        }
    }

    let (policy, is_done) = (policies.last().unwrap(), AtomicBool::new(false));
    thread::scope(|scope| {
        let watcher = scope.spawn(|| {
            while !is_done.load(Relaxed) {
                let peers = peers(&cli)?;
                let leaks: Vec<_> = (0..5)
                    .flat_map(|_| differences(policy, &peers, false))
                    .collect();
                ensure!(
                    leaks.is_empty(),
                    "forbidden connections succeeded: {leaks:#?}"
                );
            }
            Ok(())
        });
        let restarted = restart_everything(&mut cluster, &hosts, policy, &image);
        is_done.store(true, Relaxed);
        watcher.join().unwrap().and(restarted)
    })
}
