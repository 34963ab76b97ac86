//! Tags that name another image than the one that an object is pinned to.

use kelson_model::drift::{FieldDrift, Plane};
use kelson_model::object::DriftPolicy;

use super::finding::{Finding, finding, unknown};
use super::sight::Sight;

/// One item per field. Nothing is enforced, since the cluster still runs what was released.
pub(super) fn find(sight: Sight<'_>) -> impl Iterator<Item = Finding> {
    sight.moved_tags.iter().map(move |(key, field)| {
        let (live, fields) = (sight.observed.get(key), vec![FieldDrift::clone(field)]);
        let mut item = finding(
            key,
            Plane::Specification,
            live,
            fields,
            unknown("registry"),
            sight.now,
        );
        item.policy = DriftPolicy::Report;
        Finding {
            item,
            is_over: false,
        }
    })
}
