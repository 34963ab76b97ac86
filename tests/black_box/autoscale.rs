//! A container Service follows real HTTP load on three hosts, each with a member and an ingress.

use std::net::SocketAddr;

use anyhow::{Result, ensure};
use kelson_testkit::autoscaled::{self, FILE, OBJECT};
use kelson_testkit::containers::{self, LanCluster, LanHost};
use kelson_testkit::{Cli, status, traffic};

fn wait_for_count(cli: &Cli, count: u64) -> Result<()> {
    LanCluster::eventually(&format!("{count} tasks run"), || {
        autoscaled::check_count(cli, count)
    })
}

fn count(cli: &Cli) -> Result<u64> {
    let all = cli.status()?;
    Ok(status::object(&all, OBJECT).unwrap()["autoscale"]["count"]
        .as_u64()
        .unwrap())
}

/// Returns the cluster, with the Service at zero, and its ingresses.
fn deploy(hosts: &[LanHost]) -> Result<(LanCluster, Vec<SocketAddr>)> {
    let cluster = LanCluster::start(hosts)?;
    let image = autoscaled::push_image(&cluster.registry)?;
    let policy = "min: 0, max: 20, concurrency: 1, scaleDownAfter: 3s";
    let manifest = autoscaled::manifest(&image, "500ms", policy);
    cluster.settle(&cluster.repo.commit_file(FILE, manifest, "deploy")?)?;
    wait_for_count(&cluster.cli, 0)?;
    Ok((
        cluster,
        hosts.iter().map(|it| (it.address(), 80).into()).collect(),
    ))
}

#[test]
#[ignore = "slow: cargo xtask test --suite autoscale"]
fn slow_autoscale_from_0_to_20_and_back_through_a_rollout_and_leader_kills() -> Result<()> {
    if !containers::enter() {
        return Ok(());
    }
    let hosts = LanHost::create(3)?;
    let (mut cluster, ingresses) = deploy(&hosts)?;
    let cli = cluster.cli.clone();

    // The first requests arrive during an election.
    let first = cluster.members.settle()?;
    cluster.members.kill(first)?;
    let light = traffic::during(&ingresses, || {
        let heavy = traffic::during(&ingresses.repeat(10), || {
            wait_for_count(&cli, 20)?;
            cluster.members.run(first)?;
            let leader = cluster.members.settle()?;
            let revision =
                cluster
                    .repo
                    .commit_edit(FILE, "version one", "version two", "update")?;
            LanCluster::eventually("the rollout is under way", || {
                ensure!(cli.running(OBJECT)?.iter().any(|it| it["generation"] == 2));
                Ok(())
            })?;
            cluster.members.kill(leader)?;
            cluster.settle(&revision)?;
            assert_eq!(count(&cli)?, 20);
            cluster.members.run(leader)
        })?;
        ensure!(heavy.failures.is_empty(), "{heavy:?}");
        // The count falls under the remaining clients, during another rollout.
        let revision = cluster
            .repo
            .commit_edit(FILE, "version two", "version three", "update")?;
        LanCluster::eventually("the count follows the light load", || {
            let now = count(&cli)?;
            ensure!(now <= 5, "{now} tasks");
            Ok(())
        })?;
        cluster.settle(&revision)
    })?;
    ensure!(
        light.failures.is_empty() && light.pages.len() == 3,
        "{light:?}"
    );
    wait_for_count(&cli, 0)?;
    let drift = cli.drift()?;
    assert!(drift.is_empty(), "{drift:?}");
    let timeline = cli.ok(&["timeline", OBJECT])?;
    assert!(
        timeline.contains("to 20") && timeline.contains("to 0"),
        "{timeline}"
    );
    Ok(())
}

#[test]
#[ignore = "slow: cargo xtask test --suite autoscale"]
fn slow_autoscale_rolls_back_a_broken_version_at_zero_and_wakes_through_the_virtual_ip()
-> Result<()> {
    if !containers::enter() {
        return Ok(());
    }
    let hosts = LanHost::create(2)?;
    let (cluster, ingresses) = deploy(&hosts)?;
    let (cli, repo) = (&cluster.cli, &cluster.repo);
    let image = autoscaled::push_image(&cluster.registry)?;
    let client =
        serde_json::json!({"run": {"image": image}, "update": {"minHealthyTime": "100ms"}});
    repo.write(
        "kelson/client.yaml",
        format!(
            "apiVersion: kelson/v1\nkind: Service\nmetadata: {{name: client}}\nspec: {client}\n"
        ),
    )?;
    cluster.settle(&repo.commit("add a client")?)?;
    let page = cli.ok(&["exec", "client", "--", "wget", "-qO-", "http://elastic/"])?;
    assert_eq!(page.trim(), "version one");
    wait_for_count(cli, 0)?;

    repo.edit(FILE, "update: {", "update: {progressDeadline: 5s, ")?;
    repo.commit_edit(FILE, "args: [", "args: [--exit=1, ", "break it")?;
    LanCluster::eventually("it is rolled back without a request", || {
        let now = cli.status()?.to_string();
        ensure!(now.contains("RolledBack"), "{now}");
        Ok(())
    })?;
    assert_eq!(traffic::page(ingresses[1])?, "version one");
    Ok(())
}
