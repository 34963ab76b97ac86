//! Reports image tags that no longer point to the pinned digest.

use kelson_model::drift::{FieldDrift, Plane};
use kelson_model::object::DriftPolicy;

use super::finding::{Finding, finding, unknown_principal};
use super::scan_data::ScanInput;

/// One item per field. Nothing is enforced, since the cluster still runs what was released.
pub(super) fn find(input: ScanInput<'_>) -> impl Iterator<Item = Finding> {
    input.moved_tags.iter().map(move |(key, field)| {
        let (live, fields) = (input.observed.get(key), vec![FieldDrift::clone(field)]);
        let mut item = finding(
            key,
            Plane::Specification,
            live,
            fields,
            unknown_principal("registry"),
            input.now,
        );
        item.policy = DriftPolicy::Report;
        Finding {
            item,
            is_resolved: false,
        }
    })
}
