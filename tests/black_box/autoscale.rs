//! A container Service follows real HTTP load on three hosts, each with a member and an ingress.

use std::io::{Read as _, Write as _};
use std::net::{SocketAddr, TcpStream};
use std::time::Duration;

use anyhow::{Context as _, Result, ensure};
use kelson_testkit::autoscaled::{self, FILE, OBJECT};
use kelson_testkit::containers::{self, Container, LanCluster, LanHost};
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
fn deploy(hosts: &[LanHost], metric: &str, delay: &str) -> Result<(LanCluster, Vec<SocketAddr>)> {
    let cluster = LanCluster::start(hosts)?;
    let image = autoscaled::push_image(&cluster.registry)?;
    let policy = format!("min: 0, max: 20, {metric}, scaleDownAfter: 3s");
    let manifest = autoscaled::manifest(&image, delay, &policy);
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
    let (mut cluster, ingresses) = deploy(&hosts, "concurrency: 1", "500ms")?;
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
    let (cluster, ingresses) = deploy(&hosts, "concurrency: 1", "500ms")?;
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
    let timeline = cli.ok(&["timeline", OBJECT])?;
    assert!(!timeline.contains("is down"), "{timeline}");
    Ok(())
}

#[test]
#[ignore = "slow: cargo xtask test --suite autoscale"]
fn slow_autoscale_a_scale_down_lets_long_requests_finish() -> Result<()> {
    if !containers::enter() {
        return Ok(());
    }
    let (cluster, ingresses) = deploy(&LanHost::create(1)?, "requestsPerSecond: 1", "40s")?;
    // A failed GET would be retried. The server rejects a POST after its delay.
    let post = || -> Result<String> {
        let (mut stream, mut response) = (TcpStream::connect(ingresses[0])?, String::new());
        stream.write_all(b"POST / HTTP/1.0\r\nHost: localhost\r\nContent-Length: 0\r\n\r\n")?;
        stream.read_to_string(&mut response)?;
        Ok(response)
    };
    std::thread::scope(|scope| {
        let requests = Vec::from_iter((0..20).map(|_| {
            std::thread::sleep(Duration::from_millis(250));
            scope.spawn(post)
        }));
        assert!(count(&cluster.cli)? > 1);
        for request in requests {
            let response = request.join().unwrap()?;
            assert!(response.contains("only GET and HEAD"), "{response}");
        }
        wait_for_count(&cluster.cli, 0)
    })
}

#[test]
#[ignore = "slow: cargo xtask test --suite autoscale"]
fn slow_autoscale_serves_again_before_the_task_of_a_lost_node_is_replaced() -> Result<()> {
    if !containers::enter() {
        return Ok(());
    }
    let hosts = LanHost::create(3)?;
    let (cluster, ingresses) = deploy(&hosts, "concurrency: 10", "0s")?;
    let (cli, repo) = (&cluster.cli, &cluster.repo);
    repo.edit(
        FILE,
        "  update:",
        "  unreachable: {replaceAfter: 1h}\n  update:",
    )?;
    cluster.settle(&repo.commit_edit(FILE, "min: 0", "min: 1", "keep one")?)?;
    wait_for_count(cli, 1)?;
    let task = Container::list(cli, "default", "elastic")?.remove(0).task;
    let lost = hosts
        .iter()
        .position(|it| task["address"] == it.address().to_string());
    let lost = lost.with_context(|| task.to_string())?;
    hosts[lost].disconnect()?;
    LanCluster::eventually("another node serves", || {
        traffic::page(ingresses[(lost + 1) % 3])
    })?;
    assert_eq!(count(cli)?, 2);
    Ok(())
}
