//! Stores events, and each workload's restarts and failures.
//!
//! An event enters the cluster's ring, which feeds watches, and one bounded log of its owner and
//! class. *Guarantees:* an event evicts only events of its own log, and a workload's records are
//! deleted with it.

use std::sync::Arc;

use kelson_model::event::Event;
use kelson_model::feature::Feature;
use kelson_model::id::WorkloadId;
use kelson_model::workload_record::TaskFailure;

use super::State;
use crate::object::Object;
use crate::record::{EventClass, EventLogId, WorkloadRecord};

/// The length of each log that belongs to no workload.
const CLUSTER_LOG: usize = 500;
/// The events of one class that all workloads share equally, within the two limits below.
const SHARED_EVENTS: usize = 40_000;
const MIN_WORKLOAD_LOG: usize = 4;
const MAX_WORKLOAD_LOG: usize = 40;

impl State {
    pub(crate) fn push_event(&mut self, event: Event) {
        self.push_event_as(EventClass::of(&event.reason), event);
    }

    pub(crate) fn push_event_as(&mut self, class: EventClass, mut event: Event) {
        event.place = self.journal.next_event();
        let event = Arc::new(event);
        if self.has(Feature::WorkloadRecords) {
            self.retain_event(class, Arc::clone(&event));
        }
        let events = &mut self.records.events;
        events.push_back(event);
        while events.len() > Event::MAX_RETAINED {
            if let Some(event) = events.pop_front() {
                self.journal.drop_event(&event);
            }
        }
    }

    fn retain_event(&mut self, class: EventClass, event: Arc<Event>) {
        // The removal must outlast the workload's own logs.
        let key = event
            .object
            .as_ref()
            .filter(|_| event.reason != "ObjectRemoved");
        let object = key.and_then(|key| self.objects.get(key));
        let workload = object.and_then(|it| it.workload);
        let class = object.map_or(class, |it| {
            class_under_autoscaling(it, class, &event.reason)
        });
        let share = SHARED_EVENTS / self.workloads.len().max(1);
        let limit = workload.map_or(CLUSTER_LOG, |_| {
            share.clamp(MIN_WORKLOAD_LOG, MAX_WORKLOAD_LOG)
        });
        let log = self
            .records
            .event_logs
            .entry(EventLogId { workload, class });
        let log = Arc::make_mut(log.or_default());
        while log.len() >= limit {
            log.pop_front();
        }
        log.push_back(event);
    }

    /// All retained events that match, oldest first.
    pub fn retained_events(&self, mut is_wanted: impl FnMut(&Event) -> bool) -> Vec<&Event> {
        let logged = self.event_logs.values().flat_map(|log| log.iter());
        in_order(logged.chain(&self.events).filter(|it| is_wanted(it)))
    }

    /// An object's retained events, oldest first, including those under its former names.
    pub fn events_of(&self, object: &Object) -> Vec<&Event> {
        let logs = |workload| {
            let ids = EventClass::ALL.map(|class| EventLogId { workload, class });
            ids.into_iter()
                .filter_map(|id| self.event_logs.get(&id))
                .flat_map(|log| log.iter())
        };
        let shared = logs(None).chain(&self.events);
        let shared = shared.filter(|it| it.object.as_ref() == Some(&object.key));
        in_order(shared.chain(object.workload.into_iter().flat_map(|it| logs(Some(it)))))
    }

    /// The restarts of all of a workload's tasks. It never decreases.
    pub fn total_restarts(&self, object: &Object) -> u64 {
        self.record_of(object).map_or(0, |it| it.total_restarts)
    }

    /// A workload's last failures, oldest first.
    pub fn failures_of(&self, object: &Object) -> &[Arc<TaskFailure>] {
        self.record_of(object).map_or(&[], |it| &it.failures)
    }

    fn record_of(&self, object: &Object) -> Option<&Arc<WorkloadRecord>> {
        self.workload_records.get(&object.workload?)
    }

    fn record_mut(&mut self, workload: WorkloadId) -> Option<&mut WorkloadRecord> {
        if !self.has(Feature::WorkloadRecords) || !self.workloads.contains_key(&workload) {
            return None;
        }
        Some(Arc::make_mut(
            self.records.workload_records.entry(workload).or_default(),
        ))
    }

    pub(crate) fn count_restarts(&mut self, workload: WorkloadId, added: u32) {
        if let Some(record) = self.record_mut(workload) {
            record.total_restarts = record.total_restarts.saturating_add(added.into());
        }
    }

    pub(crate) fn push_failure(&mut self, workload: WorkloadId, failure: TaskFailure) {
        if let Some(record) = self.record_mut(workload) {
            let failures = &mut record.failures;
            failures.drain(..(failures.len() + 1).saturating_sub(WorkloadRecord::MAX_FAILURES));
            failures.push(Arc::new(failure));
        }
    }

    pub(super) fn drop_workload_records(&mut self, workload: WorkloadId) {
        self.records.workload_records.remove(&workload);
        for class in EventClass::ALL {
            let workload = Some(workload);
            self.records
                .event_logs
                .remove(&EventLogId { workload, class });
        }
    }
}

/// Leaves the routine log of an autoscaled workload to the events that scaling causes, which would
/// evict its notes and edits. Schedulers other than that of Services report scaling as a rollout.
fn class_under_autoscaling(object: &Object, class: EventClass, reason: &str) -> EventClass {
    let Some(scale) = &object.scale else {
        return class;
    };
    let is_scaling = matches!(reason, "RolloutProgressing" | "RolloutComplete")
        && object.key.kind != "Service"
        && scale.since > object.generation_since;
    if is_scaling {
        EventClass::Routine
    } else if class == EventClass::Routine && !reason.starts_with("Task") {
        EventClass::Change
    } else {
        class
    }
}

fn in_order<'a>(events: impl Iterator<Item = &'a Arc<Event>>) -> Vec<&'a Event> {
    let mut events: Vec<&Event> = events.map(AsRef::as_ref).collect();
    events.sort_by_cached_key(|it| (it.index, it.place));
    events.dedup_by_key(|it| (it.index, it.place));
    events
}
