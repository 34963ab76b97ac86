//! The CPU usage of a workload, without its start-up load.
//!
//! Real load reaches old and new tasks alike, while start-up load affects only new ones. So a new
//! task counts with at most the mean usage of the warm tasks.

use std::collections::BTreeMap;

use kelson_model::autoscale::ScaleMetric;
use kelson_model::id::{AgentId, TaskId};
use kelson_model::quantity::Millis;
use kelson_model::time::ClusterTime;

use super::reading::{Reading, prorate, total};

/// A task that has been ready for this long is warm.
const WARM_UP: Millis = Millis(30_000);

/// A task that is ready and not stopping.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct ReadyTask {
    /// Its ID.
    pub id: TaskId,
    /// Its agent.
    pub agent: AgentId,
    /// When it started running.
    pub since: ClusterTime,
    /// How often it was restarted in place.
    pub restarts: u32,
    /// Its request, in thousandths of a CPU.
    pub milli_cpus: u64,
}

#[derive(Debug)]
struct Measured {
    task: ReadyTask,
    ready_since: ClusterTime,
    usage: Option<u64>,
    error: Option<String>,
    was_below_target: bool,
}

/// The latest CPU usage of each ready task.
#[derive(Debug, Default)]
pub struct CpuMeter {
    tasks: BTreeMap<TaskId, Measured>,
    is_tracking: bool,
    /// While no task is warm: the lowest count in that time.
    cold_count: Option<u32>,
}

impl CpuMeter {
    /// Sets the tasks to measure. One that was restarted or unready warms up again.
    pub fn track(&mut self, now: ClusterTime, ready: &[ReadyTask]) {
        let mut before = std::mem::take(&mut self.tasks);
        for &task in ready {
            let known = before.remove(&task.id).filter(|it| it.task == task);
            // The state does not record when a task became ready.
            let ready_since = if self.is_tracking { now } else { task.since };
            let new = Measured {
                task,
                ready_since,
                usage: None,
                error: None,
                was_below_target: false,
            };
            self.tasks.insert(task.id, known.unwrap_or(new));
        }
        self.is_tracking = true;
    }

    /// The tasks to measure.
    pub fn tasks(&self) -> impl Iterator<Item = ReadyTask> + '_ {
        self.tasks.values().map(|it| it.task)
    }

    /// Records a task's usage in thousandths of a CPU, or why it could not be measured.
    pub fn record(&mut self, task: ReadyTask, usage: Result<u64, String>) {
        if let Some(it) = self.tasks.get_mut(&task.id).filter(|it| it.task == task) {
            it.usage = usage.as_ref().ok().copied();
            it.error = usage.err();
        }
    }

    /// A task's latest usage.
    pub fn usage(&self, task: TaskId) -> Option<u64> {
        self.tasks.get(&task)?.usage
    }

    /// The reading for a target of `percent` of the tasks' mean request.
    pub fn read(&mut self, now: ClusterTime, percent: u32, count: u32) -> Reading {
        let unknown = Reading::unknown(ScaleMetric::Cpu);
        let (ready, requested) = (
            self.tasks.len() as u64,
            total(self.tasks().map(|it| it.milli_cpus)),
        );
        if requested == 0 {
            let error = "the tasks reserve no CPU; set resources.cpus";
            return unknown.with_error((ready > 0).then(|| error.to_owned()));
        }
        let target = prorate(requested, percent.into(), ready * 100).max(1);
        for it in self.tasks.values_mut() {
            it.was_below_target |= it.usage.is_some_and(|usage| usage < target);
        }
        let all = || self.tasks.values();
        let error = all().find_map(|it| it.error.clone());
        let is_warm = |it: &Measured| now.since(it.ready_since) >= WARM_UP;
        let warm = Vec::from_iter(all().filter(|it| is_warm(it)).filter_map(|it| it.usage));
        let mean = total(warm.iter().copied()).checked_div(warm.len() as u64);
        // Without a warm task, the oldest one that has finished starting is the reference.
        let Some(limit) = mean.or_else(|| all().find(|it| it.was_below_target)?.usage) else {
            return unknown.with_error(error);
        };
        let counted = |it: &Measured| {
            Some(if is_warm(it) {
                it.usage?
            } else {
                it.usage?.min(limit)
            })
        };
        // The reference may still be starting, so the tasks that it has added do not count.
        let most = self
            .cold_count
            .filter(|_| mean.is_none())
            .map_or(count, |it| it.min(count));
        self.cold_count = mean.is_none().then_some(most);
        // The idle usage of a rollout's surge or standby tasks is not load.
        let mut usages = Vec::from_iter(all().filter_map(counted));
        usages.sort_unstable();
        let value = total(usages.into_iter().rev().take(most as usize));
        let upper_bound = total(all().map(|it| it.usage.unwrap_or(target)));
        Reading {
            upper_bound,
            ..Reading::exact(ScaleMetric::Cpu, value, target)
        }
        .with_error(error)
    }
}
