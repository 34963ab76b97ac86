//! Merges the findings of a scan with the drift ledger.

use std::collections::BTreeMap;

use kelson_model::drift::{DriftItem, DriftState, Plane};
use kelson_model::id::TaskId;
use kelson_model::object::ObjectKey;

use super::finding::Finding;
use super::scan_data::{ScanInput, ScanResult, Unlisted};
use crate::plan;

/// Maximum total size of the open items as JSON, because the ledger is sent as one row.
const MAX_LEDGER_BYTES: usize = DriftItem::MAX_OPEN_BYTES;

/// Drift items indexed by object, task and plane.
#[derive(Debug, Default)]
struct ItemIndex<'a>(BTreeMap<(&'a ObjectKey, Option<TaskId>, Plane), Vec<&'a DriftItem>>);

impl<'a> ItemIndex<'a> {
    fn new(ledger: &'a [DriftItem]) -> Self {
        let mut known = Self::default();
        for item in ledger.iter().filter(|item| item.plane != Plane::Agent) {
            let key = (&item.object, item.task, item.plane);
            known.0.entry(key).or_default().push(item);
        }
        known
    }

    /// The items about the same difference.
    fn matching<'b>(&'b self, item: &'b DriftItem) -> impl Iterator<Item = &'a DriftItem> + 'b {
        let key = (&item.object, item.task, item.plane);
        self.0
            .get(&key)
            .into_iter()
            .flatten()
            .copied()
            .filter(move |other| other.is_same_as(item))
    }

    fn matching_in_state(&self, item: &DriftItem, state: DriftState) -> Option<&'a DriftItem> {
        self.matching(item).find(|other| other.state == state)
    }
}

/// Opens, counts and heals items, and determines which of them the ledger must record.
pub(super) fn merge(findings: Vec<Finding>, input: ScanInput<'_>) -> ScanResult {
    let known = ItemIndex::new(input.ledger);
    let mut room = Capacity::remaining(input.ledger);
    let mut items: Vec<DriftItem> = Vec::new();
    let mut unlisted = Unlisted::default();
    for Finding {
        mut item,
        is_resolved: is_over,
    } in findings
    {
        let open = known.matching_in_state(&item, DriftState::Open);
        if let Some(open) = open {
            item.first_seen = open.first_seen;
            item.count = open.count;
            if !room.try_grow(open, &item) {
                // Keep the recorded item until there is capacity for the larger one.
                item = open.clone();
            }
        } else if is_over {
            // It appeared and disappeared since the last scan: report it once, as healed.
            if known.matching_in_state(&item, DriftState::Healed).is_some() {
                continue;
            }
        } else {
            let times = known
                .matching(&item)
                .map(|other| other.count)
                .max()
                .unwrap_or(0);
            item.count = times.saturating_add(1);
            if room.items == 0 {
                unlisted.by_count += 1;
                continue;
            }
            if !room.try_add(&item) {
                unlisted.by_size += 1;
                continue;
            }
        }
        if is_over {
            heal(&mut item, input);
        }
        items.push(item);
    }
    let found = ItemIndex::new(&items);
    let gone: Vec<DriftItem> = input
        .ledger
        .iter()
        .filter(|item| item.state == DriftState::Open && item.plane != Plane::Agent)
        .filter(|item| is_ours(item, input) && found.matching(item).next().is_none())
        .map(|item| {
            let mut item = item.clone();
            heal(&mut item, input);
            item
        })
        .collect();
    items.extend(gone);
    let updates = items
        .iter()
        .filter(|item| !known.matching(item).any(|other| other == *item))
        .cloned()
        .collect();
    ScanResult {
        items,
        updates,
        unlisted,
    }
}

/// Whether this source may close an item: it owns the object, or the object is gone.
pub(super) fn is_ours(item: &DriftItem, input: ScanInput<'_>) -> bool {
    input
        .observed
        .get(&item.object)
        .is_none_or(|live| plan::is_owned_by(live, input.source))
}

fn heal(item: &mut DriftItem, input: ScanInput<'_>) {
    item.state = DriftState::Healed;
    item.healed_at = Some(input.now);
}

/// The ledger's remaining capacity for open items.
struct Capacity {
    items: usize,
    bytes: usize,
}

impl Capacity {
    fn remaining(ledger: &[DriftItem]) -> Self {
        let open = || ledger.iter().filter(|it| it.state == DriftState::Open);
        let bytes: usize = open().map(size).fold(0, usize::saturating_add);
        Self {
            items: DriftItem::MAX_OPEN.saturating_sub(open().count()),
            bytes: MAX_LEDGER_BYTES.saturating_sub(bytes),
        }
    }

    /// Reserves capacity for a new item. Returns whether it fits.
    fn try_add(&mut self, item: &DriftItem) -> bool {
        let size = size(item);
        let fits = self.items > 0 && size <= self.bytes;
        if fits {
            self.items -= 1;
            self.bytes -= size;
        }
        fits
    }

    /// Reserves capacity for the growth of a listed item. Returns whether it fits.
    fn try_grow(&mut self, from: &DriftItem, to: &DriftItem) -> bool {
        if from.fields == to.fields {
            return true;
        }
        let growth = size(to).saturating_sub(size(from));
        let fits = growth <= self.bytes;
        if fits {
            self.bytes -= growth;
        }
        fits
    }
}

fn size(item: &DriftItem) -> usize {
    serde_json::to_vec(item).map_or(MAX_LEDGER_BYTES, |json| json.len() + 1)
}

#[cfg(test)]
mod tests {
    use kelson_model::drift::FieldDrift;
    use kelson_model::object::Namespace;
    use kelson_model::time::WallTime;
    use serde_json::Value;

    use super::super::finding::{finding, unknown_principal};
    use super::*;

    #[test]
    fn a_growing_item_uses_capacity_only_for_its_growth() {
        let object = ObjectKey::new("Service", Namespace::default_namespace(), "web");
        let item = |count: usize| {
            let fields = (0..count).map(|n| FieldDrift {
                path: format!("/spec/{n}"),
                op: "added".to_owned(),
                desired: Value::Null,
                live: Value::Bool(true),
                changed_by: None,
            });
            let fields = fields.collect();
            let by = unknown_principal("api");
            finding(&object, Plane::Specification, None, fields, by, WallTime(1))
        };
        let growth = size(&item(2)) - size(&item(1));
        let mut room = Capacity {
            items: 0,
            bytes: growth,
        };
        assert!(room.try_grow(&item(1), &item(1)));
        assert!(room.try_grow(&item(1), &item(2)));
        assert_eq!(room.bytes, 0);
        assert!(!room.try_grow(&item(1), &item(2)));
        assert!(room.try_grow(&item(2), &item(1)), "less has always room");
    }
}
