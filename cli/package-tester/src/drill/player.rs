//! Plays the episodes of a drill, and judges each by what the client saw.
//!
//! *Flow*: a writer runs throughout. After each episode the instance must become healthy and accept
//! writes, and a reader lists what it stores.
//!
//! *Guarantees*: an episode passes only if no pause exceeded `maxPause`, and every acknowledged
//! write is stored or within `lossWindow` of a fault.

use std::time::{Duration, Instant};

use anyhow::{Context as _, Result, anyhow, bail};
use kelson_model::object::Health;
use kelson_model::report::ObjectStatus;
use kelson_model::task::TaskState;
use kelson_package_manager::{Drill, Episode, EpisodeResult, Replica, Role, TestNeeds};
use tokio::time::{sleep, timeout};

use super::writer::{SharedWrites, Writer};
use crate::cluster::POLL_INTERVAL;
use crate::lab::Lab;
use crate::steps::Run;

/// The number of new acknowledgements which show that the servers accept writes.
const PROOF_OF_SERVICE: usize = 5;

pub(crate) struct Player<'a> {
    pub(super) run: Run<'a>,
    pub(super) lab: &'a mut Lab,
    pub(super) drill: &'a Drill,
    pub(super) needs: &'a TestNeeds,
    pub(super) writer: Option<Writer>,
    writes: SharedWrites,
    /// The start of the episode's fault, if it has one that can lose writes.
    pub(super) fault: Option<Instant>,
}

impl<'a> Player<'a> {
    pub(crate) fn new(
        run: Run<'a>,
        lab: &'a mut Lab,
        (drill, needs): (&'a Drill, &'a TestNeeds),
    ) -> Self {
        Self {
            run,
            lab,
            drill,
            needs,
            writer: None,
            writes: SharedWrites::default(),
            fault: None,
        }
    }

    /// Installs the package, runs the test's steps, and plays these episodes until one fails.
    pub(crate) async fn play(&mut self, episodes: &[Episode]) -> Result<Vec<EpisodeResult>> {
        let (report, limit) = (self.run.report, self.run.timeout);
        self.declare_store().await?;
        self.run.all().await?;
        self.declare_route().await?;
        within(limit, async {
            self.writer = Some(self.start_writer().await?);
            self.await_writes().await
        })
        .await
        .context("drill-write")?;
        // Otherwise the window of the first fault could excuse the loss of everything.
        sleep(Duration::from_millis(self.drill.loss_window.0)).await;
        let mut results = Vec::new();
        for episode in episodes {
            report(&format!("{}: {}", self.run.test.name, episode.word()));
            let started = Instant::now();
            let result = self.judge(*episode).await.context(episode.word())?;
            let mut text = format!("  ok in {:.1} s", started.elapsed().as_secs_f64());
            if let Some(pause) = result.longest_pause_ms.map(Duration::from_millis) {
                text += &format!("; longest pause {:.1} s", pause.as_secs_f64());
            }
            report(&format!("{text}; {} writes lost", result.lost_writes));
            results.push(result);
        }
        Ok(results)
    }

    async fn judge(&mut self, episode: Episode) -> Result<EpisodeResult> {
        let (started, writes) = (Instant::now(), self.writes.clone());
        let pause = || writes.lock().longest_pause(started, Instant::now());
        // Nothing can be written while all nodes are lost.
        let has_pause = episode != Episode::Restore;
        let allowed = Duration::from_millis(self.drill.max_pause.0);
        let exceeded = async {
            while !has_pause || pause() <= allowed {
                sleep(POLL_INTERVAL).await;
            }
        };
        let lost_writes = tokio::select! {
            biased;
            () = exceeded => bail!(
                "no write was acknowledged for {} (maxPause), until {:.0} s into the episode",
                self.drill.max_pause,
                started.elapsed().as_secs_f64()
            ),
            lost = self.perform(episode) => lost?,
        };
        Ok(EpisodeResult {
            name: episode.word().to_owned(),
            longest_pause_ms: u64::try_from(pause().as_millis())
                .ok()
                .filter(|_| has_pause),
            lost_writes,
        })
    }

    /// Returns the number of lost writes.
    async fn perform(&mut self, episode: Episode) -> Result<u64> {
        self.fault = None;
        let limit = self.run.timeout;
        match episode {
            Episode::Security => within(limit, self.check_security()).await,
            Episode::NodeLoss => within(limit, self.lose_node()).await,
            Episode::Hang => within(limit, self.hang()).await,
            Episode::Partition => within(limit, self.partition()).await,
            Episode::ControlPlaneOutage => within(limit, self.lose_control_plane()).await,
            Episode::Drain => self.drain_roles().await,
            Episode::Scale => self.scale().await,
            Episode::Rotate => self.rotate().await,
            Episode::Setting => self.change_setting().await,
            Episode::Upgrade => within(limit, self.upgrade()).await,
            Episode::Restore => within(limit, self.restore()).await,
        }?;
        within(limit, async {
            self.run.await_healthy().await?;
            self.await_writes().await
        })
        .await
        .context("recovery")?;
        if matches!(episode, Episode::Security | Episode::NodeLoss) {
            within(limit, self.check_route()).await?;
        }
        let read_at = Instant::now();
        let stored = within(limit, self.ask(&["drill-read"])).await?;
        let (window, fault) = (Duration::from_millis(self.drill.loss_window.0), self.fault);
        let may_lose = |time: Instant| fault.is_some_and(|it| time.max(it) - time.min(it) < window);
        self.writes.lock().count_lost((read_at, &stored), may_lose)
    }

    /// Runs the client to success, and returns its output.
    pub(super) async fn ask(&mut self, command: &[&str]) -> Result<String> {
        let arguments = Vec::from_iter(command.iter().map(|it| (*it).into()));
        let job = self.run.start_client(&arguments).await?;
        let done = self.run.await_success(&job).await;
        done.with_context(|| command.join(" "))?;
        let namespace = self.run.test.namespace.as_str();
        let logs = [
            "logs",
            &job,
            "--stream=stdout",
            "--lines=10000000",
            "-n",
            namespace,
        ];
        self.run.cluster.kelson(&logs).await
    }

    pub(super) async fn start_writer(&mut self) -> Result<Writer> {
        let job = self.run.start_client(&["drill-write".into()]).await?;
        loop {
            let tasks = self.run.cluster.live_tasks().await?;
            let mut own = tasks.iter().filter(|it| it.workload.name == job);
            if let Some(task) = own.find(|it| it.state == TaskState::Running) {
                let log = format!("tasks/{}/logs/stdout.log", task.id);
                let log = self.lab.client.data().join(log);
                return Ok(Writer::follow(job, log, self.writes.clone())?);
            }
            let objects = self.run.status().await?.objects;
            let has_ended = |it: &ObjectStatus| it.is_done() || it.health == Health::Degraded;
            if objects.iter().any(|it| it.name == job && has_ended(it)) {
                bail!("{job} has exited, but a writer must keep running");
            }
            sleep(POLL_INTERVAL).await;
        }
    }

    /// Replaces its run with one that ends. Deleting the Job could trip the prune guard.
    pub(super) async fn stop_writer(&self, writer: Option<Writer>) -> Result<()> {
        let Some(writer) = writer else {
            return Ok(());
        };
        let command = ["drill-version".into()];
        self.run.commit_client(&writer.job, &command).await?;
        self.run.await_success(&writer.job).await
    }

    /// Waits until the servers accept writes.
    pub(super) async fn await_writes(&self) -> Result<()> {
        let started = Instant::now();
        while self.writes.lock().count_since(started) < PROOF_OF_SERVICE {
            sleep(POLL_INTERVAL).await;
        }
        Ok(())
    }

    /// The node of a replica, and the process IDs of its tasks there.
    pub(super) async fn locate(&mut self, role: &Role) -> Result<(String, Vec<u32>)> {
        let mut replica = Replica {
            workload: role.workload.clone(),
            slot: role.slot,
            subset: role.subset.clone(),
        };
        if let Some(name) = &role.locate {
            let output = self.ask(&["drill-locate", name]).await?;
            let last = output.trim().lines().last().unwrap_or_default();
            let problem = || format!("`drill-locate {name}` printed \"{last}\", not a slot number");
            replica.slot = Some(last.trim().parse().with_context(problem)?);
        }
        let tasks = self.run.tasks_of(&replica).await?;
        let node = tasks.iter().find_map(|it| it.agent_name.clone());
        let node = node.context("the replica has no node")?;
        let names = Vec::from_iter(tasks.first().map(|it| it.name.as_str()));
        (self.run.report)(&format!("  {} on {node}", names.concat()));
        Ok((node, tasks.iter().filter_map(|it| it.pid).collect()))
    }
}

/// Fails if the work takes longer.
pub(super) async fn within<T>(limit: Duration, work: impl Future<Output = Result<T>>) -> Result<T> {
    let outcome = timeout(limit, Box::pin(work)).await;
    outcome.unwrap_or_else(|_| Err(anyhow!("timed out after {} s", limit.as_secs())))
}
