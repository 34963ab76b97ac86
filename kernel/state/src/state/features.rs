//! Which features a cluster has, and the completion of rows that were stored without them.

use std::sync::Arc;

use imbl::{OrdMap, Vector};
use kelson_model::event::Event;
use kelson_model::feature::Feature;
use kelson_model::id::Index;
use kelson_model::object::ObjectKey;

use super::Records;
use crate::object::Object;

impl Records {
    /// Whether the cluster version has a feature.
    #[inline]
    pub fn has(&self, feature: Feature) -> bool {
        feature.is_in(self.cluster_version)
    }

    /// Derives the fields that older snapshots do not store.
    pub(super) fn backfill(&mut self) {
        number_events(&mut self.events);
        backfill_objects(&mut self.objects);
    }
}

/// Fills in the fields that records from older versions lack.
fn backfill_objects(objects: &mut OrdMap<ObjectKey, Arc<Object>>) {
    let completed: Vec<Arc<Object>> = objects
        .values()
        .filter_map(|object| object.backfilled())
        .map(Arc::new)
        .collect();
    for object in completed {
        objects.insert(object.key.clone(), object);
    }
}

/// Numbers the events of each entry, because older snapshots do not store their positions.
fn number_events(events: &mut Vector<Arc<Event>>) {
    let mut before: Option<(Index, u32)> = None;
    for event in events.iter_mut() {
        let place = match before {
            Some((index, place)) if index == event.index => event.place.max(place + 1),
            Some(_) | None => event.place,
        };
        before = Some((event.index, place));
        if event.place != place {
            Arc::make_mut(event).place = place;
        }
    }
}
