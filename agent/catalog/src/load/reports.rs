//! The meters of a node, and when they are reported.

use std::collections::{HashMap, VecDeque};
use std::sync::atomic::Ordering::Relaxed;
use std::sync::{Arc, Weak};
use std::time::Duration;

use kelson_model::discovery::ScopedName;
use kelson_model::load::{
    LoadReport, MAX_REPORTED_SERVICES, MAX_REPORTED_TASKS, MAX_WINDOW, Pacing, REPORT_INTERVAL,
    ServiceLoad,
};
use parking_lot::Mutex;
use tokio::sync::Notify;
use tokio::time::{Instant, timeout_at};

use super::hold::{Held, HoldLimits, HoldTotals};
use super::meter::{InFlight, ServiceMeter};

/// The least time between two reports, however many services wake.
const MIN_INTERVAL: Duration = Duration::from_millis(5);

/// The meters of all services of a catalog.
#[derive(Debug, Default)]
pub struct LoadMeters {
    meters: Mutex<HashMap<ScopedName, Weak<ServiceMeter>>>,
    window: Mutex<Window>,
    due: Notify,
    pub(super) holds: Arc<HoldTotals>,
}

#[derive(Debug, Default)]
struct Window {
    /// Absent while there is nothing to report.
    start: Option<Instant>,
    last_report: Option<Instant>,
    listed: VecDeque<Arc<ServiceMeter>>,
    is_urgent: bool,
    is_partial: bool,
}

impl Window {
    fn end(&self) -> Option<Instant> {
        let start = self.start?;
        Some(match self.is_urgent {
            true => self.last_report.map_or(start, |it| it + MIN_INTERVAL),
            false => start + Duration::from_millis(REPORT_INTERVAL.0),
        })
    }
}

impl LoadMeters {
    pub(crate) fn meter(
        self: &Arc<Self>,
        name: &ScopedName,
        pacing: Option<Pacing>,
    ) -> Arc<ServiceMeter> {
        let mut meters = self.meters.lock();
        if let Some(known) = meters.get(name).and_then(Weak::upgrade) {
            return known;
        }
        if meters.len() == meters.capacity() {
            meters.retain(|_, it| it.strong_count() > 0);
        }
        let meter = Arc::new(ServiceMeter::new(
            name.clone(),
            Arc::downgrade(self),
            pacing,
        ));
        meters.insert(name.clone(), Arc::downgrade(&meter));
        meter
    }

    pub(crate) fn update(&self, name: &ScopedName, pacing: impl FnOnce() -> Option<Pacing>) {
        if let Some(meter) = self.meters.lock().get(name).and_then(Weak::upgrade) {
            meter.update(pacing());
        }
    }

    fn open_window(&self, change: impl FnOnce(&mut Window)) {
        let mut window = self.window.lock();
        window.start.get_or_insert_with(Instant::now);
        change(&mut window);
        self.due.notify_waiters();
    }

    pub(super) fn list(&self, meter: Arc<ServiceMeter>) {
        self.open_window(|it| it.listed.push_back(meter));
    }

    pub(super) fn hurry(&self) {
        self.open_window(|it| it.is_urgent = true);
    }

    /// Records whether some traffic cannot be measured, so that no service is taken for idle.
    pub fn set_partial(&self, is_partial: bool) {
        if self.is_partial() != is_partial {
            self.open_window(|it| it.is_partial = is_partial);
        }
    }

    /// Returns whether some traffic cannot be measured.
    fn is_partial(&self) -> bool {
        self.window.lock().is_partial
    }

    /// Returns the number of held requests.
    pub fn held(&self) -> u64 {
        self.holds.requests.load(Relaxed)
    }

    /// Totals since the start: held requests, and those that failed at a limit of size or of time.
    pub fn counters(&self) -> [(&'static str, u64); 3] {
        [
            ("holds", &self.holds.begun),
            ("hold_overflows", &self.holds.overflows),
            ("hold_timeouts", &self.holds.timeouts),
        ]
        .map(|(name, it)| (name, it.load(Relaxed)))
    }

    /// Waits until a report is due. It serves one caller, and cancelling loses nothing.
    pub async fn next_report(&self) -> LoadReport {
        loop {
            let changed = self.due.notified();
            let end = self.window.lock().end();
            match end {
                Some(end) if end <= Instant::now() => return self.take(),
                Some(end) => timeout_at(end, changed).await.unwrap_or_default(),
                None => changed.await,
            }
        }
    }

    fn take(&self) -> LoadReport {
        let (mut window, now) = (self.window.lock(), Instant::now());
        let length = now.duration_since(window.start.unwrap_or(now)).as_millis();
        let length = u64::try_from(length).unwrap_or(u64::MAX).max(1);
        let count = window.listed.len().min(MAX_REPORTED_SERVICES);
        let meters = Vec::from_iter(window.listed.drain(..count));
        let is_partial = window.is_partial || !window.listed.is_empty();
        window.start = (count > 0 || is_partial).then_some(now);
        (window.last_report, window.is_urgent) = (Some(now), false);
        // A meter takes this lock while it holds its own.
        drop(window);
        let (window_millis, mut tasks_left) = (length.min(MAX_WINDOW.0), MAX_REPORTED_TASKS);
        let services = Vec::from_iter(meters.into_iter().map(|meter| {
            let (mut load, stays_listed) = meter.take();
            self.window
                .lock()
                .listed
                .extend(stays_listed.then_some(meter));
            load.tasks.truncate(tasks_left);
            tasks_left -= load.tasks.len();
            for part in load
                .tasks
                .iter_mut()
                .map(|it| &mut it.1)
                .chain([&mut load.total])
            {
                for sum in [&mut part.busy_micros, &mut part.begun] {
                    *sum = sum.saturating_mul(window_millis).div_ceil(length);
                }
            }
            load
        }));
        LoadReport {
            window_millis,
            services,
            is_partial,
        }
    }
}

impl ServiceMeter {
    /// Counts what another process of this node has reported, until the guards are dropped.
    pub fn absorb(self: &Arc<Self>, load: &ServiceLoad) -> (Vec<InFlight>, Option<Held>) {
        let tasks = load.tasks.iter();
        let assigned = tasks.clone().map(|it| it.1.in_flight).sum();
        let rest = self.sample(
            None,
            load.total.in_flight.saturating_sub(assigned),
            load.total.begun,
        );
        let tasks = tasks.map(|(task, it)| self.sample(Some(*task), it.in_flight, 0));
        let held = (load.held > 0).then(|| self.add_held(load.held, HoldLimits::default()));
        (tasks.chain([rest]).collect(), held.flatten().map(|it| it.0))
    }
}
