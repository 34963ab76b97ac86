//! Facts about a workload that the kernel writes into its scheduler's storage.

use std::collections::{BTreeMap, BTreeSet};

use kelson_model::feature::Feature;
use kelson_model::id::WorkloadId;
use kelson_model::time::ClusterTime;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

use super::{State, find_template};
use crate::object::Object;
use crate::record::Seat;
use crate::tasks::TaskRef;

/// The shortest time without a leader that schedulers are told about, in ms.
const MIN_OUTAGE: u64 = 5_000;

#[derive(Default, Serialize, Deserialize)]
struct Outages {
    /// The cluster time at which the last one ended.
    at: u64,
    last: u64,
    total: u64,
}

impl State {
    /// Tells the schedulers of replicas with their own data how long cluster time has stood still.
    pub(crate) fn note_outage(&mut self, now: ClusterTime, length: u64) {
        if !self.has(Feature::OutageNotes) || length < MIN_OUTAGE {
            return;
        }
        let owners = self
            .volumes
            .values()
            .filter(|it| it.slot > 0)
            .filter_map(|it| self.objects.get(&it.object));
        for workload in BTreeSet::from_iter(
            owners
                .filter(|it| self.has_roles(it))
                .filter_map(|it| it.workload),
        ) {
            self.update_scheduler_note(workload, "kelson.outages", |note: Option<Outages>| {
                let total = note.unwrap_or_default().total.saturating_add(length);
                Some(Outages {
                    at: now.0,
                    last: length,
                    total,
                })
            });
        }
    }

    /// A value of an object in its scheduler's storage, if it is a `T`.
    pub(super) fn scheduler_value<T: DeserializeOwned>(
        &self,
        object: &Object,
        name: &str,
    ) -> Option<T> {
        let seat = self.seats.get(&self.seat_of(&object.key)?)?;
        let value = seat
            .pairs
            .get(&format!("of/{}/{name}", object.workload?.0))?;
        serde_json::from_slice(value).ok()
    }

    pub(super) fn update_scheduler_note<T: Serialize + DeserializeOwned>(
        &mut self,
        workload: WorkloadId,
        name: &str,
        update: impl FnOnce(Option<T>) -> Option<T>,
    ) {
        let id = self
            .workloads
            .get(&workload)
            .and_then(|key| self.seat_of(key));
        let Some(seat) = id.and_then(|id| self.seats.get(&id)) else {
            return;
        };
        let key = format!("of/{}/{name}", workload.0);
        let old = seat.pairs.get(&key);
        let note = update(old.and_then(|it| serde_json::from_slice(it).ok()));
        let Some(value) = note.and_then(|it| serde_json::to_vec(&it).ok()) else {
            return;
        };
        let size = |value: &[u8]| u64::try_from(key.len() + value.len()).unwrap_or(u64::MAX);
        let mut seat = Seat::clone(seat);
        let others = seat.pairs_size.saturating_sub(old.map_or(0, |it| size(it)));
        seat.pairs_size = others.saturating_add(size(&value));
        seat.pairs.insert(key, value.into());
        self.put_seat(seat);
    }

    /// Counts restarts in place that may have changed the data of a task's slot.
    pub(crate) fn note_restarts(&mut self, task: TaskRef<'_>, added: u32) {
        let object = self
            .object_of(task.workload())
            .filter(|it| self.has_roles(it));
        if object
            .and_then(|it| find_template(it, task))
            .is_some_and(|it| !it.volumes.is_empty())
        {
            self.update_scheduler_note(task.workload(), "kelson.restarts", |note| {
                let mut counts: BTreeMap<u32, u32> = note.unwrap_or_default();
                let count = counts.entry(task.slot()).or_default();
                *count = count.wrapping_add(added);
                Some(counts)
            });
        }
    }
}
