//! The steps of one test.

use std::process::Stdio;
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context as _, Result, anyhow, bail, ensure};
use kelson_model::object::{Health, ObjectKey, Sync};
use kelson_model::report::{ObjectStatus, StatusReport, TaskRow};
use kelson_model::view::{List, VolumeView};
use kelson_package_manager::{
    Instance, Package, PackageTest, Replica, Repository, Step, TestEnvironment, Values, fill,
    text_of,
};
use kelson_reconciler::source::WorkTree;
use rustix::process::{Pid, Signal, kill_process_group, test_kill_process_group};
use serde_json::{Map, Value, json};
use tokio::time::{Instant, sleep, timeout};

use crate::cluster::{POLL_INTERVAL, TestCluster};
use crate::loopback::{Loopback, kill_all};

/// The prefix of the client Jobs' names.
pub(super) const CLIENT: &str = "test-client-";
/// How long everything must stay healthy, so that a scheduler has noticed the last failure.
const STABLE: Duration = Duration::from_millis(1500);

pub(super) struct Run<'a> {
    pub(super) cluster: &'a TestCluster,
    /// Absent in a drill.
    nodes: Option<&'a mut Loopback>,
    pub(super) package: &'a Package,
    pub(super) test: &'a PackageTest,
    pub(super) timeout: Duration,
    pub(super) report: fn(&str),
    /// The options and the profile so far, for a reinstall.
    set: Values,
    profile: String,
    clients: u32,
    /// The clients in the background.
    started: Vec<String>,
    /// The process groups of shell steps that may still have processes.
    shells: Vec<Pid>,
}

impl Drop for Run<'_> {
    fn drop(&mut self) {
        for group in &self.shells {
            let _ = kill_process_group(*group, Signal::KILL);
        }
    }
}

impl<'a> Run<'a> {
    pub(super) fn new(
        (cluster, nodes): (&'a TestCluster, Option<&'a mut Loopback>),
        package: &'a Package,
        test: &'a PackageTest,
        timeout: Duration,
        report: fn(&str),
    ) -> Self {
        Self {
            cluster,
            nodes,
            package,
            test,
            timeout,
            report,
            set: test.set.clone(),
            profile: test.profile.clone(),
            clients: 0,
            started: Vec::new(),
            shells: Vec::new(),
        }
    }

    /// Installs the package, and runs the steps until one fails.
    pub(super) async fn all(&mut self) -> Result<()> {
        let (test, limit) = (self.test, self.timeout);
        for step in [None].into_iter().chain(test.steps.iter().map(Some)) {
            let label = step.map_or("install".to_owned(), describe);
            let started = Instant::now();
            (self.report)(&format!("{}: {label}", test.name).replace('\n', " "));
            let outcome = match step {
                None => timeout(limit, self.install(test.from.as_deref())).await,
                Some(step) => timeout(limit, self.step(step)).await,
            };
            let outcome =
                outcome.unwrap_or_else(|_| Err(anyhow!("timed out after {} s", limit.as_secs())));
            outcome.with_context(|| label.clone())?;
            (self.report)(&format!("  ok in {:.1} s", started.elapsed().as_secs_f64()));
        }
        Ok(())
    }

    async fn step(&mut self, step: &Step) -> Result<()> {
        match step {
            Step::Check(arguments) => {
                let name = self.start_client(arguments).await?;
                self.await_client(&name).await
            }
            Step::Start(arguments) => {
                let name = self.start_client(arguments).await?;
                self.started.push(name.clone());
                let has_begun = |it: &ObjectStatus| {
                    it.name == name
                        && (it.tasks.running + it.tasks.finished > 0
                            || it.health == Health::Degraded)
                };
                while !self.status().await?.objects.iter().any(has_begun) {
                    sleep(POLL_INTERVAL).await;
                }
                Ok(())
            }
            Step::Finish {} => {
                for name in std::mem::take(&mut self.started) {
                    self.await_client(&name).await?;
                }
                Ok(())
            }
            Step::Kill(replica) => self.kill(&self.tasks_of(replica).await?).await,
            Step::KillAll(workload) => {
                let (key, mut tasks) = (self.key(workload)?, self.cluster.live_tasks().await?);
                tasks.retain(|it| it.workload == key && it.pid.is_some());
                ensure!(!tasks.is_empty(), "{key} has no running task");
                self.kill(&tasks).await
            }
            Step::Rotate(key) => self
                .upgrade(&["--rotate", key], &Values::new())
                .await
                .map(drop),
            Step::Replace(replica) => {
                let agent = self
                    .tasks_of(replica)
                    .await?
                    .into_iter()
                    .find_map(|it| it.agent_name);
                let nodes = self.nodes.as_mut().context("a drill has no such step")?;
                nodes
                    .replace(self.cluster, &agent.unwrap_or_default())
                    .await
            }
            Step::Wait {} => self.await_healthy().await,
            Step::Upgrade(set) => self.upgrade(&[], set).await.map(drop),
            Step::Profile(name) => self
                .upgrade(&["--profile", name], &Values::new())
                .await
                .map(drop),
            Step::Plan {
                workload,
                name,
                parameters,
            } => {
                let (key, values) = (self.key(workload)?, self.values()?);
                let value = |it: &Value| fill(&self.environment().expand(it), &values).into();
                let parameters = Map::from_iter(
                    parameters
                        .iter()
                        .map(|(name, it)| (name.clone(), value(it))),
                );
                self.run_plan(&key, name, parameters).await
            }
            Step::Reinstall {
                lose_volumes,
                new_secrets,
            } => {
                let instance = self.instance()?;
                self.uninstall().await?;
                for slot in lose_volumes {
                    self.delete_volumes(*slot).await?;
                }
                if *new_secrets {
                    self.delete_secrets(&instance).await?;
                }
                self.install(None).await
            }
            Step::Shell(script) => self.shell(script).await,
        }
    }

    async fn delete_secrets(&self, instance: &Instance) -> Result<()> {
        for key in instance.package.spec.secrets.keys() {
            let path = format!("secrets/{}.age", instance.secret(key));
            self.cluster.output("git", &["rm", "-q", &path]).await?;
        }
        self.cluster.commit("Delete the secrets").await.map(drop)
    }

    async fn kill(&self, victims: &[TaskRow]) -> Result<()> {
        kill_all(victims);
        let is_victim = |it: &TaskRow| {
            victims
                .iter()
                .any(|victim| victim.id == it.id && victim.pid == it.pid)
        };
        while self.cluster.live_tasks().await?.iter().any(is_victim) {
            sleep(POLL_INTERVAL / 4).await;
        }
        Ok(())
    }

    fn environment(&self) -> TestEnvironment {
        TestEnvironment {
            scratch: self.cluster.path("scratch").to_string_lossy().into_owned(),
            address: self.cluster.address().to_owned(),
        }
    }

    pub(super) fn values(&self) -> Result<Values> {
        Ok(self.instance()?.values()?)
    }

    fn instance(&self) -> Result<Instance> {
        let files = Arc::new(WorkTree::open(&self.cluster.path("repo"), None)?);
        Ok(Repository::new(files, "kelson").instance(&self.package.name)?)
    }

    pub(super) fn key(&self, workload: &str) -> Result<ObjectKey> {
        let filled = fill(workload, &self.values()?);
        let (kind, name) = filled
            .split_once('/')
            .context("write a workload as KIND/NAME")?;
        Ok(ObjectKey::new(kind, self.test.namespace.clone(), name))
    }

    /// The cluster's status, unless the repository has errors.
    pub(super) async fn status(&self) -> Result<StatusReport> {
        let report: StatusReport = self.cluster.client()?.get_as("/v1/status", &[]).await?;
        let mut errors = report.sources.iter().flat_map(|it| &it.errors);
        match errors.find(|it| it.is_blocking()) {
            Some(error) => bail!("{}:{}: {}", error.file, error.line, error.message),
            None => Ok(report),
        }
    }

    /// Runs `kelson package`, whose progress and errors go to stderr.
    async fn package_command(&self, arguments: &[&str], set: &Values) -> Result<Value> {
        let mut command = self.cluster.command("kelson");
        command.arg("package").args(arguments);
        command.args([
            "-o",
            "json",
            "--timeout",
            "1000h",
            "-n",
            self.test.namespace.as_str(),
        ]);
        let settings = self.environment().settings(set);
        command.args(
            settings
                .iter()
                .map(|(key, text)| format!("--set={key}={text}")),
        );
        let child = command
            .stdout(Stdio::piped())
            .stderr(Stdio::inherit())
            .spawn()?;
        let output = child.wait_with_output().await?;
        ensure!(
            output.status.success(),
            "`kelson package {}` failed",
            arguments.join(" ")
        );
        Ok(serde_json::from_slice(&output.stdout)?)
    }

    async fn install(&self, from: Option<&str>) -> Result<()> {
        let name = &self.package.name;
        let path = from.map(|it| format!("./catalog/{name}/tests/{it}"));
        let mut arguments = vec!["install", "--profile", &self.profile, "--wait"];
        match &path {
            Some(path) => arguments.push(path),
            None => arguments.extend([name.as_str(), "--catalog", "catalog"]),
        }
        self.package_command(&arguments, &self.set).await.map(drop)
    }

    /// Commits an upgrade, and returns the commit.
    pub(super) async fn commit_upgrade(&mut self, flags: &[&str], set: &Values) -> Result<String> {
        let name = self.package.name.as_str();
        let mut arguments = vec!["upgrade", name, "--catalog", "catalog"];
        arguments.extend_from_slice(flags);
        let answer = self.package_command(&arguments, set).await?;
        let commit = answer.get("commit").and_then(Value::as_str);
        let commit = commit.context("the upgrade changed nothing")?.to_owned();
        self.set.extend(set.clone());
        self.profile = self.instance()?.record.profile;
        Ok(commit)
    }

    /// The same, and waits for the rollout.
    pub(super) async fn upgrade(&mut self, flags: &[&str], set: &Values) -> Result<String> {
        let commit = self
            .commit_upgrade(&[flags, &["--wait"]].concat(), set)
            .await?;
        self.await_healthy().await?;
        Ok(commit)
    }

    async fn uninstall(&self) -> Result<()> {
        let answer = self
            .package_command(&["uninstall", &self.package.name], &Values::new())
            .await?;
        let commit = answer
            .get("commit")
            .and_then(Value::as_str)
            .context("nothing was committed")?;
        let directory = format!("kelson/packages/{}/", self.package.name);
        loop {
            let report = self.status().await?;
            let is_own = |it: &ObjectStatus| {
                it.origin
                    .as_ref()
                    .is_some_and(|at| at.file.starts_with(&directory))
            };
            if !report.objects.iter().any(is_own) {
                return Ok(());
            }
            let source = report
                .source
                .filter(|it| it.observed.as_deref() == Some(commit));
            if let Some(held) = source.and_then(|it| it.held) {
                // The hold may have been released since it was reported.
                drop(
                    self.cluster
                        .kelson(&["confirm", commit, "--hold", held.reason.word()])
                        .await,
                );
            }
            sleep(POLL_INTERVAL).await;
        }
    }

    /// The volumes of a slot, in the workload that has the instance's name.
    async fn volumes_of(&self, slot: u32) -> Result<Vec<VolumeView>> {
        let client = self.cluster.client()?;
        let mut volumes: List<VolumeView> = client.get_as("/v1/volumes", &[]).await?;
        volumes.items.retain(|it| {
            it.slot == slot
                && it.object.name == self.package.name
                && it.object.namespace == self.test.namespace
        });
        Ok(volumes.items)
    }

    async fn delete_volumes(&self, slot: u32) -> Result<()> {
        let volumes = self.volumes_of(slot).await?;
        ensure!(!volumes.is_empty(), "slot {slot} has no volumes");
        for volume in &volumes {
            self.cluster
                .kelson(&["volumes", "delete", &volume.id, "--yes"])
                .await?;
        }
        while !self.volumes_of(slot).await?.is_empty() {
            sleep(POLL_INTERVAL).await;
        }
        Ok(())
    }

    pub(super) async fn await_healthy(&self) -> Result<()> {
        let mut since = Instant::now();
        while since.elapsed() < STABLE {
            sleep(POLL_INTERVAL).await;
            let objects = self.status().await?.objects;
            let mut own = objects.iter().filter(|it| !it.name.starts_with(CLIENT));
            if !own.all(|it| it.gating_health() == Health::Healthy && it.sync == Sync::Synced) {
                since = Instant::now();
            }
        }
        Ok(())
    }

    pub(super) async fn start_client(&mut self, arguments: &[Value]) -> Result<String> {
        self.clients += 1;
        let name = format!("{CLIENT}{}", self.clients);
        self.commit_client(&name, arguments).await?;
        Ok(name)
    }

    /// Creates a client's Job, or replaces its run.
    pub(super) async fn commit_client(&self, name: &str, arguments: &[Value]) -> Result<()> {
        let directory = format!("../catalog/{}", self.package.name);
        let overlay = self.test.client_overlay(
            (self.package, &directory),
            (name, arguments),
            &self.values()?,
            &self.environment(),
        )?;
        std::fs::write(
            self.cluster.path(&format!("repo/kelson/{name}.yaml")),
            overlay,
        )?;
        self.cluster.commit(&format!("Run {name}")).await.map(drop)
    }

    pub(super) async fn await_success(&self, name: &str) -> Result<()> {
        loop {
            match self
                .status()
                .await?
                .objects
                .iter()
                .find(|it| it.name == name)
            {
                Some(job) if job.is_done() => return Ok(()),
                Some(job) if job.health == Health::Degraded => {
                    bail!(
                        "{name} failed: {}",
                        job.message.as_deref().unwrap_or_default()
                    )
                }
                _ => sleep(POLL_INTERVAL).await,
            }
        }
    }

    /// Waits for its success, and reports its last line.
    async fn await_client(&self, name: &str) -> Result<()> {
        self.await_success(name).await?;
        let arguments = [
            "logs",
            name,
            "--stream",
            "stdout",
            "--lines",
            "1",
            "-n",
            self.test.namespace.as_str(),
        ];
        let last = self.cluster.kelson(&arguments).await.unwrap_or_default();
        last.lines()
            .take(1)
            .for_each(|it| (self.report)(&format!("  {it}")));
        Ok(())
    }

    /// Waits until the replica has a running task.
    pub(super) async fn tasks_of(&self, replica: &Replica) -> Result<Vec<TaskRow>> {
        let (key, client) = (self.key(&replica.workload)?, self.cluster.client()?);
        loop {
            let subsets = client
                .service(&key)
                .await
                .map(|it| it.subsets)
                .unwrap_or_default();
            let subset = subsets
                .into_iter()
                .find(|it| Some(&it.label) == replica.subset.as_ref());
            let slot = replica
                .slot
                .map(|it| it.to_string())
                .or(subset.and_then(|it| it.slots.into_iter().next()));
            let name = format!("{}.{}", key.name, slot.unwrap_or_default());
            let mut tasks = self.cluster.live_tasks().await?;
            tasks.retain(|it| it.workload == key && it.name == name && it.pid.is_some());
            if !tasks.is_empty() {
                return Ok(tasks);
            }
            sleep(POLL_INTERVAL).await;
        }
    }

    async fn run_plan(
        &self,
        key: &ObjectKey,
        plan: &str,
        parameters: Map<String, Value>,
    ) -> Result<()> {
        let invoke = async |verb: &str, command: &str, arguments: Value| {
            let (arguments, namespace) = (arguments.to_string(), key.namespace.as_str());
            self.cluster
                .kelson(&[
                    "framework",
                    verb,
                    "stateful",
                    command,
                    &arguments,
                    "-n",
                    namespace,
                ])
                .await
        };
        invoke(
            "call",
            "start",
            json!({"name": key.name, "plan": plan, "parameters": parameters}),
        )
        .await?;
        loop {
            let plans: Value =
                serde_json::from_str(&invoke("query", "plans", json!({"name": key.name})).await?)?;
            let mut plans = plans
                .get("items")
                .and_then(Value::as_array)
                .into_iter()
                .flatten();
            let own = plans.find(|it| it.get("name").and_then(Value::as_str) == Some(plan));
            if own.and_then(|it| it.get("state")?.as_str()) == Some("complete") {
                return self.await_healthy().await;
            }
            let objects = self.status().await?.objects;
            let mut own = objects
                .iter()
                .filter(|it| it.kind == key.kind && it.name == key.name);
            if let Some(failing) =
                own.find(|it| matches!(it.reason.as_deref(), Some("CrashLoop" | "PlanFailed")))
            {
                bail!("{}", failing.message.as_deref().unwrap_or_default());
            }
            sleep(POLL_INTERVAL * 3).await;
        }
    }

    async fn shell(&mut self, script: &str) -> Result<()> {
        let name = &self.package.name;
        let mut command = self.cluster.command("sh");
        command
            .args(["-c", &fill(script, &self.values()?)])
            .current_dir(self.cluster.path(&format!("repo/catalog/{name}/tests")))
            .env("KELSON_PACKAGE_NAME", name)
            .env("KELSON_NAMESPACE", self.test.namespace.as_str())
            .env("SCRATCH", self.environment().scratch)
            .stdout(std::io::stderr())
            .process_group(0);
        let mut child = command.spawn()?;
        self.shells.extend(
            child
                .id()
                .and_then(|it| Pid::from_raw(i32::try_from(it).ok()?)),
        );
        let status = child.wait().await?;
        self.shells
            .retain(|it| test_kill_process_group(*it).is_ok());
        ensure!(status.success(), "the command failed ({status})");
        Ok(())
    }
}

/// A step on one line.
fn describe(step: &Step) -> String {
    let value = json!(step);
    let fields = value.as_object().into_iter().flatten();
    let text = String::from_iter(fields.map(|(name, it)| format!("{name} {}", text_of(it))));
    text.trim_end_matches(" {}").chars().take(200).collect()
}
