//! One kernel and any number of agents on loopback, each of which can be killed and restarted.

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::ops::Deref;
use std::path::{Path, PathBuf};
use std::process::{Child, Stdio};
use std::time::Duration;

use anyhow::{Context as _, Result};
use tempfile::TempDir;

use crate::guardian::Guardian;
use crate::{Cli, Look, PortRange, TestRepo, compiled, processes, programs, wait_for};

const DEADLINE: Duration = Duration::from_secs(120);

/// A cluster whose processes end when it is dropped. The kernel's name is `kernel`.
pub struct LocalNodes {
    /// The repository that it follows.
    pub repo: TestRepo,
    cli: Cli,
    address: String,
    /// The command line and ports of each node.
    nodes: BTreeMap<String, (Vec<String>, PortRange)>,
    running: BTreeMap<String, Child>,
    folder: TempDir,
    _guardian: Guardian,
}

impl Deref for LocalNodes {
    type Target = Cli;

    fn deref(&self) -> &Cli {
        &self.cli
    }
}

impl Drop for LocalNodes {
    fn drop(&mut self) {
        for process in self.running.values_mut() {
            drop(process.kill().and_then(|()| process.wait()));
        }
        drop(processes::kill_all(self.folder.path(), DEADLINE));
    }
}

impl LocalNodes {
    /// Starts a kernel and these agents in a new directory under `parent`.
    pub fn start(parent: &Path, agents: &[&str]) -> Result<Self> {
        let (folder, repo, ports) = (
            tempfile::tempdir_in(parent)?,
            TestRepo::init()?,
            PortRange::take()?,
        );
        repo.commit_file("kelson/README.md", "", "first")?;
        let address = format!("127.0.0.1:{}", ports.nth(0));
        let mut this = Self {
            cli: Cli::new(programs::kelson()?, Some(address.clone()), repo.path()),
            repo,
            address: address.clone(),
            nodes: BTreeMap::new(),
            running: BTreeMap::new(),
            _guardian: Guardian::watch(folder.path(), folder.path())?,
            folder,
        };
        compiled::share(&this.path("kernel"))?;
        let repo = this.repo.path().display().to_string();
        this.add(
            "kernel",
            &[],
            &[
                "kernel", "--dev", "--listen", &address, "--branch", "main", "--repo", &repo,
            ],
            ports,
        )?;
        this.until("the kernel answers", || {
            Ok(this.run(&["agents"])?.code == Some(0))
        })?;
        agents
            .iter()
            .try_for_each(|it| this.add_agent(it, &[], &[]))?;
        Ok(this)
    }

    /// Starts an agent with more flags, through `wrapper` if that is not empty.
    pub fn add_agent(&mut self, name: &str, wrapper: &[&str], flags: &[&str]) -> Result<()> {
        let (ports, address) = (PortRange::take()?, self.address.clone());
        let range = ports.argument();
        let own = [
            "agent",
            "--name",
            name,
            "--kernel",
            &address,
            "--address",
            "127.0.0.1",
            "--port-range",
            &range,
        ];
        self.add(name, wrapper, &[&own, flags].concat(), ports)?;
        self.until("the agent registers", || {
            Ok(self
                .json(&["agents"])?
                .to_string()
                .contains(&format!("\"name\":\"{name}\"")))
        })
    }

    fn add(
        &mut self,
        name: &str,
        wrapper: &[&str],
        arguments: &[&str],
        ports: PortRange,
    ) -> Result<()> {
        let [program, data] =
            [programs::kelson()?, self.path(name)].map(|it| it.display().to_string());
        let line = [wrapper, &[&program], arguments, &["--data-dir", &data]].concat();
        self.nodes.insert(
            name.to_owned(),
            (line.into_iter().map(str::to_owned).collect(), ports),
        );
        self.restart(name)
    }

    /// Sends SIGKILL to a node's process, and leaves its tasks running.
    pub fn kill(&mut self, name: &str) -> Result<()> {
        if let Some(mut process) = self.running.remove(name) {
            process.kill()?;
            process.wait()?;
        }
        Ok(())
    }

    /// Kills a node's process if it runs, and starts it without waiting for it.
    pub fn restart(&mut self, name: &str) -> Result<()> {
        self.kill(name)?;
        let (program, arguments) = self
            .nodes
            .get(name)
            .and_then(|it| it.0.split_first())
            .context("no such node")?;
        let log = File::options()
            .create(true)
            .append(true)
            .open(self.path("log"))?;
        let process = Cli::new(program, None, self.folder.path())
            .command(&[])
            .args(arguments)
            .env("XDG_CONFIG_HOME", self.path("config"))
            .env("KELSON_TESTKIT", self.folder.path())
            .stdin(Stdio::null())
            .stdout(Stdio::null())
            .stderr(log)
            .spawn()?;
        self.running.insert(name.to_owned(), process);
        Ok(())
    }

    /// A path in the cluster's directory. A node's name gives its data directory.
    pub fn path(&self, name: &str) -> PathBuf {
        self.folder.path().join(name)
    }

    /// Waits for a condition. A failure shows the end of the nodes' log.
    pub fn until(&self, what: &str, holds: impl Fn() -> Result<bool>) -> Result<()> {
        wait_for(what, DEADLINE, || {
            if holds()? {
                return Ok(Look::Found(()));
            }
            let log = fs::read_to_string(self.path("log"))?;
            Ok(Look::NotYet(
                Vec::from_iter(log.lines().skip(log.lines().count().saturating_sub(30))).join("\n"),
            ))
        })
    }
}
