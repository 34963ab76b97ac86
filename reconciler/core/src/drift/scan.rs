//! Runs a drift scan over the specification, placement and agent planes.

use kelson_model::drift::{DriftItem, Plane};

use super::scan_data::{ScanInput, ScanResult};
use super::{ledger, moved_tags, placement, specification};

/// Looks for drift on all three planes.
pub fn scan(input: ScanInput<'_>) -> ScanResult {
    let mut findings = specification::find(input);
    findings.extend(placement::find(input));
    findings.extend(moved_tags::find(input));
    findings.retain(|finding| ledger::is_ours(&finding.item, input));
    let mut scan = ledger::merge(findings, input);
    scan.items.extend(agents(input));
    for items in [&mut scan.items, &mut scan.updates] {
        items.sort_by(|a, b| {
            (&a.object, a.plane, a.task)
                .cmp(&(&b.object, b.plane, b.task))
                .then_with(|| paths(a).cmp(paths(b)))
        });
    }
    scan
}

fn paths(item: &DriftItem) -> impl Iterator<Item = &str> {
    item.fields.iter().map(|field| field.path.as_str())
}

/// The agents' findings, with the object's drift policy and, if they lack one, its position in git.
fn agents(input: ScanInput<'_>) -> impl Iterator<Item = DriftItem> {
    let found = input
        .agents
        .iter()
        .filter(|item| item.plane == Plane::Agent);
    found.map(move |item| {
        let mut item = item.clone();
        if let Some(live) = input.observed.get(&item.object) {
            item.policy = live.lifecycle.drift;
            item.origin = item.origin.or_else(|| live.origin.clone());
        }
        item
    })
}
