//! `install`: the time from `kelson package install` to a client's first read, beside a shell
//! script that starts the same processes.
//!
//! The script runs the task's own start command in a copy of its files, with its environment and an
//! empty data directory. Both sides find the distribution in the download cache.

use std::fs;
use std::os::unix::process::CommandExt as _;
use std::path::{Path, PathBuf};
use std::process::Stdio;
use std::time::{Duration, Instant};

use anyhow::{Context as _, Result, ensure};
use kelson_testkit::{Dev, TestRepo, http, processes};
use serde_json::Value;
use tempfile::TempDir;

use crate::first_read::FirstRead;
use crate::{Measure, Options, Report, Series, Watch};

const DEADLINE: Duration = Duration::from_secs(900);
const IDLE: &str = "{apiVersion: kelson/v1, kind: Service, metadata: {name: idle}, \
                    spec: {instances: 0, run: {command: sleep}}}";

struct Package {
    name: &'static str,
    /// The port that clients use.
    port: &'static str,
    /// The start command of the server task.
    start: &'static str,
    goal_seconds: f64,
}

const PACKAGES: [Package; 2] = [
    Package {
        name: "cassandra",
        port: "cql",
        start: "exec python/bin/python3 node.py serve",
        goal_seconds: 120.0,
    },
    Package {
        name: "kafka",
        port: "kafka",
        // Without cluster DNS and virtual IPs, the broker listens on its service ports.
        start: "echo 127.0.0.1 localhost $(uname -n) broker-0.kafka.default.kelson-task.internal >hosts
                export JAVA_TOOL_OPTIONS=-Djdk.net.hosts.file=hosts PORT_QUORUM=9090 PORT_REPLICATION=9091
                exec bash kafka.sh serve",
        goal_seconds: 45.0,
    },
];

pub(super) fn main() -> Result<()> {
    let (options, [runs]) = Options::with_sizes([("runs", 5, 1)])?;
    let scratch = options.scratch()?;
    let what = format!("{runs} alternating runs per package, in the dev profile");
    let mut report = Report::new("install", what, options);
    for package in &PACKAGES {
        // Fills the download cache.
        install(package, &scratch)?;
        let [mut ours, mut theirs] = <[Series; 2]>::default();
        for _ in 0..runs {
            let (installed, task) = install(package, &scratch)?;
            let scripted = task.run_script(package, &scratch)?;
            report.note(format!(
                "{}: {installed:.2?} and {scripted:.2?}",
                package.name
            ));
            ours.push(installed);
            theirs.push(scripted);
        }
        let reference = Measure::of(format!("{}: shell script", package.name), &theirs);
        let measure = Measure::of(format!("{}: install to first read", package.name), &ours)
            .p50_at_most(package.goal_seconds * 1e3)
            .against(&reference);
        report.measures.push(measure.ratio_at_most(1.15));
        report.reference.push(reference);
    }
    report.publish_times()
}

/// Installs the package on a new idle cluster, and copies its server task.
fn install(package: &Package, scratch: &Path) -> Result<(Duration, TaskCopy)> {
    let folder = tempfile::tempdir_in(scratch)?;
    let repo = TestRepo::init_at(folder.path().join("repo"))?;
    let first = repo.commit_file("kelson/idle.yaml", IDLE, "first")?;
    let cache = std::env::var_os("KELSON_DEPENDENCY_CACHE")
        .map_or_else(|| scratch.join("dependencies"), PathBuf::from);
    let dev = Dev::builder()
        .repo(repo.path())
        .data_dir(folder.path().join("data"))
        .env("KELSON_DEPENDENCY_CACHE", cache.to_string_lossy())
        // Maven reads the machine's settings there.
        .env("HOME", std::env::var("HOME")?)
        .start()?;
    dev.settle(&first)?;
    // Waits for the built-in schedulers, as on a cluster that has been up for a while.
    let cli = dev.cli();
    cli.ok(&["package", "install", package.name, "--dry-run"])?;
    let watch = Watch::open(&http::Client::default(), dev.address(), "kinds=task")?;
    let mut client = FirstRead::start(package.name, scratch)?;
    rustix::fs::sync();

    let begun = Instant::now();
    cli.ok(&["package", "install", package.name])?;
    let (pid, port) = loop {
        let batch = watch.next(DEADLINE).with_context(|| dev.tail())?;
        let server = batch.rows_of("task").find_map(|task| {
            let port = task.get("ports")?.get(package.port)?.as_u64()?;
            Some((task.get("pid").and_then(Value::as_u64)?, port))
        });
        if let Some(server) = server {
            break server;
        }
    };
    client.read(port, pid).with_context(|| dev.tail())?;
    Ok((begun.elapsed(), TaskCopy::of(pid, port, scratch)?))
}

/// A task's files, without its data, and its environment.
struct TaskCopy {
    folder: TempDir,
    environment: Vec<(String, String)>,
    port: u64,
}

impl TaskCopy {
    fn of(pid: u64, port: u64, scratch: &Path) -> Result<Self> {
        let folder = tempfile::tempdir_in(scratch)?;
        let mut copy = kelson_testkit::command("sh");
        copy.args([
            "-ec",
            r#"for file in *; do [ "$file" = data ] || cp -RHp "$file" "$0"; done; mkdir "$0/data""#,
        ]);
        copy.arg(folder.path());
        let status = copy.current_dir(format!("/proc/{pid}/cwd")).status()?;
        ensure!(status.success(), "cannot copy the files of process {pid}");
        let environment = fs::read_to_string(format!("/proc/{pid}/environ"))?;
        let pairs = environment.split('\0').filter_map(|it| it.split_once('='));
        Ok(Self {
            environment: pairs.map(|(a, b)| (a.to_owned(), b.to_owned())).collect(),
            folder,
            port,
        })
    }

    fn run_script(self, package: &Package, scratch: &Path) -> Result<Duration> {
        let mut client = FirstRead::start(package.name, scratch)?;
        let mut script = kelson_testkit::command("sh");
        script.args(["-ec", package.start]).process_group(0);
        script.current_dir(self.folder.path());
        script.env_clear().envs(self.environment);
        script.stdout(Stdio::null()).stderr(Stdio::null());
        rustix::fs::sync();

        let begun = Instant::now();
        let mut server = script.spawn()?;
        let took = client.read(self.port, server.id().into());
        let took = took.map(|()| begun.elapsed());
        processes::kill_all(self.folder.path(), DEADLINE)?;
        server.wait()?;
        took
    }
}
