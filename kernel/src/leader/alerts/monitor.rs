//! The leader's loop that records alerts.
//!
//! *Flow:* each pass observes the objects that the journal names, then proposes the transitions
//! that are due. A status can also depend on other objects, so after any change a sweep visits all
//! of them, a bounded number per pass. *Guarantees:* firing alerts are replicated, so a new leader
//! neither repeats nor forgets one. *Caveats:* it restarts their timers, and without a quorum
//! nothing is observed.

use std::collections::{BTreeMap, BTreeSet};
use std::convert::Infallible;
use std::ops::Bound;
use std::path::PathBuf;
use std::time::Duration;

use kelson_model::alert::AlertSeverity;
use kelson_model::feature::Feature;
use kelson_model::history::Happening;
use kelson_model::id::Index;
use kelson_model::object::{Health, ObjectKey};
use kelson_model::quantity::Millis;
use kelson_model::report::ObjectStatus;
use kelson_model::text::truncate;
use kelson_model::time::WallTime;
use kelson_model::view::Explanation;
use kelson_state::command::{AlertTransition, Command, RecordAlerts};
use kelson_state::object::Object;
use kelson_state::report::HIGH_ERROR_RATE;
use kelson_state::{RowKey, State, report};
use tokio::sync::watch;
use tokio::time::{Instant, sleep};

use super::condition::{self, Outage};
use super::error_rates::{self, ErrorRates};
use super::served::{Activity, Served};
use super::timers::{Observation, Timers};
use crate::handle::leader_term::{LeaderLoopResult, LeaderTerm};

const INTERVAL: Duration = Duration::from_millis(250);
const REFRESH: Duration = Duration::from_secs(10);
const SWEPT_PER_PASS: usize = 100;
const TRANSITIONS_PER_ENTRY: usize = 50;
/// A new leader assumes that a generation of this age has served.
const ESTABLISHED: Millis = Millis(600_000);

pub(crate) async fn run_alerts(leader: LeaderTerm) -> LeaderLoopResult {
    let (sender, rates) = watch::channel(ErrorRates::default());
    tokio::select! {
        never = error_rates::poll(leader.kernel(), sender) => match never {},
        never = record(&leader, rates) => match never {},
    }
}

async fn record(leader: &LeaderTerm, mut rates: watch::Receiver<ErrorRates>) -> Infallible {
    let mut monitor = Monitor {
        credentials: leader.config().data_dir.join("credentials"),
        ..Monitor::default()
    };
    loop {
        if rates.has_changed().unwrap_or_default() {
            (monitor.rates, monitor.refresh) = (rates.borrow_and_update().clone(), None);
        }
        let transitions = monitor.pass(&leader.state(), leader.wall(), Instant::now());
        if !transitions.is_empty() {
            let command = Command::RecordAlerts(RecordAlerts { transitions });
            if let Err(error) = leader.propose(command).await {
                tracing::warn!(%error, "cannot record alerts; retrying");
            }
        }
        sleep(INTERVAL).await;
    }
}

#[derive(Default)]
struct Monitor {
    /// The directory of this member's own receivers.
    credentials: PathBuf,
    /// The state of the previous pass.
    before: Option<State>,
    wall: WallTime,
    rates: ErrorRates,
    /// When the watched objects are next observed, since restarts age without any change.
    refresh: Option<Instant>,
    /// The last healthy generation of each long-running workload.
    served: BTreeMap<ObjectKey, Served>,
    /// The objects that are failing or have an alert.
    watched: BTreeMap<ObjectKey, Timers>,
    /// The index at which the last sweep began, and its position if it is unfinished.
    sweep: (Index, Option<ObjectKey>),
}

impl Monitor {
    fn pass(&mut self, state: &State, wall: WallTime, now: Instant) -> Vec<AlertTransition> {
        self.wall = wall;
        if !state.has(Feature::Alerts) {
            return Vec::new();
        }
        let before = self.before.replace(state.clone());
        if before.is_none() {
            let established = state.objects.values().filter(|it| {
                condition::is_long_running(it)
                    && it.generation_since.after(ESTABLISHED) < state.time
            });
            (self.served)
                .extend(established.map(|it| (it.key.clone(), Served::new(it.generation))));
        }
        let mut keys = before
            .and_then(|it| changed(&it, state))
            .unwrap_or_else(|| {
                let known = self.watched.keys().chain(self.served.keys());
                let all = state.objects.keys().chain(state.alerts.keys());
                all.chain(known).cloned().collect()
            });
        keys.extend(self.sweep(state));
        if self.refresh.is_none_or(|at| at <= now) {
            self.refresh = Some(now + REFRESH);
            keys.extend(self.watched.keys().chain(self.rates.failing()).cloned());
        }
        for key in keys {
            self.observe(state, key, now);
        }
        (self.watched).retain(|key, it| it.is_failing() || state.alerts.contains_key(key));
        let due = self.watched.iter().filter_map(|(key, timers)| {
            let severity = timers.due(|it| state.alert(key, it).is_some(), now)?;
            self.transition(state, key, severity)
        });
        due.take(TRANSITIONS_PER_ENTRY).collect()
    }

    fn sweep(&mut self, state: &State) -> Vec<ObjectKey> {
        let start = match self.sweep.1.take() {
            Some(last) => Bound::Excluded(last),
            None if self.sweep.0 == state.index => return Vec::new(),
            None => {
                self.sweep.0 = state.index;
                Bound::Unbounded
            }
        };
        let rest = state.objects.range((start, Bound::Unbounded));
        let keys = Vec::from_iter(rest.take(SWEPT_PER_PASS).map(|it| it.0.clone()));
        self.sweep.1 = keys.get(SWEPT_PER_PASS - 1).cloned();
        keys
    }

    fn observe(&mut self, state: &State, key: ObjectKey, now: Instant) {
        let seen = if let Some(object) = state.objects.get(&key) {
            let status = report::object_status(state, object);
            if condition::is_long_running(object) {
                let seen = match (status.health == Health::Healthy, status.tasks.running) {
                    (true, 0) => Activity::Idle,
                    (true, _) => Activity::Serving(object.generation),
                    (false, _) => Activity::NotHealthy,
                };
                let served = Served::after(self.served.remove(&key), seen, now);
                self.served.extend(served.map(|it| (key.clone(), it)));
            }
            Observation {
                outage: self.outage(state, object, &status).map(|it| it.tolerance),
                is_degraded: condition::is_degraded(&status)
                    || self.latent_problem(state, object).is_some(),
                is_progressing: status.health == Health::Progressing,
            }
        } else {
            self.served.remove(&key);
            Observation::default()
        };
        let timers = self.watched.entry(key).or_insert(Timers::new(now));
        timers.observe(seen, now);
    }

    /// A problem that does not affect the object's health.
    fn latent_problem(&self, state: &State, object: &Object) -> Option<Explanation> {
        report::explain_restarts(state, object, self.wall)
            .or_else(|| condition::unknown_receiver(state, object, &self.credentials))
            .or_else(|| {
                let held = object.scale.as_ref()?.condition.as_ref()?;
                Some(report::line(&held.reason, &held.message))
            })
    }

    fn outage(&self, state: &State, object: &Object, status: &ObjectStatus) -> Option<Outage> {
        let served = match object.key.kind.as_str() {
            // Other schedulers declare a generation good before it has served, or never.
            "Service" => Some(object.good_generation).filter(|it| *it > 0),
            _ => self.served.get(&object.key).map(|it| it.generation),
        };
        let firing = state.alert(&object.key, AlertSeverity::Critical);
        let served = served.or(firing.map(|_| object.generation));
        let is_firing = firing.is_some_and(|it| it.reason == HIGH_ERROR_RATE);
        let errors = self.rates.outage(&object.key, is_firing);
        (served.and_then(|it| condition::outage(state, object, status, it))).or(errors)
    }

    fn transition(
        &self,
        state: &State,
        key: &ObjectKey,
        severity: AlertSeverity,
    ) -> Option<AlertTransition> {
        let transition = |reason: Option<&str>, text: String| AlertTransition {
            object: key.clone(),
            severity,
            reason: reason.map(str::to_owned),
            message: truncate(&format!("{key} {text}"), Happening::MAX_MESSAGE),
        };
        let Some(object) = state.objects.get(key) else {
            return Some(transition(None, "was deleted".to_owned()));
        };
        // The message becomes an event, which the object's team can read.
        let status = report::object_status(&state.with_reader(&key.namespace), object);
        let (reason, summary) = match (state.alert(key, severity), severity) {
            (Some(_), _) => (None, format!("is now {}", status.health)),
            (None, AlertSeverity::Warning) if !condition::is_degraded(&status) => {
                let why = self.latent_problem(state, object)?;
                let text = format!("needs attention ({}): {}", why.reason, why.message);
                let text = report::with_blamed_release(object, &text);
                return Some(transition(Some(&why.reason), text));
            }
            (None, AlertSeverity::Warning) => {
                let reason = status.reason.as_deref().unwrap_or("Degraded");
                (Some(reason), format!("is {} ({reason})", status.health))
            }
            (None, AlertSeverity::Critical) => {
                let reason = self.outage(state, object, &status)?.reason;
                let summary = match reason {
                    HIGH_ERROR_RATE => {
                        format!("is failing ({reason}): {}", self.rates.describe(key)?)
                    }
                    _ => format!("is down ({reason})"),
                };
                (Some(reason), summary)
            }
        };
        let parts = Vec::from_iter([summary].into_iter().chain(status.message.clone()));
        let text = match reason {
            Some(_) => report::with_blamed_release(object, &parts.join(": ")),
            None => parts.join(": "),
        };
        Some(transition(reason, text))
    }
}

/// The objects whose rows, tasks or nodes have changed; `None` if the journal is too short.
fn changed(before: &State, state: &State) -> Option<BTreeSet<ObjectKey>> {
    let (mut keys, mut agents) = (BTreeSet::<&ObjectKey>::new(), BTreeSet::new());
    for row in state.touched_since(before.index)? {
        match row {
            RowKey::Object(key) | RowKey::Framework(key) => keys.extend([key.as_ref()]),
            RowKey::Task(id) => keys.extend(state.tasks.get(*id).map(|it| it.object())),
            RowKey::Agent(id) => agents.extend([*id]),
            RowKey::Source(_) | RowKey::Drift | RowKey::Event(..) => {}
        }
    }
    for id in agents {
        // Each launch touches its agent too.
        let [old, new] =
            [before, state].map(|it| it.agents.get(&id).map(|it| (it.state, &it.health)));
        if old != new {
            keys.extend(state.tasks_on(id).map(|it| it.object()));
        }
    }
    Some(keys.into_iter().cloned().collect())
}
