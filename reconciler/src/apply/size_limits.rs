//! Truncates and paginates status reports, so that each request fits in one log entry.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};

use kelson_model::code::Code;
use kelson_model::drift::DriftItem;
use kelson_model::object::{Namespace, ObjectKey};
use kelson_model::overrides::Order;
use kelson_model::reason::KeptReason;
use kelson_model::source::{Fault, Held, Kept, SourceRecord};
use kelson_model::time::WallTime;
use kelson_reconciler_core::observed::Observed;
use kelson_reconciler_core::plan::{Plan, ReportLine, Step, StepKind, is_owned_by};
use serde::Serialize;

/// Maximum JSON size of a report's errors, or of a drift update's items.
const MAX_LIST_BYTES: usize = 150 << 10;
/// Maximum number of errors per report.
const MAX_ERRORS: usize = 1_000;
/// Maximum number of objects listed across all holds of a report.
const MAX_HELD_OBJECTS: usize = 300;
/// Maximum JSON size of their keys.
const MAX_HELD_BYTES: usize = 60 << 10;

/// Maximum number of skipped objects listed in a report.
const MAX_KEPT: usize = SourceRecord::MAX_KEPT;
/// Maximum JSON size of those entries.
const MAX_KEPT_BYTES: usize = 16 << 10;
/// Maximum length of an entry's message, in characters.
const MAX_MESSAGE_CHARS: usize = 1000;
/// Characters kept from the start of a longer message. The rest comes from its end, which has the
/// cause.
const HEAD_CHARS: usize = 300;
/// Maximum JSON size of the summaries for waiting objects beyond those limits.
const MAX_CAUSES_BYTES: usize = 8 << 10;

/// Truncates the holds and errors of a source's report.
pub(crate) fn truncate_report(holds: &mut [Held], errors: &mut Vec<Fault>) {
    let mut objects = MAX_HELD_OBJECTS;
    let mut bytes = MAX_HELD_BYTES;
    // Each hold gets a share, so that a large one does not crowd out the later ones.
    let mut sharing = holds.len();
    for held in holds {
        let share = sharing.max(1);
        sharing = sharing.saturating_sub(1);
        let fitting = fitting_in(&held.objects, bytes / share).min(objects / share);
        let unnamed = held.objects.len().saturating_sub(fitting);
        held.more = held
            .more
            .saturating_add(u64::try_from(unnamed).unwrap_or(u64::MAX));
        held.objects.truncate(fitting);
        objects -= fitting;
        bytes = bytes.saturating_sub(json_size(&held.objects));
    }
    let fitting = fitting(errors).min(MAX_ERRORS);
    if fitting < errors.len() {
        let more = errors.len() - fitting + 1;
        errors.truncate(fitting.saturating_sub(1));
        errors.push(Fault::for_file(
            Code::TooManyErrors,
            "",
            format!("{more} more errors are not listed"),
            "run `kelson validate` to list them",
        ));
    }
}

/// Splits drift items into pages of one request each, without dropping any.
pub(crate) fn pages(items: Vec<DriftItem>) -> Vec<Vec<DriftItem>> {
    let mut pages = Vec::new();
    let mut rest = items;
    while !rest.is_empty() {
        let after = rest.split_off(fitting(&rest).max(1));
        pages.push(std::mem::replace(&mut rest, after));
    }
    pages
}

/// The skipped objects that fit in a report, and the number of waiting ones omitted. Waiting
/// objects come first, because clients that wait for them and their owning sources need to see
/// them. New objects of a fully held revision are also listed.
pub(crate) fn kept(plan: &Plan) -> (Vec<Kept>, u32) {
    let reasons = plan.report.iter().map(|line| (line, line.why.reason()));
    let (mut waiting, others): (Vec<_>, Vec<_>) =
        reasons.partition(|(_, reason)| reason.is_waiting() || *reason == KeptReason::OtherSource);
    // Claims come first, because an unclaimed object may be deleted.
    waiting.sort_by_key(|(_, reason)| *reason != KeptReason::OtherSource);
    let count = waiting.len();
    let lines = waiting
        .iter()
        .cloned()
        .chain(others)
        .map(|(line, reason)| Kept {
            object: line.object.clone(),
            reason,
            message: truncate_middle(&line.message),
        });
    let is_new = |step: &&Step| plan.is_blocked && step.kind == StepKind::Create;
    let new = plan.steps.iter().filter(is_new).map(|step| Kept {
        object: step.object.clone(),
        reason: KeptReason::RevisionHeld,
        message: "it is new, and the whole revision is held".to_owned(),
    });
    let mut kept: Vec<Kept> = lines.chain(new).take(MAX_KEPT).collect();
    kept.truncate(fitting_in(&kept, MAX_KEPT_BYTES));
    let unlisted = waiting.iter().skip(kept.len());
    let unlisted = unlisted.filter(|(_, reason)| reason.is_waiting());
    kept.extend(by_cause(plan, unlisted.map(|(line, _)| *line)));
    kept.truncate(MAX_KEPT);
    let more = count.saturating_sub(kept.len());
    (kept, u32::try_from(more).unwrap_or(u32::MAX))
}

/// Whether a report's list of skipped objects is so full that it may have been truncated.
pub fn may_omit_kept(kept: &[Kept]) -> bool {
    // The margin is one entry with the longest message.
    fitting_in(kept, MAX_KEPT_BYTES - 2 * MAX_MESSAGE_CHARS) < kept.len()
}

/// Retains the claims that a source had before it was pinned, because its branch may still declare
/// those objects.
pub(crate) fn add_claims_before_pin(
    kept: &mut Vec<Kept>,
    record: &SourceRecord,
    observed: &Observed,
    now: WallTime,
) {
    let mut overrides = record.active_overrides(now);
    if !overrides.any(|it| matches!(it.order, Order::Pin(_))) {
        return;
    }
    let listed = kept.iter().filter(|it| it.reason.is_claim());
    let listed: BTreeSet<ObjectKey> = listed.map(|it| it.object.clone()).collect();
    let is_left_out = |it: &&Kept| {
        let live = observed.get(&it.object);
        let is_others = live.is_some_and(|live| !is_owned_by(live, &record.name));
        it.reason.is_claim() && is_others && !listed.contains(&it.object)
    };
    let own = kept.len();
    kept.extend(record.kept.iter().filter(is_left_out).map(|it| Kept {
        object: it.object.clone(),
        reason: KeptReason::WantedBeforePin,
        message: "it was declared before the pin, and is kept".to_owned(),
    }));
    let fitting = fitting_in(kept.as_slice(), MAX_KEPT_BYTES + MAX_CAUSES_BYTES);
    kept.truncate(fitting.min(MAX_KEPT).max(own));
}

/// Summarizes waiting objects with one entry per namespace and cause, largest group first.
fn by_cause<'a>(plan: &'a Plan, lines: impl Iterator<Item = &'a ReportLine>) -> Vec<Kept> {
    let mut groups: BTreeMap<(&Namespace, &str), (usize, &ObjectKey)> = BTreeMap::new();
    for line in lines {
        let cause = plan.causes.get(&line.object).unwrap_or(&line.message);
        let group = groups.entry((&line.object.namespace, cause.as_str()));
        group.or_insert((0, &line.object)).0 += 1;
    }
    let mut groups: Vec<_> = groups.into_iter().collect();
    groups.sort_by_key(|(_, (count, _))| Reverse(*count));
    groups.truncate(MAX_KEPT);
    let groups = groups
        .into_iter()
        .map(|((namespace, cause), (count, first))| Kept {
            object: first.clone(),
            reason: KeptReason::WaitsWithOthers,
            message: truncate_middle(&format!("the cause for {count} in {namespace}: {cause}")),
        });
    let mut kept: Vec<Kept> = groups.collect();
    kept.truncate(fitting_in(&kept, MAX_CAUSES_BYTES));
    kept
}

/// Truncates a message to [`MAX_MESSAGE_CHARS`] characters by removing its middle.
fn truncate_middle(message: &str) -> String {
    let over = message.chars().count().saturating_sub(MAX_MESSAGE_CHARS);
    if over == 0 {
        return message.to_owned();
    }
    let head = message.chars().take(HEAD_CHARS);
    let tail = message.chars().skip(HEAD_CHARS + over + 1);
    head.chain(['…']).chain(tail).collect()
}

fn fitting<T: Serialize>(list: &[T]) -> usize {
    fitting_in(list, MAX_LIST_BYTES)
}

fn fitting_in<T: Serialize>(list: &[T], bytes: usize) -> usize {
    let mut total = 0_usize;
    list.iter()
        .take_while(|item| {
            total = total.saturating_add(json_size(item)).saturating_add(1);
            total <= bytes
        })
        .count()
}

fn json_size<T: Serialize>(value: &T) -> usize {
    serde_json::to_vec(value).map_or(usize::MAX, |json| json.len())
}

#[cfg(test)]
mod tests {
    #![expect(clippy::unwrap_used, reason = "tests")]
    use super::*;
    use kelson_model::drift::{DriftState, Plane};
    use kelson_model::object::DriftPolicy;
    use kelson_model::principal::Principal;
    use kelson_model::reason::HoldReason;
    use kelson_model::time::WallTime;
    use kelson_reconciler_core::plan::SkipReason;

    #[test]
    fn large_holds_are_truncated_and_keep_their_digests() {
        let revision = "a".repeat(40).parse().unwrap();
        let hold = |reason: HoldReason| {
            let namespace = vec!["n".repeat(63); 8].join("/").parse().unwrap();
            let key = ObjectKey::new("Service", namespace, &"x".repeat(60));
            let objects = vec![key; 2 * MAX_HELD_OBJECTS];
            Held {
                digest: Some(Held::digest_of(&reason, &revision, &objects)),
                reason,
                objects,
                ..Held::default()
            }
        };
        let mut holds = [hold(HoldReason::PruneGuard), hold(HoldReason::PruneConfirm)];
        let digests = holds.clone().map(|held| held.digest);
        truncate_report(&mut holds, &mut Vec::new());
        let sizes = holds.iter().map(|held| json_size(&held.objects));
        assert!(sizes.sum::<usize>() <= MAX_HELD_BYTES + 4);
        assert!(holds.iter().all(|held| !held.objects.is_empty()));
        for held in &holds {
            let named = u64::try_from(held.objects.len()).unwrap();
            assert_eq!(
                named + held.more,
                2 * u64::try_from(MAX_HELD_OBJECTS).unwrap()
            );
        }
        assert_eq!(holds.map(|held| held.digest), digests);
    }

    #[test]
    fn waiting_objects_come_first_and_omitted_ones_are_counted() {
        let line = |n: usize, why: SkipReason| ReportLine {
            object: ObjectKey::new("Bird", Namespace::default_namespace(), &format!("b{n}")),
            why,
            message: "é".repeat(1000),
        };
        let mut lines: Vec<ReportLine> = (0..MAX_KEPT)
            .map(|n| line(n, SkipReason::PruneNever))
            .collect();
        lines.push(line(MAX_KEPT, SkipReason::WaitsForFramework));
        let of = |lines: &Vec<ReportLine>| Plan {
            report: lines.clone(),
            ..Plan::default()
        };
        let (few, more) = kept(&of(&lines));
        let first = few.first().unwrap();
        assert_eq!((&*first.object.name, more), ("b300", 0));
        assert!(first.message.chars().count() <= MAX_MESSAGE_CHARS + 1);
        lines.extend((0..MAX_KEPT).map(|n| line(1000 + n, SkipReason::FrameworkHeld)));
        let (many, more) = kept(&of(&lines));
        assert!(json_size(&many) <= MAX_KEPT_BYTES + MAX_CAUSES_BYTES + 2);
        assert!(many.iter().all(|it| it.reason.is_waiting()));
        assert_eq!(many.len() + usize::try_from(more).unwrap(), MAX_KEPT + 1);
    }

    #[test]
    fn the_root_cause_survives_long_chains_and_many_waiting_objects() {
        let mut plan = Plan::default();
        for n in 0..1000 {
            let object = ObjectKey::new("Bird", Namespace::default_namespace(), &format!("b{n}"));
            let cause = if n < 999 { "db is ill" } else { "mq is away" };
            plan.causes.insert(object.clone(), cause.to_owned());
            plan.report.push(ReportLine {
                object,
                why: SkipReason::WaitsForOthers,
                message: format!("{}{cause}", "waits for one, which ".repeat(60)),
            });
        }
        let (reported, more) = kept(&plan);
        let first = &reported.first().unwrap().message;
        assert!(first.starts_with("waits") && first.ends_with("db is ill"));
        assert_eq!(first.chars().count(), MAX_MESSAGE_CHARS);
        assert_eq!(reported.len() + usize::try_from(more).unwrap(), 1000);
        let (listed, groups) = reported.split_at(reported.len() - 2);
        let groups: Vec<&str> = groups.iter().map(|it| it.message.as_str()).collect();
        let most = format!("the cause for {} in default: db is ill", 999 - listed.len());
        assert_eq!(groups, [&*most, "the cause for 1 in default: mq is away"]);
    }

    #[test]
    fn new_objects_of_a_fully_held_revision_are_listed() {
        let step = Step {
            wave: 1,
            kind: StepKind::Create,
            object: ObjectKey::new("Bird", Namespace::default_namespace(), "wren"),
            fields: Vec::new(),
            origin: None,
            is_drift: false,
            held: None,
        };
        let of = |is_blocked: bool| Plan {
            steps: vec![step.clone()],
            is_blocked,
            ..Plan::default()
        };
        assert_eq!(kept(&of(false)).0, []);
        let listed = kept(&of(true)).0.into_iter().map(|it| it.reason);
        assert_eq!(listed.collect::<Vec<_>>(), [KeptReason::RevisionHeld]);
    }

    #[test]
    fn a_client_can_detect_a_truncated_list() {
        for (count, length) in [(5, 5000), (50, 5000), (50, 50), (500, 50), (500, 0)] {
            let line = |n| ReportLine {
                object: ObjectKey::new("Job", Namespace::default_namespace(), &format!("j{n}")),
                why: kelson_reconciler_core::plan::SkipReason::BadFile,
                message: "x".repeat(length),
            };
            let (listed, _) = kept(&Plan {
                report: (0..count).map(line).collect(),
                ..Plan::default()
            });
            assert_eq!(may_omit_kept(&listed), listed.len() < count);
        }
    }

    #[test]
    fn drift_larger_than_one_request_is_paginated() {
        let item = |n: usize| DriftItem {
            object: ObjectKey::new("Service", Namespace::default_namespace(), &format!("s{n}")),
            task: None,
            plane: Plane::Specification,
            state: DriftState::Open,
            policy: DriftPolicy::Report,
            origin: None,
            fields: Vec::new(),
            changed_by: Principal::kernel(),
            first_seen: WallTime(1),
            healed_at: None,
            count: 1,
        };
        let one = json_size(&item(1000)) + 1;
        let items: Vec<DriftItem> = (1000..1000 + 2 * MAX_LIST_BYTES / one).map(item).collect();
        let pages = pages(items.clone());
        assert!(pages.len() >= 2);
        assert!(
            pages
                .iter()
                .all(|page| json_size(page) <= MAX_LIST_BYTES + 2)
        );
        assert_eq!(pages.concat(), items);
        assert!(super::pages(Vec::new()).is_empty());
    }

    #[test]
    fn excess_errors_are_replaced_by_a_count() {
        let fault = |n: u32| Fault {
            line: n,
            column: 1,
            ..Fault::for_file(Code::UnknownField, "web.yaml", "x".repeat(300), "")
        };
        let mut few: Vec<Fault> = (0..10).map(fault).collect();
        truncate_report(&mut [], &mut few);
        assert_eq!(few.len(), 10);
        let mut many: Vec<Fault> = (0..5_000).map(fault).collect();
        truncate_report(&mut [], &mut many);
        assert!(serde_json::to_vec(&many).unwrap().len() <= MAX_LIST_BYTES + 300);
        let last = many.last().unwrap();
        assert_eq!(last.code, Code::TooManyErrors);
        let named = format!("{} more", 5_000 - (many.len() - 1));
        assert!(last.message.starts_with(&named), "{}", last.message);
    }
}
