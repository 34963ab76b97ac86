//! PostgreSQL moves between two clusters, each on a host of its own, while a client writes.

use std::collections::BTreeSet;
use std::net::Ipv4Addr;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread::sleep;
use std::time::{Duration, Instant};

use anyhow::{Context as _, Result, ensure};
use kelson_testkit::containers::{self, LanCluster, LanHost, Registry};
use kelson_testkit::programs::{self, Package};
use kelson_testkit::{Members, TestRepo, command, two_tier};
use serde_json::Value;

use crate::cluster::text;
use crate::images::manifest;

const NAMES: [&str; 2] = ["eu", "us"];
const MAX_PAUSE: Duration = Duration::from_secs(15);

/// It takes two seconds to exit, so that a test can hit the switch.
const ENTRYPOINT: &str = r#"if [ ! -d "$PGDATA" ]; then
  initdb --no-sync --username postgres
  echo 'host all all all trust' >>"$PGDATA/pg_hba.conf"
fi
postgres -h 0.0.0.0 -k /tmp & server=$!
trap 'kill -INT $server; wait $server; sleep 2; exit 0' INT
wait $server"#;

struct Site {
    members: Members,
    address: Ipv4Addr,
}

impl Site {
    fn start(host: LanHost, repo: &TestRepo, registry: &Registry) -> Result<Self> {
        let (insecure, address) = (["--insecure-registry", registry.address()], host.address());
        let mut members = Members::on_hosts(&programs::kelson()?, &[host], repo.path(), &insecure)?;
        let flags = format!("--address {address} --ingress {address}:80 --dns-upstream none");
        members.join_agent(&Vec::from_iter(flags.split(' ').chain(insecure)))?;
        Ok(Self { members, address })
    }

    fn connect(&self, own: &str, name: &str, other: &Self) -> Result<()> {
        let (cli, file) = (self.members.cli(), tempfile::NamedTempFile::new()?);
        let token = (other.members).token(&["--role", "reader", "--name", own, "-A"])?;
        std::fs::write(file.path(), token)?;
        let url = format!("url=https://{}", other.members.address(0)?);
        let token = format!("token=@{}", file.path().display());
        cli.ok(&["config", "set", "cluster", own, "self=true"])?;
        cli.ok(&["config", "set", "cluster", name, &url, &token])
            .map(drop)
    }

    /// Waits until the status of the Environment passes a test.
    fn until(&self, what: &str, test: impl Fn(&Value) -> bool) -> Result<()> {
        LanCluster::eventually(what, || {
            let status = self.members.cli().status()?;
            let mut sources = status["sources"].as_array().into_iter().flatten();
            let source = sources.find(|it| text(it, "/name") == "Environment/prod");
            ensure!(source.is_some_and(&test), "{source:?}");
            Ok(())
        })
    }

    fn until_running(&self, revision: &str) -> Result<()> {
        self.until("it runs in the named cluster", |it| {
            ["/applied", "/health", "/cluster/role"].map(|field| text(it, field))
                == [revision, "Healthy", "owner"]
        })
    }

    fn crash(&mut self) -> Result<()> {
        self.members.kill(0)?;
        self.members.kill_agent(0)?;
        sleep(Duration::from_secs(5));
        self.members.run(0)?;
        self.members.run_agent(0)
    }
}

fn sql(package: &Package, address: Ipv4Addr, statement: &str) -> Result<String> {
    let url = format!("postgres://postgres@{address}/postgres?connect_timeout=2");
    let output = command(package.file("usr/lib/postgresql/15/bin/psql"))
        .env("LD_LIBRARY_PATH", package.library_path())
        .args([url.as_str(), "-Atc", statement])
        .output()?;
    ensure!(output.status.success(), "{output:?}");
    Ok(String::from_utf8(output.stdout)?)
}

/// Inserts through both ingresses in turn. Returns the acknowledged rows, each with its time.
fn write(package: &Package, addresses: [Ipv4Addr; 2], done: &AtomicBool) -> Vec<(usize, Instant)> {
    let rows = (0..).take_while(|_| !done.load(Ordering::Relaxed));
    let insert = |row: usize| {
        sleep(Duration::from_millis(20));
        let statement = format!("insert into writes values ({row})");
        sql(package, addresses[row % 2], &statement).ok()?;
        Some((row, Instant::now()))
    };
    rows.filter_map(insert).collect()
}

fn assign(repo: &TestRepo, cluster: &str) -> Result<String> {
    let spec = format!("overlay: app, cluster: {cluster}");
    repo.commit_file(
        "kelson/prod.yaml",
        manifest("Environment", "prod", &spec),
        cluster,
    )
}

/// Moves it to the site `to`. A `crash` has a site, and the source's message at which that fails.
fn relocate(
    repo: &TestRepo,
    sites: &mut [Site; 2],
    package: &Package,
    (to, crash): (usize, Option<(usize, &str)>),
) -> Result<()> {
    let revision = assign(repo, NAMES[to])?;
    if let Some((side, phase)) = crash {
        sites[1 - to].until(phase, |it| text(it, "/cluster/message").contains(phase))?;
        sites[side].crash()?;
    }
    sites[to].until_running(&revision)?;
    ensure!(
        sites[1 - to]
            .members
            .cli()
            .running("Service/db")?
            .is_empty()
    );
    LanCluster::eventually("both ingresses lead to the database", || {
        (sites.iter()).try_for_each(|it| sql(package, it.address, "select 1").map(drop))
    })
}

#[test]
fn slow_delivery_postgresql_moves_there_and_back_through_crashes_and_loses_no_write() -> Result<()>
{
    if !containers::enter() {
        return Ok(());
    }
    let package = Package::find("postgresql")?.context("PostgreSQL is unavailable")?;
    let hosts = LanHost::create(2)?;
    let (registry, repo) = (Registry::on(LanHost::BRIDGE)?, TestRepo::init()?);
    let image = two_tier::database_image(&package, &[])?
        .env("PGHOST=/tmp")
        .env("PGDATA=/data/db")
        .entrypoint(&["sh", "-ec", ENTRYPOINT])
        .push(&registry, "postgres:15")?
        .reference;
    repo.commit_file("kelson/README.md", "", "begin")?;
    let start = |host| Site::start(host, &repo, &registry);
    let mut sites = [start(hosts[0])?, start(hosts[1])?];
    for (own, other) in [(0, 1), (1, 0)] {
        sites[own].connect(NAMES[own], NAMES[other], &sites[other])?;
    }
    let db = format!(
        "run: {{image: '{image}'}}, resources: {{cpus: 0.1, memory: 256Mi}}, \
         readiness: {{command: {{command: pg_isready}}, interval: 200ms}}, \
         ports: [{{name: sql, containerPort: 5432}}], update: {{minHealthyTime: 100ms}}, \
         volumes: [{{name: data, size: 512Mi, path: /data}}]"
    );
    let route = "tcp: [{listen: 5432, service: db, port: sql}]";
    repo.write("kelson/base/db.yaml", manifest("Service", "db", &db))?;
    repo.write("kelson/base/route.yaml", manifest("Route", "db", route))?;
    repo.write(
        "kelson/app.yaml",
        manifest("Overlay", "app", "bases: [base]"),
    )?;
    sites[0].until_running(&assign(&repo, "eu")?)?;
    let addresses = sites.each_ref().map(|it| it.address);
    let create = "create table if not exists writes (id int primary key)";
    LanCluster::eventually("the table exists", || sql(&package, addresses[0], create))?;

    let (early, late) = ("is moving", "switching");
    let crashes = [
        (1, Some((0, early))),
        (0, Some((0, early))),
        (1, Some((1, late))),
        (0, Some((1, late))),
    ];
    let done = AtomicBool::new(false);
    let (undisturbed, acknowledged) = std::thread::scope(|scope| {
        let writer = scope.spawn(|| write(&package, addresses, &done));
        let mut run = |moves: &[(usize, Option<(usize, &str)>)]| {
            sleep(Duration::from_secs(1));
            let mut all = moves.iter();
            all.try_for_each(|it| relocate(&repo, &mut sites, &package, *it))?;
            sleep(Duration::from_secs(1));
            anyhow::Ok(Instant::now())
        };
        let outcome = run(&[(1, None), (0, None)]).and_then(|end| run(&crashes).map(|_| end));
        done.store(true, Ordering::Relaxed);
        (outcome, writer.join().unwrap())
    });
    let undisturbed = undisturbed?;

    let stored = sql(&package, addresses[0], "table writes")?;
    let stored = BTreeSet::from_iter(stored.lines().map(|it| it.parse::<usize>().unwrap()));
    let lost = Vec::from_iter(acknowledged.iter().filter(|it| !stored.contains(&it.0)));
    assert!(
        lost.is_empty() && stored.len() > 20,
        "{lost:?} of {}",
        stored.len()
    );
    let calm = acknowledged.windows(2).filter(|it| it[1].1 < undisturbed);
    let pause = calm.map(|it| it[1].1 - it[0].1).max().unwrap();
    eprintln!("without a crash, writes paused for up to {pause:?}");
    assert!(pause < MAX_PAUSE);
    Ok(())
}
