//! Watches the node's resources, and relieves pressure.
//!
//! *Flow*: for each resource, read its level periodically. When it is low, or about to be,
//! end a restore test and collect garbage; if that is not enough, measure the tasks, evict one, and
//! wait until it is gone.
//! *Guarantees*: it needs no control plane, and never deletes a volume's data.
//! *Caveats*: a task that uses up the threshold between two readings fills the disk briefly.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use kelson_model::id::{TaskId, VolumeId};
use kelson_model::node_health::{ConditionKind, NodeCondition};
use tokio::sync::{mpsc, oneshot};
use tokio::task::spawn_blocking;
use tokio::time::{Instant, sleep, timeout};
use tracing::warn;

use super::cooldown::COOLDOWN;
use super::levels::{Gauges, MinimumFree, Reading, Resource};
use super::victim::{self, Candidate, Severity, Victim};
use crate::conditions::Conditions;
use crate::launch::Launcher;
use crate::supervisor::{LiveTask, SupervisorEvent};

const POLL_INTERVAL: Duration = Duration::from_millis(500);
/// With little left, the next reading comes before a task could use it up at this rate.
const FASTEST_BYTES_PER_MS: u64 = 4 << 20;
const MIN_POLL_INTERVAL: Duration = Duration::from_millis(50);
/// How often each task's disk usage is measured without pressure.
const SURVEY_INTERVAL: Duration = Duration::from_secs(10);
const SURVEY_TIMEOUT: Duration = Duration::from_mins(10);
/// A decline is a trend, and not one large write, if there was another this recently.
const TREND_WINDOW: Duration = Duration::from_secs(3);
/// How long a level must stay below its threshold to count as sustained.
const SUSTAINED: Duration = Duration::from_secs(10);
/// The delay after a measurement, as a multiple of its duration: without and with pressure.
const SURVEY_DELAY_FACTOR: u32 = 50;
const PRESSURE_DELAY_FACTOR: u32 = 4;
/// Under pressure, a huge tree or a hung mount must not hold up the decision.
const URGENT_ENTRIES: u64 = 200_000;
const URGENT_TIMEOUT: Duration = Duration::from_secs(10);
const GARBAGE_INTERVAL: Duration = Duration::from_secs(10);
/// How long an eviction may take to free its resources before the next one is considered.
const EVICTION_TIMEOUT: Duration = Duration::from_secs(30);

/// The pressure monitor of one agent.
#[derive(Debug)]
pub(crate) struct Monitor {
    launcher: Arc<Launcher>,
    supervisor: mpsc::Sender<SupervisorEvent>,
    conditions: Conditions,
    gauges: Arc<Gauges>,
}

/// The state of one period of pressure.
#[derive(Debug, Default)]
struct Shortage {
    is_low: bool,
    below_since: Option<Instant>,
    declined: Option<Instant>,
    task_baseline: BTreeMap<TaskId, u64>,
    collected: Option<Instant>,
    evicted: Option<(Instant, String)>,
    volume_baseline: BTreeMap<VolumeId, u64>,
    suspended: Vec<VolumeId>,
}

impl Monitor {
    pub(crate) fn new(
        launcher: Arc<Launcher>,
        supervisor: mpsc::Sender<SupervisorEvent>,
        conditions: Conditions,
        minimum: MinimumFree,
    ) -> Self {
        let gauges = Arc::new(Gauges::new(&launcher.layout, minimum));
        Self {
            launcher,
            supervisor,
            conditions,
            gauges,
        }
    }

    /// Runs until it is dropped.
    pub(crate) async fn run(self) {
        let [disk, inodes, memory] =
            [Resource::Disk, Resource::Inodes, Resource::Memory].map(|it| self.watch(it));
        tokio::join!(disk, inodes, memory, self.survey());
    }

    async fn tasks(&self) -> Vec<LiveTask> {
        let (sender, tasks) = oneshot::channel();
        let _ = self
            .supervisor
            .send(SupervisorEvent::ListTasks(sender))
            .await;
        tasks.await.unwrap_or_default()
    }

    async fn read(&self, resource: Resource) -> Option<Reading> {
        let gauges = Arc::clone(&self.gauges);
        spawn_blocking(move || gauges.read(resource)).await.ok()?
    }

    /// Keeps the usage that `kelson top` and the tasks' messages show current.
    async fn survey(&self) {
        let (usages, volumes) = (&self.launcher.disk_usages, &self.launcher.volumes);
        sleep(POLL_INTERVAL * 4).await;
        let mut not_before = BTreeMap::new();
        loop {
            let tasks = self.tasks().await;
            let live: BTreeSet<TaskId> = tasks.iter().map(|it| it.task).collect();
            usages.lock().retain(|task, _| live.contains(task));
            not_before.retain(|_, due| *due > Instant::now());
            for task in tasks.iter().filter(|it| it.pid.is_some()) {
                if not_before.contains_key(&task.task) {
                    continue;
                }
                let begun = Instant::now();
                let measured =
                    timeout(SURVEY_TIMEOUT, usages.measure(task, volumes, u64::MAX)).await;
                match measured.unwrap_or_else(|it| Err(it.into())) {
                    Ok(usage) => {
                        let bytes: Vec<u64> = usage.volumes.iter().map(|it| it.bytes).collect();
                        usages.lock().insert(task.task, usage);
                        if !bytes.is_empty() {
                            let _ = self
                                .supervisor
                                .send(SupervisorEvent::VolumesMeasured(task.task, bytes))
                                .await;
                        }
                    }
                    Err(error) => warn!(task = %task.task, %error, "cannot measure disk usage"),
                }
                let delay = begun.elapsed().saturating_mul(SURVEY_DELAY_FACTOR);
                not_before.insert(task.task, Instant::now() + delay);
                sleep(delay.min(POLL_INTERVAL)).await;
            }
            sleep(SURVEY_INTERVAL).await;
        }
    }

    async fn watch(&self, resource: Resource) {
        let mut shortage = Shortage::default();
        let mut previous: Option<(Instant, Reading)> = None;
        loop {
            let left = previous.map(|(_, it)| it.level.free.saturating_mul(it.bytes_per_unit));
            let until_full = Duration::from_millis(left.unwrap_or(u64::MAX) / FASTEST_BYTES_PER_MS);
            sleep(until_full.clamp(MIN_POLL_INTERVAL, POLL_INTERVAL)).await;
            let Some(reading) = self.read(resource).await else {
                continue;
            };
            let before = previous
                .replace((Instant::now(), reading))
                .filter(|it| it.1.device == reading.device);
            let is_trend = shortage
                .declined
                .is_some_and(|it| it.elapsed() < TREND_WINDOW);
            let consumed =
                before.map_or(0, |it| it.1.level.free.saturating_sub(reading.level.free));
            if consumed > reading.level.threshold / 20 {
                shortage.declined = Some(Instant::now());
            }
            shortage.below_since = reading
                .level
                .is_low(false)
                .then(|| shortage.below_since.unwrap_or_else(Instant::now));
            let is_short = |now: Reading| {
                now.level.is_low(false)
                    || is_trend
                        && before.is_some_and(|(at, before)| {
                            let elapsed =
                                u64::try_from(at.elapsed().as_millis()).unwrap_or(u64::MAX);
                            now.level.is_falling_short(before.level, elapsed)
                        })
            };
            shortage.is_low = reading.level.is_low(shortage.is_low);
            shortage
                .evicted
                .take_if(|it| !shortage.is_low && it.0.elapsed() > COOLDOWN);
            self.publish(resource, reading, &shortage);
            if is_short(reading) {
                self.launcher.restore_test.preempt().await;
                if resource != Resource::Memory
                    && shortage
                        .collected
                        .is_none_or(|it| it.elapsed() > GARBAGE_INTERVAL)
                {
                    self.collect_garbage(reading).await;
                    shortage.collected = Some(Instant::now());
                }
                if let Some(reading) = self.read(resource).await.filter(|it| is_short(*it)) {
                    self.evict_one(resource, reading, &mut shortage).await;
                }
            } else if !shortage.is_low && !is_trend && shortage.evicted.is_none() {
                shortage.volume_baseline.clear();
                shortage.task_baseline.clear();
            }
            // Any earlier, and each new task would take a further part of what is left.
            if reading.level.is_ample() {
                shortage
                    .suspended
                    .drain(..)
                    .for_each(|it| self.launcher.volumes.resume(it));
            }
        }
    }

    async fn collect_garbage(&self, reading: Reading) {
        if let Err(error) = self.launcher.images.delete_unused().await {
            warn!(%error, "cannot delete unused images");
        }
        let launcher = Arc::clone(&self.launcher);
        // The newest logs explain what happened, so a few stay.
        let logs = reading
            .level
            .threshold
            .saturating_mul(reading.bytes_per_unit)
            / 10;
        let collect = move || {
            launcher.dependencies.delete_unused();
            launcher.retained_logs.shrink_to(logs);
            launcher.cluster.shipper.shrink_to(logs);
        };
        let _ = spawn_blocking(collect).await;
    }

    async fn evict_one(&self, resource: Resource, reading: Reading, shortage: &mut Shortage) {
        let begun = Instant::now();
        let candidates = self.candidates(resource, reading, shortage).await;
        let severity = match shortage.below_since {
            None => Severity::Imminent,
            Some(since) if since.elapsed() < SUSTAINED => Severity::Low,
            Some(_) => Severity::Sustained,
        };
        let Some(Victim {
            order,
            reason,
            volume,
        }) = victim::choose(
            candidates,
            (resource, reading),
            severity,
            &mut shortage.task_baseline,
        )
        else {
            let least = if severity == Severity::Sustained {
                POLL_INTERVAL
            } else {
                Duration::ZERO
            };
            return sleep(
                begun
                    .elapsed()
                    .saturating_mul(PRESSURE_DELAY_FACTOR)
                    .max(least),
            )
            .await;
        };
        let task = order.task;
        let name = format!("{} ({task}) in namespace {}", order.name, order.namespace);
        self.launcher.cooldowns.begin(&order);
        warn!(%task, name, reason, "evicting a task");
        let frees_space = volume.is_none();
        if let Some(label) = volume {
            self.launcher.volumes.suspend(&label);
            shortage.suspended.push(label.id);
        }
        shortage.evicted = Some((Instant::now(), name));
        self.publish(resource, reading, shortage);
        let _ = self
            .supervisor
            .send(SupervisorEvent::Evict {
                task,
                message: reason,
            })
            .await;
        let released = async {
            while self.tasks().await.iter().any(|it| it.task == task) {
                sleep(POLL_INTERVAL / 5).await;
            }
            // Deleting its files takes a while, and is over when the level stops rising.
            let mut last = 0;
            while frees_space
                && let Some(now) = self.read(resource).await
                && now.level.free + 1 > last
            {
                last = now.level.free + 1;
                sleep(POLL_INTERVAL * 2).await;
            }
        };
        if timeout(EVICTION_TIMEOUT, released).await.is_err() {
            warn!(%task, "an evicted task has not released its resources yet");
        }
    }

    async fn candidates(
        &self,
        resource: Resource,
        reading: Reading,
        shortage: &mut Shortage,
    ) -> Vec<Candidate> {
        let tasks = self.tasks().await;
        if resource == Resource::Memory {
            let measure = || tasks.into_iter().map(Candidate::of_memory).collect();
            return spawn_blocking(measure).await.unwrap_or_default();
        }
        let (usages, mut candidates) = (&self.launcher.disk_usages, Vec::new());
        for task in tasks {
            let surveyed = usages.lock().get(&task.task).cloned();
            let measured = timeout(
                URGENT_TIMEOUT,
                usages.measure(&task, &self.launcher.volumes, URGENT_ENTRIES),
            );
            let usage = measured.await.unwrap_or_else(|it| Err(it.into())).unwrap_or_else(|error| {
                warn!(task = %task.task, %error, "cannot measure disk usage; using the last result");
                surveyed.clone().unwrap_or_default()
            });
            candidates.push(Candidate::of_disk(
                task,
                &usage,
                surveyed,
                (resource, reading),
                &mut shortage.volume_baseline,
            ));
        }
        candidates
    }

    /// The message has no current figure, because each change of it is replicated.
    fn publish(&self, resource: Resource, reading: Reading, shortage: &Shortage) {
        let (kind, remedy) = match resource {
            Resource::Disk => (
                ConditionKind::DiskPressure,
                "free space on the file system of the agent's data directory, or lower --min-free-disk",
            ),
            Resource::Inodes => (
                ConditionKind::InodePressure,
                "delete files on the file system of the agent's data directory",
            ),
            Resource::Memory => (
                ConditionKind::MemoryPressure,
                "stop other programs on the node, or lower the agent's --memory or --min-free-memory",
            ),
        };
        let (name, threshold) = (resource.name(), resource.format(reading.level.threshold));
        let (reason, message) = match (&shortage.evicted, shortage.is_low) {
            (Some((_, task)), _) => ("TaskEvicted", format!("low on {name}; evicted {task}")),
            (None, true) => (
                "BelowThreshold",
                format!("low on {name}: less than {threshold} free"),
            ),
            (None, false) => return self.conditions.clear(kind),
        };
        let remedy = if shortage.is_low {
            remedy
        } else {
            "fix that task, or raise its request; this condition ends by itself"
        };
        self.conditions.raise(NodeCondition {
            kind,
            reason: reason.to_owned(),
            message,
            remedy: remedy.to_owned(),
        });
    }
}
