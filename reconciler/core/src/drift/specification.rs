//! Detects specification drift: objects that differ from what was accepted from git. The kernel
//! records that an object differs; this module finds the fields, values, position and author.

use kelson_model::drift::{FieldDrift, Plane};
use kelson_model::object::Origin;
use kelson_model::principal::Principal;

use super::finding::{Finding, finding, unknown_principal};
use super::scan_data::ScanInput;
use crate::diff::{Difference, diff_manual_changes};
use crate::observed::ObservedObject;
use crate::plan::is_owned_by;

pub(super) fn find(input: ScanInput<'_>) -> Vec<Finding> {
    let manual = input
        .manually_changed
        .values()
        .filter(|live| live.by_hand.is_some() && is_owned_by(live, input.source));
    manual.filter_map(|live| finding_for(live, input)).collect()
}

fn finding_for(live: &ObservedObject, input: ScanInput<'_>) -> Option<Finding> {
    let differences = diff_manual_changes(live, input.kinds);
    let first = differences.first()?;
    let by = last_author(live, first);
    let fields: Vec<FieldDrift> = differences
        .iter()
        .map(|difference| {
            let other = Some(field_author(live, &difference.path)).filter(|who| *who != by);
            difference.as_drift(other)
        })
        .collect();
    let mut item = finding(
        &live.key,
        Plane::Specification,
        Some(live),
        fields,
        by,
        input.now,
    );
    item.origin = field_origin(live, first, input).or(item.origin);
    Some(Finding {
        item,
        is_resolved: false,
    })
}

/// The field's position in git, if the accepted revision can be read.
fn field_origin(
    live: &ObservedObject,
    difference: &Difference,
    input: ScanInput<'_>,
) -> Option<Origin> {
    let object = input.manifests?.object(&live.key)?;
    // A manually added field has no position in git.
    let is_added = difference.desired.is_none();
    let pointer = if is_added {
        ""
    } else {
        difference.path.as_str()
    };
    Some(object.origin_of(pointer))
}

fn field_author(live: &ObservedObject, path: &str) -> Principal {
    let known = live
        .by_hand
        .as_ref()
        .and_then(|manual| manual.author_of(path));
    known.cloned().unwrap_or_else(|| unknown_principal("api"))
}

/// The author of the latest manual change.
fn last_author(live: &ObservedObject, first: &Difference) -> Principal {
    let mut fields = live.by_hand.iter().flat_map(|manual| &manual.fields);
    match fields.next_back() {
        Some(field) => field.by.clone(),
        None => field_author(live, &first.path),
    }
}
