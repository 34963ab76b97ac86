//! Moves PostgreSQL between two clusters while a client outside both writes to it.

use std::collections::BTreeSet;
use std::net::Ipv4Addr;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use anyhow::{Context as _, Result, ensure};
use kelson_testkit::containers::{LanCluster, Registry};
use kelson_testkit::programs::Package;
use kelson_testkit::{TestRepo, command, two_tier};
use parking_lot::Mutex;

use super::site::{EU, NAMES, Site, US};
use crate::cluster::text;
use crate::images::manifest;

const ENVIRONMENT: &str = "orders";
const WRITE_INTERVAL: Duration = Duration::from_millis(20);

/// Once the file `linger` exists, it exits slowly, so that a crash can hit the switch.
const ENTRYPOINT: &str = r#"if [ ! -d "$PGDATA" ]; then
  initdb --no-sync --username postgres
  echo 'host all all all trust' >>"$PGDATA/pg_hba.conf"
fi
postgres -h 0.0.0.0 -k /tmp & server=$!
trap 'kill -INT $server; wait $server; test ! -e /data/db/linger || sleep 5; exit 0' INT
wait $server"#;

/// Parts of the source's message: from the offer on, and from when it stops the tasks.
const EARLY: &str = "is moving";
const LATE: &str = "switching";

/// A site that fails, and the source's message at which it does.
type Crash = (usize, &'static str);

/// The GiB of further rows that the first two moves carry, to measure their pause.
pub(super) fn ballast() -> Result<u64> {
    let size = std::env::var("KELSON_MOVE_GIB").map_or(Ok(0), |it| it.parse());
    size.context("KELSON_MOVE_GIB must be a whole number")
}

/// Inserts rows through both ingresses in turn.
struct Client {
    package: Package,
    addresses: [Ipv4Addr; 2],
    /// Each acknowledged row, with its time.
    acknowledged: Mutex<Vec<(usize, Instant)>>,
    is_done: AtomicBool,
}

impl Client {
    fn sql(&self, site: usize, statement: &str) -> Result<String> {
        let address = self.addresses[site];
        let url = format!("postgres://postgres@{address}/postgres?connect_timeout=2");
        let output = command(self.package.file("usr/lib/postgresql/15/bin/psql"))
            .env("LD_LIBRARY_PATH", self.package.library_path())
            .args([url.as_str(), "-Atc", statement])
            .output()?;
        ensure!(output.status.success(), "{output:?}");
        Ok(String::from_utf8(output.stdout)?)
    }

    fn write(&self) {
        for row in (0..).take_while(|_| !self.is_done.load(Ordering::Relaxed)) {
            std::thread::sleep(WRITE_INTERVAL);
            let statement = format!("insert into writes values ({row})");
            if self.sql(row % 2, &statement).is_ok() {
                self.acknowledged.lock().push((row, Instant::now()));
            }
        }
    }

    /// Waits for further acknowledged writes through each of these sites.
    fn until_writing(&self, sites: &[usize]) -> Result<()> {
        let before = self.acknowledged.lock().len();
        LanCluster::eventually("writes are acknowledged", || {
            let all = self.acknowledged.lock();
            for site in sites {
                let own = all[before..].iter().filter(|it| it.0 % 2 == *site);
                ensure!(own.count() >= 5, "too few through {}", NAMES[*site]);
            }
            Ok(())
        })
    }

    /// Adds a table of the size of [`ballast`], and writes it out.
    fn add_ballast(&self) -> Result<()> {
        // A page of 8 KiB holds seven of these rows.
        let rows = ballast()? * 7 * (1 << 17);
        let create = format!(
            "create table ballast as \
             select id, repeat(md5(id::text), 32) from generate_series(1, {rows}) id"
        );
        let steps = [create.as_str(), "vacuum analyze ballast", "checkpoint"];
        steps.iter().try_for_each(|it| self.sql(EU, it).map(drop))
    }

    fn longest_pause(&self) -> Option<Duration> {
        let all = self.acknowledged.lock();
        all.windows(2).map(|it| it[1].1 - it[0].1).max()
    }

    fn check_that_no_write_is_lost(&self) -> Result<()> {
        let stored = self.sql(EU, "table writes")?;
        let stored: BTreeSet<usize> = stored.lines().map(str::parse).collect::<Result<_, _>>()?;
        let all = self.acknowledged.lock();
        let lost = Vec::from_iter(all.iter().map(|it| it.0).filter(|it| !stored.contains(it)));
        ensure!(lost.is_empty(), "lost {lost:?} of {} writes", all.len());
        Ok(())
    }
}

fn write_database(repo: &TestRepo, registry: &Registry, package: &Package) -> Result<()> {
    let image = two_tier::database_image(package, &[])?
        .env("PGHOST=/tmp")
        .env("PGDATA=/data/db")
        .entrypoint(&["sh", "-ec", ENTRYPOINT])
        .push(registry, "postgres:15")?
        .reference;
    let size = 512 + ballast()? * 3072;
    let db = format!(
        "run: {{image: '{image}'}}, resources: {{cpus: 0.1, memory: 256Mi}}, \
         readiness: {{command: {{command: pg_isready}}, interval: 200ms}}, \
         ports: [{{name: sql, containerPort: 5432}}], update: {{minHealthyTime: 100ms}}, \
         stop: {{grace: 30s}}, volumes: [{{name: data, size: {size}Mi, path: /data}}]"
    );
    let route = "tcp: [{listen: 5432, service: db, port: sql}]";
    let overlay = "bases: [database], namespace: orders";
    repo.write("kelson/database/db.yaml", manifest("Service", "db", &db))?;
    repo.write("kelson/database/route.yaml", manifest("Route", "db", route))?;
    repo.write("kelson/db.yaml", manifest("Overlay", "db", overlay))
}

/// Pushes the commit that names a site.
fn assign(repo: &TestRepo, site: usize) -> Result<String> {
    let spec = format!("overlay: db, cluster: {}", NAMES[site]);
    let environment = manifest("Environment", ENVIRONMENT, &spec);
    let revision = repo.commit_file("kelson/orders.yaml", environment, NAMES[site])?;
    repo.git(&["push", "-q", "origin", "main"])?;
    Ok(revision)
}

/// Moves it to the site `to`, and waits until both ingresses lead there.
fn relocate(
    repo: &TestRepo,
    sites: &mut [Site; 2],
    client: &Client,
    (to, crash): (usize, Option<Crash>),
) -> Result<()> {
    let (revision, from) = (assign(repo, to)?, 1 - to);
    if let Some((side, phase)) = crash {
        let has_begun = |it: &serde_json::Value| text(it, "/cluster/message").contains(phase);
        sites[from].until(ENVIRONMENT, phase, has_begun)?;
        sites[side].crash()?;
    }
    sites[to].until_running(ENVIRONMENT, &revision)?;
    let left = sites[from].cli().running("Service/db")?;
    ensure!(left.is_empty(), "it runs in both clusters: {left:?}");
    client.until_writing(&[EU, US])
}

/// Deploys the database, and moves it there and back three times: undisturbed, with crashes of the
/// source and the target early in the move, and with crashes during the switch.
pub(super) fn there_and_back(
    repo: &TestRepo,
    registry: &Registry,
    sites: &mut [Site; 2],
) -> Result<()> {
    let client = Client {
        package: Package::find("postgresql")?.context("PostgreSQL is unavailable")?,
        addresses: sites.each_ref().map(|it| it.address),
        acknowledged: Mutex::default(),
        is_done: AtomicBool::new(false),
    };
    write_database(repo, registry, &client.package)?;
    sites[EU].until_running(ENVIRONMENT, &assign(repo, EU)?)?;
    let create = "create table if not exists writes (id int primary key)";
    LanCluster::eventually("the table exists", || client.sql(EU, create))?;
    client.add_ballast()?;

    let mut run = || -> Result<()> {
        client.until_writing(&[EU])?;
        for to in [US, EU] {
            relocate(repo, sites, &client, (to, None))?;
        }
        let pause = client.longest_pause().context("no writes")?;
        let size = client.sql(EU, "select pg_size_pretty(pg_database_size('postgres'))")?;
        eprintln!(
            "moving a database of {} paused writes for {pause:?}",
            size.trim()
        );

        client.sql(EU, "drop table ballast")?;
        client.sql(EU, "copy (select 1) to '/data/db/linger'")?;
        for (to, crash) in [
            (US, (EU, EARLY)),
            (EU, (EU, EARLY)),
            (US, (US, LATE)),
            (EU, (US, LATE)),
        ] {
            let what = || format!("moving to {} with the crash {crash:?}", NAMES[to]);
            relocate(repo, sites, &client, (to, Some(crash))).with_context(what)?;
        }
        Ok(())
    };
    std::thread::scope(|scope| {
        scope.spawn(|| client.write());
        let outcome = run();
        client.is_done.store(true, Ordering::Relaxed);
        outcome
    })?;
    client.check_that_no_write_is_lost()
}
