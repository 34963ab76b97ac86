//! Evaluates the autoscaled workloads that are active.
//!
//! *Flow:* a load report or a change of its object makes a workload active. It is then evaluated
//! after each sample and once per second, until it is idle at its minimum. *Guarantees:* an idle
//! workload costs no memory, timer or log entry. The loop waits for nothing but the log.
//! *Caveats:* samples are not replicated, so a new leader restarts every scale-down window.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use futures_util::future::join_all;
use kelson_model::discovery::ScopedName;
use kelson_model::id::{Index, WorkloadId};
use kelson_model::quantity::Millis;
use kelson_state::command::{Command, Scale, ScaleChange};
use kelson_state::object::Object;
use kelson_state::{Reply, RowKey, State};
use tokio::time::{Instant, sleep_until};
use tracing::warn;

use super::polls::{Polled, Polls};
use super::workload::{Workload, needs_evaluation, scale_of};
use crate::handle::leader_term::{LeaderLoopResult, LeaderTerm};
use crate::handle::load_reports::{AgentLoad, LoadFeed};

const TICK: Duration = Duration::from_secs(1);
/// The shortest time between passes, except to scale from zero.
const BATCH_INTERVAL: Duration = Duration::from_millis(50);
const CHANGES_PER_ENTRY: usize = 100;

pub(crate) async fn run_autoscaler(leader: LeaderTerm) -> LeaderLoopResult {
    let (mut feed, mut view) = (leader.load_reports().subscribe(), leader.watch());
    let mut controller = Controller {
        leader,
        index: None,
        active: BTreeMap::new(),
        due: BTreeSet::new(),
        polls: Polls::default(),
        next_tick: Instant::now(),
    };
    loop {
        let state = view.borrow_and_update().clone();
        let changes = controller.pass(&state, &feed);
        drop(state);
        let entries = changes.chunks(CHANGES_PER_ENTRY);
        join_all(entries.map(|it| propose(&controller.leader, it.to_vec()))).await;

        let soon = Instant::now() + BATCH_INTERVAL;
        let mut next = (!controller.active.is_empty()).then_some(controller.next_tick);
        loop {
            tokio::select! {
                biased;
                () = sleep_until(next.unwrap_or(soon)), if next.is_some() => break,
                Some(polled) = controller.polls.next() => controller.record_poll(polled),
                Some(load) = feed.reports.recv() => if controller.record_load(load) {
                    break;
                },
                changed = view.changed(), if next != Some(soon) => if changed.is_err() {
                    return Ok(());
                },
            }
            next = Some(soon);
        }
        // A report that is still queued must not be mistaken for silence.
        for _ in 0..feed.reports.len() {
            if let Ok(load) = feed.reports.try_recv() {
                controller.record_load(load);
            }
        }
    }
}

/// After a failure, the next evaluation decides again.
async fn propose(leader: &LeaderTerm, changes: Vec<ScaleChange>) {
    let decisions = changes.iter().filter(|it| it.decision.is_some()).count();
    match leader.propose(Command::Scale(Scale { changes })).await {
        Ok(Reply::Refused(refusal)) => warn!(?refusal, "scaling decisions were refused"),
        Ok(_) => {
            leader
                .metrics()
                .autoscaler()
                .decisions
                .inc_by(decisions as u64);
        }
        Err(error) => warn!(%error, "cannot record scaling decisions"),
    }
}

struct Controller {
    leader: LeaderTerm,
    /// The index of the previous pass.
    index: Option<Index>,
    active: BTreeMap<WorkloadId, Workload>,
    /// The workloads to evaluate in the next pass.
    due: BTreeSet<WorkloadId>,
    polls: Polls,
    next_tick: Instant,
}

impl Controller {
    /// Returns whether a workload has to scale from zero.
    fn record_load(&mut self, AgentLoad { agent, report }: AgentLoad) -> bool {
        let (state, now, mut is_urgent) = (self.leader.state(), self.leader.now(), false);
        for load in report.services {
            if let Some((id, scale)) = state.service(&load.service).and_then(|it| scale_of(it))
                && scale.policy.uses_traffic()
            {
                let traffic = &mut self.active.entry(id).or_default().traffic;
                traffic.record(now, agent, Millis(report.window_millis), load);
                self.due.insert(id);
                is_urgent |= scale.count == 0;
            }
        }
        is_urgent
    }

    fn record_poll(&mut self, polled: Polled) {
        match polled {
            Polled::Cpu(_, tasks) => {
                for (id, task, usage) in tasks {
                    self.active
                        .entry(id)
                        .and_modify(|it| it.cpu.record(task, usage));
                    self.due.insert(id);
                }
            }
            Polled::Query(id, query, value) => {
                self.active
                    .entry(id)
                    .and_modify(|it| it.record_query(&query, value));
                self.due.insert(id);
            }
        }
    }

    /// Marks the changed objects as due, or all of them if the journal is too short.
    fn follow(&mut self, state: &State) {
        let due = |object: &Object| {
            scale_of(object)
                .filter(|it| needs_evaluation(it.1))
                .map(|it| it.0)
        };
        let Some(rows) = self
            .index
            .replace(state.index)
            .and_then(|it| state.touched_since(it))
        else {
            return self.due.extend(state.autoscaled().filter_map(|it| due(it)));
        };
        for row in rows {
            if let RowKey::Object(key) = row {
                self.due
                    .extend(state.objects.get(key.as_ref()).and_then(|it| due(it)));
            }
        }
    }

    fn pass(&mut self, state: &State, feed: &LoadFeed) -> Vec<ScaleChange> {
        self.follow(state);
        let (metrics, now) = (self.leader.metrics().autoscaler(), self.leader.now());
        metrics.passes.inc();
        let is_tick = self.next_tick <= Instant::now();
        if is_tick {
            self.next_tick = Instant::now() + TICK;
            self.due.extend(self.active.keys());
        }
        let (mut changes, mut coverage) = (Vec::new(), None);
        for id in std::mem::take(&mut self.due) {
            if let Some(object) = state.object_of(id)
                && let Some((_, scale)) = scale_of(object)
                && let workload = self.active.entry(id).or_default()
                && (needs_evaluation(scale) || !workload.traffic.is_empty())
            {
                let coverage = coverage.get_or_insert_with(|| feed.coverage(state));
                let gap = coverage.gap(&ScopedName::from_key(&object.key));
                let (evaluation, change) = workload.evaluate(state, (id, scale), gap, now);
                metrics.latest().insert(id, evaluation);
                changes.extend(change);
                if let Some(query) = workload.due_query(now) {
                    self.polls
                        .query(&self.leader, state, (id, &object.key.namespace), query);
                }
            } else {
                self.active.remove(&id);
                metrics.latest().remove(&id);
            }
        }
        if is_tick {
            let tasks = self
                .active
                .iter()
                .flat_map(|(id, it)| it.cpu.tasks().map(|task| (*id, task)));
            self.polls.measure_cpu(&self.leader, tasks);
            self.polls.drop_stale_clients(state);
        }
        changes
    }
}

impl Drop for Controller {
    fn drop(&mut self) {
        self.leader.metrics().autoscaler().latest().clear();
    }
}
