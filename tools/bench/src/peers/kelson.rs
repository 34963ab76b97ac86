//! Kelson's side: `kelson dev` for real processes, and simulated agents for scheduling.

use std::path::Path;
use std::time::{Duration, Instant};

use anyhow::{Result, ensure};
use kelson_load_generator::Plan;
use kelson_testkit::processes::Process;
use kelson_testkit::{Dev, Look, Members, TestRepo, wait_for};
use serde_json::{Value, json};
use tempfile::TempDir;

use super::runner::Runner;
use crate::Cluster;

const AGENTS_PER_CONNECTION: usize = 20;
const TASKS_PER_SERVICE: usize = 100;
const DEADLINE: Duration = Duration::from_secs(60);
/// Lets the followers load their schedulers and the agents finish attaching.
const PAUSE: Duration = Duration::from_secs(2);

/// `kelson dev` on an empty data directory, with the shared compile cache.
pub(crate) struct Kelson {
    dev: Dev,
    repo: TestRepo,
    _directory: TempDir,
}

impl Kelson {
    pub(crate) fn start(scratch: &Path) -> Result<Self> {
        let directory = tempfile::tempdir_in(scratch)?;
        let repo = new_repo(directory.path())?;
        let dev = Dev::builder()
            .repo(repo.path())
            .args(["--agent-cpus", "1000", "--agent-memory", "1Ti"])
            .data_dir(directory.path().join("data"))
            .start()?;
        Ok(Self {
            dev,
            repo,
            _directory: directory,
        })
    }
}

impl Runner for Kelson {
    fn submit(&self, name: &str, script: &str, count: usize) -> Result<Instant> {
        let spec = json!({
            "instances": count,
            "run": {"command": "/bin/sh", "args": ["-c", script]},
            "resources": {"cpus": 1, "memory": "64Mi"},
        });
        write_service(&self.repo, name, &spec)?;
        commit(&self.repo)
    }

    fn processes(&self) -> Vec<Process> {
        self.dev.processes()
    }

    fn log_tail(&self) -> String {
        self.dev.tail()
    }
}

/// Returns the time from `git commit` until all tasks run on a new cluster of simulated agents.
pub(crate) fn commit_to_running(
    scratch: &Path,
    members: usize,
    agents: usize,
    tasks: usize,
) -> Result<Duration> {
    let directory = tempfile::tempdir_in(scratch)?;
    let repo = new_repo(directory.path())?;
    let members = Members::following_in(tempfile::tempdir_in(scratch)?, repo.path(), members)?;
    let mut cluster = Cluster::with(members, Plan::new(agents, AGENTS_PER_CONNECTION))?;
    let (address, first) = (cluster.address()?, repo.head()?);
    cluster.client.wait_for_kind(&address, "Service")?;
    wait_for("the first commit is observed", DEADLINE, || {
        let path = "/v1/status?namespace=nowhere";
        let status = cluster
            .client
            .admin_client()
            .ask(&address, "GET", path, "")?;
        let observed = status.pointer("/source/observed").and_then(Value::as_str);
        Ok(if observed == Some(first.as_str()) {
            Look::Found(())
        } else {
            Look::NotYet(status.to_string())
        })
    })?;
    for offset in (0..tasks).step_by(TASKS_PER_SERVICE) {
        let instances = TASKS_PER_SERVICE.min(tasks - offset);
        let spec = json!({
            "instances": instances,
            "run": {"command": "serve"},
            "resources": {"cpus": 0.02, "memory": "15Mi"},
        });
        write_service(&repo, &format!("s{offset}"), &spec)?;
    }
    rustix::fs::sync();
    std::thread::sleep(PAUSE);
    let placed = cluster.wait_for(tasks as u64, |_| commit(&repo))?;
    let running = cluster.fleet.board().tally(Instant::now()).acknowledged;
    ensure!(
        running == tasks as u64,
        "{running} tasks started instead of {tasks}"
    );
    Ok(placed.took())
}

fn new_repo(directory: &Path) -> Result<TestRepo> {
    let repo = TestRepo::init_at(directory.join("repo"))?;
    repo.commit_file("README.md", "Benchmark workloads.\n", "initial commit")?;
    Ok(repo)
}

fn write_service(repo: &TestRepo, name: &str, spec: &Value) -> Result<()> {
    let service = json!({
        "apiVersion": "kelson/v1",
        "kind": "Service",
        "metadata": {"name": name},
        "spec": spec,
    });
    repo.write(&format!("kelson/{name}.yaml"), service.to_string())
}

/// Stages and commits the working tree, and returns when `git commit` was started.
fn commit(repo: &TestRepo) -> Result<Instant> {
    repo.git(&["add", "--all"])?;
    let started = Instant::now();
    repo.git(&["commit", "--quiet", "--message", "add workloads"])?;
    Ok(started)
}
