//! `services`: one commit with 10,000 Services of one task each, until all run on 1,000 agents.
//!
//! One member as a process, over TLS, with its log on disk, follows a repository; simulated
//! agents are in this process. The commit is made beforehand: the clock starts when the branch is
//! moved to it, as the last act of `git commit`. So reading 10,000 manifests, judging and planning
//! them is in it.

use std::time::{Duration, Instant};

use crate::{Cluster, Options, Trial, move_branch};
use anyhow::Result;
use kelson_load_generator::Plan;
use kelson_testkit::{Look, Members, TestRepo, wait_for};

/// Agents that share a connection.
const EACH: usize = 20;
/// Folders over which the manifests are spread.
const FOLDERS: usize = 100;
/// How long the first commit may take until it is known.
const PATIENCE: Duration = Duration::from_secs(60);
/// The time for each task that is aimed at, in ms: all run within 2 s.
const GOAL: f64 = 0.2;

pub(super) fn main() -> Result<()> {
    let sizes = [("agents", 1_000, 100), ("services", 10_000, 1_000)];
    let (options, [agents, services]) = Options::with_sizes(sizes)?;
    let scratch = options.scratch()?;
    let folder = tempfile::tempdir_in(&scratch)?;
    let repo = TestRepo::init_at(folder.path().join("repo"))?;
    let first = repo.commit_file("README.md", "Services will be here.\n", "nothing yet")?;
    for number in 0..services {
        let file = format!("kelson/team-{:02}/s{number}.yaml", number % FOLDERS);
        repo.write(&file, manifest(number))?;
    }
    let all = repo.commit("all services")?;
    repo.rewind(&first)?;

    let members = Members::following_in(
        tempfile::tempdir_in(&scratch)?,
        repo.path(),
        options.members,
    )?;
    let mut cluster = Cluster::with(members, Plan::new(agents, EACH))?;
    let address = cluster.address()?;
    wait_for("the first commit is known", PATIENCE, || {
        let path = "/v1/status?namespace=nowhere";
        let status = cluster
            .client
            .admin_client()
            .ask(&address, "GET", path, "")?;
        let observed = status.pointer("/source/observed");
        Ok(if observed.is_some_and(|observed| *observed == first) {
            Look::Found(())
        } else {
            Look::NotYet(status.to_string())
        })
    })?;
    let placed = cluster.wait_for(services as u64, |_| {
        let since = Instant::now();
        move_branch(repo.path(), &all)?;
        Ok(since)
    })?;
    let name = format!("{services} Services");
    let trial = Trial::new(&name, &cluster, placed, services as u64)?;
    let what = format!(
        "one commit with {services} Services of one task each, on {agents} simulated agents, {EACH} per connection; {options}, over TLS; timed from the branch update; peak memory is the member's"
    );
    Trial::publish("services", what, options, &[trial], GOAL)
}

fn manifest(number: usize) -> String {
    format!(
        "apiVersion: kelson/v1
kind: Service
metadata: {{name: s{number}, namespace: shop}}
spec:
  run: {{command: serve, args: [\"--port\", \"${{PORT}}\"]}}
  resources: {{cpus: 0.02, memory: 15Mi}}
  ports: [{{name: http}}]
"
    )
}
