//! A rolling upgrade from the latest release, while containers on three hosts serve traffic.

use std::collections::BTreeMap;
use std::net::SocketAddr;

use anyhow::{Result, ensure};
use kelson_state::version::CLUSTER_VERSION;
use kelson_testkit::containers::{self, LanHost, Registry};
use kelson_testkit::processes::{Signal, belonging_to};
use kelson_testkit::{Cli, Look, Members, TestRepo, programs, status, traffic, two_tier, wait_for};

use crate::releases::DEADLINE;

const WEB: &str = "kelson/two-tier/web.yaml";

pub(crate) fn eventually(what: &str, mut check: impl FnMut() -> Result<()>) -> Result<()> {
    wait_for(what, DEADLINE, || {
        Ok(check().map_or_else(|it| Look::NotYet(format!("{it:#}")), Look::Found))
    })
}

/// Waits until a revision is healthy, and returns the pid and state of each task.
fn settle(cli: &Cli, revision: &str) -> Result<BTreeMap<String, String>> {
    eventually("the revision is healthy", || {
        let now = cli.status()?;
        ensure!(status::is_settled(&now, revision), "{now}");
        Ok(())
    })?;
    let tasks = cli.tasks()?.into_iter();
    Ok(tasks
        .map(|it| {
            (
                it["id"].to_string(),
                format!("{} {}", it["pid"], it["state"]),
            )
        })
        .collect())
}

#[test]
#[ignore = "slow suite: release"]
fn slow_upgrade_from_release_fails_no_request_and_restarts_no_container() -> Result<()> {
    if !containers::enter() {
        return Ok(());
    }
    let (released, current) = (
        programs::released("KELSON_RELEASED_BINARY")?,
        programs::kelson()?,
    );
    let hosts = LanHost::create(3)?;
    let (registry, repo) = (Registry::on(LanHost::BRIDGE)?, TestRepo::init()?);
    repo.commit_file("README.md", "", "begin")?;
    let insecure = ["--insecure-registry", registry.address()];
    let mut members = Members::on_hosts(&released, &hosts, repo.path(), &insecure)?;
    let ingresses: Vec<SocketAddr> = hosts.iter().map(|it| (it.address(), 80).into()).collect();
    for ingress in &ingresses {
        let flags = format!(
            "--address {} --ingress {ingress} --dns-upstream none",
            ingress.ip()
        );
        members.join_agent(&Vec::from_iter(flags.split(' ').chain(insecure)))?;
    }
    // The client stays on the release throughout.
    let cli = members.cli();
    eventually("all agents have joined", || {
        ensure!(cli.json(&["agents"])?["items"][2].is_object());
        Ok(())
    })?;
    two_tier::write(&repo, &registry, "default")?;
    let mut tasks = settle(&cli, &repo.commit("deploy")?)?;
    eventually("each ingress answers", || {
        ingresses
            .iter()
            .try_for_each(|it| traffic::page(*it).map(drop))
    })?;

    // Proves that the mixed cluster schedules, and that every earlier task is untouched.
    let mut instances = 3;
    let mut scale_up = || {
        let [from, to] = [instances, instances + 1].map(|it| format!("instances: {it}"));
        instances += 1;
        let now = settle(&cli, &repo.commit_edit(WEB, &from, &to, "scale up")?)?;
        let is_kept = tasks.iter().all(|(id, it)| now.get(id) == Some(it));
        ensure!(
            is_kept && now.len() == tasks.len() + 1,
            "{tasks:?} became {now:?}"
        );
        tasks = now;
        Ok(())
    };
    let seen = traffic::during(&ingresses, || {
        members.install(&current);
        for member in 0..3 {
            members.signal(member, Signal::TERM)?;
            members.wait_ended(member)?;
            members.run(member)?;
            // The next member runs the release until the last step.
            for leader in [member, (member + 1) % 3] {
                members.lead(leader)?;
                scale_up()?;
            }
        }
        eventually("the cluster version has risen", || {
            let directory = tempfile::tempdir()?;
            let file = format!("{}/backup", directory.path().display());
            let saved = members.cli().json(&["snapshot", "save", &file])?;
            ensure!(saved["clusterVersion"] == CLUSTER_VERSION, "{saved}");
            Ok(())
        })?;
        for agent in 0..3 {
            members.kill_agent(agent)?;
            members.run_agent(agent)?;
            eventually("the released proxy has handed over", || {
                let processes = belonging_to(members.agent_dir(agent)?).into_iter();
                let proxies = processes.filter(|it| it.is_kelson("network-proxy"));
                let binaries =
                    proxies.flat_map(|it| std::fs::read_link(format!("/proc/{}/exe", it.pid)));
                ensure!(Vec::from_iter(binaries) == [current.canonicalize()?]);
                Ok(())
            })?;
            scale_up()?;
        }
        // Stops containers that released shims supervise.
        settle(&cli, &repo.commit_edit(WEB, ": one", ": two", "update")?).map(drop)
    })?;
    assert_eq!(seen.failures, []);
    assert_eq!(
        Vec::from_iter(seen.pages.keys()),
        ["version one", "version two"]
    );
    Ok(())
}
