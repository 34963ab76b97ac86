//! The samples and history of one active workload.

use std::cmp::Reverse;

use kelson_model::agent::AgentState;
use kelson_model::autoscale::{Autoscale, ScaleCondition, ScaleMetric, ScaleQuery};
use kelson_model::id::{TaskId, WorkloadId};
use kelson_model::quantity::Millis;
use kelson_model::task::TaskState;
use kelson_model::text;
use kelson_model::time::ClusterTime;
use kelson_scheduling::autoscale::{
    CpuMeter, Evaluation, Observation, Reading, ReadyTask, Scaler, TrafficMeter,
};
use kelson_scheduling::explain::METRICS_MISSING;
use kelson_state::command::ScaleChange;
use kelson_state::object::{Object, ScaleState};
use kelson_state::{State, TaskRef};

use crate::handle::load_reports::Gap;

/// Just under two ticks.
const QUERY_INTERVAL: Millis = Millis(1900);
/// How long metrics must be missing, or back, before that is recorded.
const CONDITION_DELAY: Millis = Millis(5000);
/// An error may differ on each attempt, so a recorded message changes at most this often.
const MESSAGE_INTERVAL: Millis = Millis(60_000);

pub(super) fn scale_of(object: &Object) -> Option<(WorkloadId, &ScaleState)> {
    object
        .workload
        .zip(object.scale.as_deref())
        .filter(|_| !object.is_removed)
}

/// Whether anything can change without a load report.
pub(super) fn needs_evaluation(scale: &ScaleState) -> bool {
    scale.count > scale.policy.min
        || scale.condition.is_some()
        || scale.policy.query.is_some()
        || scale.policy.cpu.is_some() && scale.count > 0
}

#[derive(Default)]
pub(super) struct Workload {
    pub(super) traffic: TrafficMeter,
    pub(super) cpu: CpuMeter,
    policy: Autoscale,
    scaler: Scaler,
    query: Option<Result<u64, String>>,
    next_query: ClusterTime,
    /// Since when the metrics have contradicted the recorded condition.
    differs_since: Option<ClusterTime>,
    next_message: ClusterTime,
}

impl Workload {
    /// The query, if it is time to run it again.
    pub(super) fn due_query(&mut self, now: ClusterTime) -> Option<ScaleQuery> {
        let query = self
            .policy
            .query
            .as_ref()
            .filter(|_| self.next_query <= now)?;
        self.next_query = now.after(QUERY_INTERVAL);
        Some(query.clone())
    }

    pub(super) fn record_query(&mut self, query: &ScaleQuery, value: Result<u64, String>) {
        if self.policy.query.as_ref() == Some(query) {
            self.query = Some(value);
        }
    }

    pub(super) fn evaluate(
        &mut self,
        state: &State,
        (id, scale): (WorkloadId, &ScaleState),
        gap: Option<Gap>,
        now: ClusterTime,
    ) -> (Evaluation, Option<ScaleChange>) {
        if self.policy != scale.policy {
            let old = std::mem::take(self);
            (self.policy, self.traffic, self.cpu) = (scale.policy.clone(), old.traffic, old.cpu);
        }
        let ready = ready_tasks(state, id);
        let is_reachable = |id| {
            state
                .agents
                .get(&id)
                .is_some_and(|it| it.state == AgentState::Ready)
        };
        let serving = ready.iter().filter(|it| is_reachable(it.agent));
        let unreachable = instances(state, id).filter(|it| !is_reachable(it.agent()));
        let seen = Observation {
            count: scale.count,
            ready: u32::try_from(serving.count()).unwrap_or(u32::MAX),
            unreachable: u32::try_from(unreachable.count())
                .unwrap_or(u32::MAX)
                .min(scale.count),
            readings: self.read(scale.count, &ready, gap, now),
        };
        let evaluation = self.scaler.evaluate(now, &self.policy, &seen);
        let condition =
            self.condition(scale.condition.as_ref(), evaluation.missing.as_deref(), now);
        let decision = evaluation.decision.clone();
        let stop_first = match &decision {
            Some(it) if it.to < it.from => self.least_busy(&ready, now),
            Some(_) | None => Vec::new(),
        };
        let is_changed = decision.is_some() || condition != scale.condition;
        (
            evaluation,
            is_changed.then_some(ScaleChange {
                workload: id,
                decision,
                stop_first,
                condition,
            }),
        )
    }

    fn read(
        &mut self,
        count: u32,
        ready: &[ReadyTask],
        gap: Option<Gap>,
        now: ClusterTime,
    ) -> Vec<Reading> {
        let traffic = self.traffic.read(now, &self.policy).into_iter();
        // Otherwise one silent proxy would keep idle workloads active.
        let gap = gap.filter(|_| count > self.policy.min || !self.traffic.is_empty());
        let mut readings =
            Vec::from_iter(traffic.map(|it| it.with_error(gap.map(|gap| gap.to_string()))));
        // Without requests, only CPU usage shows which queue workers are busy.
        if self.policy.cpu.is_some()
            || self.policy.query.is_some() && count > self.policy.min.max(1)
        {
            self.cpu.track(now, ready);
        } else {
            self.cpu = CpuMeter::default();
        }
        let percent = self.policy.cpu.filter(|_| count > 0);
        readings.extend(percent.map(|it| self.cpu.read(now, it, count)));
        readings.extend(
            self.policy
                .query
                .iter()
                .map(|query| match self.query.clone() {
                    Some(Ok(value)) => Reading::exact(ScaleMetric::Query, value, query.target),
                    other => {
                        Reading::unknown(ScaleMetric::Query).with_error(other.and_then(Result::err))
                    }
                }),
        );
        readings
    }

    /// The condition that should be recorded.
    fn condition(
        &mut self,
        recorded: Option<&ScaleCondition>,
        missing: Option<&str>,
        now: ClusterTime,
    ) -> Option<ScaleCondition> {
        let is_pending = self.policy.query.is_some() && self.query.is_none();
        let differs = !is_pending && recorded.is_some() != missing.is_some();
        self.differs_since = differs.then_some(self.differs_since.unwrap_or(now));
        let is_due = match self.differs_since {
            Some(since) => now.since(since) >= CONDITION_DELAY,
            None => !is_pending && self.next_message <= now,
        };
        if !is_due {
            return recorded.cloned();
        }
        (self.differs_since, self.next_message) = (None, now.after(MESSAGE_INTERVAL));
        missing.map(|it| ScaleCondition {
            reason: METRICS_MISSING.to_owned(),
            message: text::message(it),
        })
    }

    /// Orders tasks by requests in flight, recent busy time and CPU usage, then newest first.
    fn least_busy(&self, ready: &[ReadyTask], now: ClusterTime) -> Vec<TaskId> {
        let loads = self.traffic.load_by_task(now);
        let mut tasks = Vec::from_iter(ready.iter().map(|it| it.id));
        tasks.sort_by_cached_key(|id| {
            (
                loads.get(id).copied().unwrap_or_default(),
                self.cpu.usage(*id),
                Reverse(*id),
            )
        });
        tasks.truncate(ScaleChange::MAX_STOP_FIRST);
        tasks
    }
}

/// The tasks of all versions that are not stopping, without a Service's sidecars and actions.
fn instances(state: &State, workload: WorkloadId) -> impl Iterator<Item = TaskRef<'_>> {
    state
        .live_tasks_of(workload)
        .filter(|it| it.stop().is_none() && (it.template() == 0 || it.object().kind != "Service"))
}

fn ready_tasks(state: &State, workload: WorkloadId) -> Vec<ReadyTask> {
    instances(state, workload)
        .filter(|it| it.state() == TaskState::Running && it.is_ready())
        .map(|it| ReadyTask {
            id: it.id(),
            agent: it.agent(),
            since: it.state_since(),
            restarts: it.total_restarts(),
            milli_cpus: it.resources().cpus.0,
        })
        .collect()
}
