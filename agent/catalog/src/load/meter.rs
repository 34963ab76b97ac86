//! The counters of one service.

use std::collections::BTreeMap;
use std::mem::{replace, take};
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::sync::{Arc, Weak};

use kelson_model::discovery::ScopedName;
use kelson_model::id::TaskId;
use kelson_model::load::{Load, Pacing, ServiceLoad};
use parking_lot::{Mutex, MutexGuard};
use tokio::sync::Notify;
use tokio::sync::futures::Notified;
use tokio::time::Instant;

use super::reports::LoadMeters;

/// Counts the requests of a service, and reports them while it is autoscaled.
///
/// Long-lived connections should be counted for any service, which may become autoscaled later.
#[derive(Debug)]
pub struct ServiceMeter {
    name: ScopedName,
    pub(super) node: Weak<LoadMeters>,
    is_autoscaled: AtomicBool,
    changed: Notify,
    /// Announces that a request has left its task while others are held.
    pub(super) freed: Notify,
    counts: Mutex<Counts>,
}

#[derive(Debug, Default)]
pub(super) struct Counts {
    total: Gauge,
    tasks: BTreeMap<TaskId, Gauge>,
    pub(super) held: u64,
    pub(super) held_bytes: u64,
    pub(super) pacing: Pacing,
    /// The requests that have ended at a task.
    pub(super) completed: u64,
    /// Whether the next report will read it.
    is_listed: bool,
}

#[derive(Debug, Default)]
struct Gauge {
    load: Load,
    since: Option<Instant>,
}

impl Gauge {
    /// Adds the time in flight up to `now`.
    fn at(&mut self, now: Instant) -> &mut Load {
        let elapsed = now.duration_since(self.since.replace(now).unwrap_or(now));
        let busy = elapsed
            .as_nanos()
            .saturating_mul(self.load.in_flight.into())
            / 1000;
        let busy = u64::try_from(busy).unwrap_or(u64::MAX);
        self.load.busy_micros = self.load.busy_micros.saturating_add(busy);
        &mut self.load
    }

    fn add(&mut self, now: Instant, in_flight: u64, begun: u64) {
        let load = self.at(now);
        load.in_flight += in_flight;
        load.begun += begun;
    }

    fn take(&mut self, now: Instant) -> Load {
        let load = self.at(now);
        Load {
            busy_micros: take(&mut load.busy_micros),
            begun: take(&mut load.begun),
            in_flight: load.in_flight,
        }
    }
}

impl Counts {
    pub(super) fn in_flight_at(&self, task: TaskId) -> u64 {
        self.tasks.get(&task).map_or(0, |it| it.load.in_flight)
    }

    fn leave(&mut self, now: Instant, task: Option<TaskId>, count: u64) {
        if let Some(task) = task
            && let Some(gauge) = self.tasks.get_mut(&task)
        {
            gauge.at(now).in_flight -= count;
            if gauge.load.in_flight == 0 && !self.is_listed {
                self.tasks.remove(&task);
            }
        }
    }

    fn take(&mut self, now: Instant) -> (Load, Vec<(TaskId, Load)>) {
        let tasks = Vec::from_iter(self.tasks.iter_mut().map(|(id, it)| (*id, it.take(now))));
        self.tasks.retain(|_, it| it.load.in_flight > 0);
        (self.total.take(now), tasks)
    }
}

impl ServiceMeter {
    pub(super) fn new(name: ScopedName, node: Weak<LoadMeters>, pacing: Option<Pacing>) -> Self {
        Self {
            name,
            node,
            is_autoscaled: pacing.is_some().into(),
            changed: Notify::new(),
            freed: Notify::new(),
            counts: Mutex::new(Counts {
                pacing: pacing.unwrap_or_default(),
                ..Counts::default()
            }),
        }
    }

    /// Returns its service.
    pub fn name(&self) -> &ScopedName {
        &self.name
    }

    /// Returns whether its service is autoscaled.
    pub fn is_autoscaled(&self) -> bool {
        self.is_autoscaled.load(Relaxed)
    }

    /// Completes at the first change of its service after this call.
    pub fn changed(&self) -> Notified<'_> {
        self.changed.notified()
    }

    /// Returns the number of held requests.
    pub fn held(&self) -> u64 {
        self.counts.lock().held
    }

    /// Counts a new request.
    pub fn begin(self: &Arc<Self>, task: Option<TaskId>) -> InFlight {
        let mut request = self.sample(task, 1, 1);
        request.is_sample = false;
        request
    }

    /// Counts requests that were observed elsewhere.
    pub fn sample(self: &Arc<Self>, task: Option<TaskId>, in_flight: u64, begun: u64) -> InFlight {
        let (mut counts, now) = (self.edit(), Instant::now());
        counts.total.add(now, in_flight, begun);
        if let Some(task) = task {
            counts
                .tasks
                .entry(task)
                .or_default()
                .add(now, in_flight, begun);
        }
        InFlight {
            meter: Arc::clone(self),
            task,
            count: in_flight,
            is_sample: true,
        }
    }

    /// Locks the counts, and has the next report read them.
    pub(super) fn edit(self: &Arc<Self>) -> MutexGuard<'_, Counts> {
        let mut counts = self.counts.lock();
        if self.is_autoscaled()
            && !replace(&mut counts.is_listed, true)
            && let Some(node) = self.node.upgrade()
        {
            node.list(Arc::clone(self));
        }
        counts
    }

    /// Records a change of its service.
    pub(super) fn update(self: &Arc<Self>, pacing: Option<Pacing>) {
        let mut counts = self.counts.lock();
        counts.pacing = pacing.unwrap_or_default();
        let is_autoscaled = pacing.is_some();
        let is_new = !self.is_autoscaled.swap(is_autoscaled, Relaxed) && is_autoscaled;
        // The sums so far belong to no window.
        let has_connections = is_new && counts.take(Instant::now()).0.in_flight > 0;
        drop(counts);
        if has_connections {
            drop(self.edit());
        }
        self.changed.notify_waiters();
    }

    /// Ends a window. Also returns whether it stays listed.
    pub(super) fn take(&self) -> (ServiceLoad, bool) {
        let mut counts = self.counts.lock();
        let ((total, tasks), held) = (counts.take(Instant::now()), counts.held);
        counts.is_listed = self.is_autoscaled() && total.in_flight + held > 0;
        (
            ServiceLoad {
                service: self.name.clone(),
                total,
                held,
                tasks,
            },
            counts.is_listed,
        )
    }
}

/// Counts requests as in flight until it is dropped.
#[derive(Debug)]
pub struct InFlight {
    meter: Arc<ServiceMeter>,
    task: Option<TaskId>,
    count: u64,
    /// Whether its requests can outlast it.
    is_sample: bool,
}

impl InFlight {
    /// Returns the meter that counts them.
    pub fn meter(&self) -> &Arc<ServiceMeter> {
        &self.meter
    }

    /// Moves them to another task of the service, or to none.
    pub fn assign(&mut self, task: Option<TaskId>) {
        let (mut counts, now) = (self.meter.edit(), Instant::now());
        self.leave(&mut counts, now);
        self.task = task;
        if let Some(task) = task {
            counts
                .tasks
                .entry(task)
                .or_default()
                .add(now, self.count, self.count);
        }
    }

    fn leave(&self, counts: &mut Counts, now: Instant) {
        counts.leave(now, self.task, self.count);
        if counts.held > 0 && self.task.is_some() {
            self.meter.freed.notify_waiters();
        }
    }
}

impl Drop for InFlight {
    fn drop(&mut self) {
        let (mut counts, now) = (self.meter.counts.lock(), Instant::now());
        counts.total.at(now).in_flight -= self.count;
        counts.completed += u64::from(self.task.is_some() && !self.is_sample);
        self.leave(&mut counts, now);
    }
}
