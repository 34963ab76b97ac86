//! The application: web containers queue each write in Redis, and a worker processes the queue.

use std::io::{Read as _, Write as _};
use std::path::Path;
use std::time::Duration;

use anyhow::{Context as _, Result, ensure};
use kelson_testkit::containers::{ImageBuilder, LanHost};
use kelson_testkit::programs::Package;
use kelson_testkit::{S3Store, status};

use crate::cluster::{Cluster, eventually};
use crate::databases::{self, DATABASES};
use crate::total_loss;

pub(crate) const WEB_INSTANCES: usize = 6;
const MANIFEST: &str = "kelson/application.yaml";
const DISK_FILLER: &str = "kelson/filler.yaml";
/// Uses two virtual IPs without retries: one with many endpoints, and the database's.
const WRITE: &str = r#"#!/bin/sh
read -r id
reply=$(printf 'GET / HTTP/1.0\r\n\r\n' | nc -w 4 web 80 2>&1)
case $reply in
*200\ OK*) reply=$(printf 'RPUSH queue %s\r\nQUIT\r\n' "$id" | nc -w 4 db 6379 2>&1) step=db ;;
*) step=web ;;
esac
case $reply in
:*) printf 'Status: 200 OK\r\nContent-Length: 6\r\n\r\nstored' ;;
*) printf 'Status: 500 Failed\r\n\r\n%s to %s: %s' "$KELSON_HOST_ADDRESS" $step "$reply" ;;
esac
"#;

pub(crate) struct Application {
    /// The host with the database's volume.
    pub(crate) database: usize,
    /// Present with the replicated databases.
    pub(crate) store: Option<S3Store>,
    image: String,
    release: u32,
}

impl Application {
    pub(crate) fn deploy(cluster: &Cluster, database: usize, psql: Option<&Path>) -> Result<Self> {
        let redis = Package::find("redis-server")?.context("Redis is unavailable")?;
        let mut image = ImageBuilder::busybox()?
            .program(redis.file("usr/bin/redis-server"), "/bin/redis-server")?
            .file("/www/index.html", "up", 0o644)?
            .file("/www/cgi-bin/write", WRITE, 0o755)?;
        let url = format!("git://{}{}", LanHost::BRIDGE, cluster.repo.path().display());
        // The short interval stands in for a webhook.
        cluster.cli.ok(&[
            "source",
            "add",
            "shop",
            &url,
            "--all-kinds",
            "--interval",
            "5s",
            "--spec",
            psql.map_or("{}", |_| crate::pager::SOURCE_SPEC),
        ])?;
        let mut manifest = include_str!("application.yaml").to_owned();
        let mut store = None;
        if let Some(psql) = psql {
            store = Some(total_loss::add_store(cluster)?);
            DATABASES.iter().try_for_each(|it| it.install(cluster))?;
            image = databases::add_clients(image, psql)?;
            manifest = manifest
                .replace("path: /data", "path: /data, backup: {store: offsite}")
                .replace("RELEASE:", &format!("{}, RELEASE:", databases::SECRETS));
        }
        let image = image.push(&cluster.registry, "shop:1")?.reference;
        let manifest = manifest
            .replace("IMAGE", &image)
            .replace("DATABASE_NODE", &cluster.hosts[database].name);
        cluster.repo.commit_file(MANIFEST, manifest, "deploy")?;
        eventually("the application is healthy", || check_settled(cluster))?;
        Ok(Self {
            database,
            store,
            image,
            release: 0,
        })
    }

    /// Returns once the rollout of a new release has begun.
    pub(crate) fn roll_out(&mut self, cluster: &Cluster) -> Result<()> {
        let [old, new] = [0, 1].map(|it| format!("release-{}", self.release + it));
        self.release += 1;
        await_applied(
            cluster,
            &cluster.repo.commit_edit(MANIFEST, &old, &new, "release")?,
        )
    }

    /// Starts a container beside the database that fills its writable layer after a SIGUSR1.
    pub(crate) fn add_disk_filler(&self, cluster: &Cluster) -> Result<()> {
        let fill = "while sleep 0.2; do dd if=/dev/zero bs=1M count=10 >>/tmp/log 2>&-; done";
        let manifest = serde_json::json!({
            "apiVersion": "kelson/v1", "kind": "Service", "metadata": {"name": "filler"},
            "spec": {
                "run": {"image": self.image, "command": "sh", "args": [
                    "-c", format!("trap exit TERM; trap '{fill}' USR1; sleep 9999 & wait"), "drill-filler"]},
                "resources": {"disk": "10Mi", "memory": "1Gi"},
                "placement": {"constraints": [
                    {"attribute": "machine", "is": cluster.hosts[self.database].name}]},
            },
        });
        cluster
            .repo
            .commit_file(DISK_FILLER, manifest.to_string(), "add the filler")?;
        eventually("the filler runs", || check_settled(cluster))
    }
}

fn await_applied(cluster: &Cluster, revision: &str) -> Result<()> {
    eventually("the commit is applied", || {
        let now = cluster.cli.status()?;
        ensure!(
            status::source_is(&now, "applied", revision),
            "{}",
            now["source"]
        );
        Ok(())
    })
}

/// Fails unless status reports the newest commit as complete, and no problem.
pub(crate) fn check_settled(cluster: &Cluster) -> Result<()> {
    let now = cluster.cli.status()?;
    ensure!(
        status::source_is(&now, "applied", &cluster.repo.head()?),
        "{}",
        now["source"]
    );
    for name in ["Service/db", "Service/web", "Service/worker", "Route/site"] {
        ensure!(status::object(&now, name).is_some(), "{}", now["source"]);
    }
    for object in status::objects(&now)
        .iter()
        .filter(|it| it["kind"] != "Source")
    {
        // A Stateful reports no desired number of tasks.
        let is_healthy_stateful = object["kind"] == "Stateful" && object["health"] == "Healthy";
        ensure!(is_healthy_stateful || status::is_well(object), "{object}");
    }
    ensure!(
        now["networkProblems"].is_null(),
        "{}",
        now["networkProblems"]
    );
    cluster.check_agents()
}

/// The IDs in one of the database's lists: `queue` or `done`.
pub(crate) fn stored(cluster: &Cluster, list: &str) -> Result<Vec<u64>> {
    let task = cluster
        .ready("db")?
        .pop()
        .context("the database is not ready")?;
    let port = u16::try_from(task["ports"]["redis"].as_u64().unwrap())?;
    let node = cluster
        .hosts
        .iter()
        .find(|it| task["address"] == it.address && it.is_on());
    let node = node.context("the database's node is off")?;
    let (mut stream, mut reply) = (node.connect(&node.address, port)?, String::new());
    stream.set_read_timeout(Some(Duration::from_secs(30)))?;
    write!(stream, "LRANGE {list} 0 -1\r\nQUIT\r\n")?;
    stream.read_to_string(&mut reply)?;
    ensure!(
        reply.starts_with('*') && reply.ends_with("+OK\r\n"),
        "{reply}"
    );
    Ok(reply.lines().filter_map(|it| it.parse().ok()).collect())
}
