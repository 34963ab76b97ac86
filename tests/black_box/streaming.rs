//! `examples/streaming`: one commit runs on two clusters with different nodes and zones.

use std::collections::BTreeSet;
use std::os::unix::fs::PermissionsExt as _;
use std::path::Path;
use std::time::Duration;

use anyhow::{Context as _, Result, ensure};
use kelson_testkit::processes::{self, Signal};
use kelson_testkit::{Cli, Look, Members, TestRepo, http, programs, skip, status, wait_for};
use serde_json::{Value, json};

const EXAMPLE: &str = "examples/streaming";
/// Long enough for the downloads of a first run.
const DEPLOYING: Duration = Duration::from_secs(900);
const COUNTING: Duration = Duration::from_secs(420);
const REQUEST: Duration = Duration::from_secs(60);

fn eventually(what: &str, limit: Duration, mut check: impl FnMut() -> Result<()>) -> Result<()> {
    wait_for(what, limit, || {
        Ok(check().map_or_else(
            |error| {
                std::thread::sleep(Duration::from_secs(2));
                Look::NotYet(format!("{error:#}"))
            },
            Look::Found,
        ))
    })
}

struct Cluster {
    members: Members,
    cli: Cli,
    agents: usize,
}

impl Cluster {
    /// Starts a control plane without agents, and adds its key to the recipients.
    fn start(repo: &TestRepo, virtual_ips: &str) -> Result<Self> {
        let members = Members::following(repo.path(), 1)?;
        let cli = Cli::new(programs::kelson()?, Some(members.addresses()), repo.path());
        let cli = cli.with_credentials(members.credentials());
        eventually("the cluster has a key", REQUEST, || {
            cli.ok(&["virtual-ips", "set-range", virtual_ips, "--yes"])?;
            let key = cli.ok(&["secret", "keys", "--public"])?;
            let others = repo.read("secrets/recipients").unwrap_or_default();
            repo.write("secrets/recipients", others + &key)
        })?;
        repo.commit("Add a cluster's key")?;
        Ok(Self {
            members,
            cli,
            agents: 0,
        })
    }

    /// Adds one agent per zone.
    fn add_agents(&mut self, program: &Path, zones: &[&str], size: [&str; 4]) -> Result<()> {
        self.members.install(program);
        for zone in zones {
            let zone = format!("zone={zone}");
            let flags = ["--stop-tasks", "--disk", "20Gi", "--attribute", &zone];
            self.members.join_agent(&[&flags[..], &size].concat())?;
            self.agents += 1;
        }
        eventually("the agents have joined", REQUEST, || {
            let agents = self.cli.json(&["agents"])?;
            ensure!(agents["items"][self.agents - 1].is_object());
            ensure!(!agents.to_string().contains("runtime.java"), "{agents}");
            Ok(())
        })
    }

    /// Adds the status and the logs to a failure.
    fn verify(&self, revision: &str) -> Result<()> {
        self.check(revision).with_context(|| {
            let logs = ["count", "schema", "spark", "spark-workers"];
            let logs = logs.map(|it| vec!["logs", it, "-n", "data", "--lines", "40"]);
            let others = [vec!["logs", "web", "-n", "site"], vec!["status", "-A"]];
            let outcomes = logs.iter().chain(&others).map(|it| self.cli.run(it));
            String::from_iter(outcomes.flatten().map(|it| format!("{it}\n")))
        })
    }

    fn check(&self, revision: &str) -> Result<()> {
        eventually("everything is healthy", DEPLOYING, || {
            let now = self.cli.json(&["status", "-A"])?;
            ensure!(status::source_is(&now, "applied", revision), "{now}");
            for name in ["Service/web", "Service/count"] {
                let object = status::object(&now, name).context(name)?;
                ensure!(status::is_well(object), "{object}");
            }
            Ok(())
        })?;
        let web = self.cli.json(&["endpoints", "web", "-n", "site"])?;
        let url = |index: usize| {
            let port = &web["items"][0]["endpoints"][index]["ports"][0]["hostPort"];
            format!("http://127.0.0.1:{port}/")
        };
        let rounds = [
            (
                "To be, or not to be",
                json!({"to": 2, "be": 2, "or": 1, "not": 1}),
            ),
            (
                "be quick",
                json!({"to": 2, "be": 3, "or": 1, "not": 1, "quick": 1}),
            ),
        ];
        for (text, expected) in rounds {
            let answer = http::Client::default().post(&url(0), text, REQUEST)?;
            ensure!(answer.status == 202, "{}", answer.body);
            eventually("the other server shows the totals", COUNTING, || {
                let totals: Value = serde_json::from_str(&http::get(&url(1), REQUEST)?.body)?;
                ensure!(totals == expected, "{totals}");
                Ok(())
            })?;
        }
        // Each agent is its own zone.
        let tasks = self.cli.json(&["tasks", "web", "-n", "site"])?;
        let tasks = tasks["items"].as_array().context("no tasks")?;
        let agents = BTreeSet::from_iter(tasks.iter().map(|it| it["agent"].to_string()));
        ensure!(agents.len() == 2, "the web servers share a zone: {tasks:?}");
        // The stream would use any number of workers.
        eventually("the quota blocks a second worker", REQUEST, || {
            let why = self.cli.ok(&["why", "spark-workers", "-n", "data"])?;
            ensure!(why.contains("Limit: namespace data"), "{why}");
            Ok(())
        })
    }
}

impl Drop for Cluster {
    /// An agent that gets SIGTERM removes its routes and firewall rules.
    fn drop(&mut self) {
        let agents = Vec::from_iter((0..self.agents).filter_map(|it| self.members.agent_pid(it)));
        let tasks = self.cli.json(&["tasks", "-A"]).unwrap_or_default();
        for agent in &agents {
            let _ = processes::signal(*agent, Signal::TERM);
        }
        // Kafka and Cassandra need not use their grace periods.
        let tasks = tasks["items"].as_array().into_iter().flatten();
        let running = tasks.filter(|it| it["state"] == "running");
        for pid in running.filter_map(|it| u32::try_from(it["pid"].as_u64()?).ok()) {
            let _ = processes::signal(pid, Signal::KILL);
        }
        let stopped = eventually("the agents have stopped", REQUEST, || {
            ensure!(!agents.iter().any(|it| processes::is_alive(*it)));
            Ok(())
        });
        if let Err(error) = stopped {
            eprintln!("{error:#}");
        }
    }
}

/// Writes a `kelson` for agents that keeps the user's configuration of pip and Maven, and shares
/// the downloads of `kelson package test`. Its `PATH` has every program but Java and Maven.
fn write_wrapper(file: &Path) -> Result<()> {
    let links = file.with_file_name("bin");
    std::fs::create_dir(&links)?;
    for folder in ["/usr/sbin", "/usr/bin", "/sbin", "/bin"] {
        for program in std::fs::read_dir(folder)? {
            let program = program?;
            let (name, link) = (program.file_name(), links.join(program.file_name()));
            if name != "java" && name != "mvn" && !link.is_symlink() {
                std::os::unix::fs::symlink(program.path(), link)?;
            }
        }
    }
    let cache = std::env::var("KELSON_DEPENDENCY_CACHE");
    let script = format!(
        "#!/bin/sh\nunset JAVA_HOME\nexport PATH='{}' HOME='{}' KELSON_DEPENDENCY_CACHE='{}'\n\
         exec '{}' \"$@\"\n",
        links.display(),
        std::env::var("HOME")?,
        cache.as_deref().unwrap_or("/var/tmp/kelson-dependencies-0"),
        programs::kelson()?.display()
    );
    std::fs::write(file, script)?;
    Ok(std::fs::set_permissions(
        file,
        std::fs::Permissions::from_mode(0o755),
    )?)
}

#[test]
fn slow_catalog_pipeline_counts_words_on_two_clusters_from_one_commit() -> Result<()> {
    if !rustix::process::geteuid().is_root() {
        skip("the streaming example needs root");
        return Ok(());
    }
    let folder = tempfile::tempdir()?;
    let wrapper = folder.path().join("kelson");
    write_wrapper(&wrapper)?;
    let repo = TestRepo::init()?;
    repo.copy_from(&programs::workspace()?.join(EXAMPLE))?;
    repo.commit("Add the example")?;
    let mut first = Cluster::start(&repo, "10.216.0.0/20")?;
    let mut second = Cluster::start(&repo, "10.216.16.0/20")?;

    let large = ["--cpus", "8", "--memory", "32Gi"];
    first.add_agents(&wrapper, &["eu-west-1a", "eu-west-1b"], large)?;
    let password = folder.path().join("password");
    std::fs::write(&password, "example")?;
    for namespace in ["data", "site"] {
        let arguments = ["secret", "encrypt", "words-password", "-n", namespace];
        let mut encrypt = first.cli.command(&arguments);
        let output = encrypt.stdin(std::fs::File::open(&password)?).output()?;
        ensure!(output.status.success(), "{output:?}");
    }
    repo.commit("Add the password")?;
    let readme = repo.read("README.md")?;
    for line in readme
        .lines()
        .filter(|it| it.starts_with("kelson package install"))
    {
        first.cli.ok(&Vec::from_iter(line.split(' ').skip(1)))?;
    }
    let revision = repo.head()?;
    first.verify(&revision)?;
    drop(first);

    let small = ["--cpus", "1", "--memory", "3Gi"];
    second.add_agents(&wrapper, &["attic", "cellar", "shed"], small)?;
    second.verify(&revision)
}
