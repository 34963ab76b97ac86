//! Decides when an awaited object that does not exist can no longer appear.
//!
//! *Guarantees*: the wait goes on while a source may still fetch, apply or release a commit that
//! was pushed before it began.
//!
//! *Caveats*: no status tells which objects a commit has before it is applied, so a hold or a
//! pending promotion of any source keeps the wait going.

use std::time::Duration;

use anyhow::Result;
use kelson_model::declared::{SOURCE, source_key};
use kelson_model::overrides::Order;
use kelson_model::ownership::ClusterRole;
use kelson_model::report::{SourceStatus, StatusReport};
use kelson_model::source::Fault;
use tokio::time::Instant;

use super::STATUS_LAG;
use super::verdict::WaitCondition;
use crate::commands::gitops::source::source_names;

/// The sources' progress while an awaited object is missing.
#[derive(Default)]
pub(super) struct Absence {
    /// The revisions on which all sources have settled, and since when.
    settled: Option<(Vec<Option<String>>, Instant)>,
}

impl Absence {
    /// When the object counts as unknown, unless the report changes. `None` while a source may
    /// still create it.
    pub(super) fn deadline(
        &mut self,
        report: &StatusReport,
        condition: &WaitCondition<'_>,
        (started, now): (Instant, Instant),
    ) -> Result<Option<Instant>> {
        let (before, sources) = (self.settled.take(), &report.sources);
        let have_all_reported = !sources.is_empty() && source_names(report)?.len() == sources.len();
        if !have_all_reported || !sources.iter().all(is_settled) {
            return Ok(None);
        }
        // An Environment reads a commit only after its source, so a new one restarts the lag.
        let revisions = Vec::from_iter(sources.iter().map(|it| it.observed.clone()));
        let since = before.filter(|it| it.0 == revisions).map_or(now, |it| it.1);
        self.settled = Some((revisions, since));
        let latest = sources.iter().try_fold(since, |latest, source| {
            Some(latest.max(started.checked_add(fetch_time(source, condition)?)?))
        });
        Ok(latest.and_then(|it| it.checked_add(STATUS_LAG)))
    }
}

/// Whether a source creates no further object until it gets a commit, or a user lifts an override.
fn is_settled(source: &SourceStatus) -> bool {
    let role = source.cluster.as_ref().map(|it| it.role);
    let mut orders = source.overrides.iter().map(|it| &it.order);
    let is_suspended =
        orders.any(|it| *it == Order::Suspend(None)) || source.suspended_with.is_some();
    if is_suspended || role == Some(ClusterRole::Elsewhere) {
        return true;
    }
    let pinned = source.overrides.iter().find_map(|it| match &it.order {
        Order::Pin(revision) => Some(revision.as_str()),
        Order::Suspend(_) | Order::Promote(_) | Order::Approve(_) => None,
    });
    let has_newest = match pinned {
        Some(revision) => source.applied.as_deref() == Some(revision),
        None => {
            let is_read = source.applied.is_some() && source.applied == source.observed
                || source.errors.iter().any(Fault::is_blocking);
            is_read && source.held.is_none() && source.next_promotion.is_none()
        }
    };
    let is_releasing =
        source.waiting_more > 0 || source.kept.iter().any(|it| it.reason.is_waiting());
    has_newest && !is_releasing && role != Some(ClusterRole::Claiming)
}

/// How long a source may take to notice an earlier push. `None` if an older kernel does not say.
fn fetch_time(source: &SourceStatus, condition: &WaitCondition<'_>) -> Option<Duration> {
    let applied = source.applied.as_deref();
    // A fleet also fetches branches, of which the wanted revision says nothing.
    let has_wanted = condition.revision.is_some()
        && !source.is_fleet
        && applied.is_some_and(condition.includes_revision);
    match source.fetch_seconds {
        _ if has_wanted => Some(Duration::ZERO),
        None if source_key(&source.name).is_some_and(|it| it.kind == SOURCE) => None,
        seconds => Some(Duration::from_secs(seconds.unwrap_or(0))),
    }
}

#[cfg(test)]
mod tests {
    #![expect(clippy::unwrap_used, reason = "tests")]
    use serde_json::{Value, json};

    use super::*;
    use crate::commands::inspect::wait::verdict::Wanted;

    /// The seconds from the start until the deadline, after reports of one source at these seconds.
    fn deadline(revision: Option<&str>, reports: &[(u64, Value)]) -> Option<u64> {
        let condition = WaitCondition {
            target: None,
            what: Wanted::Healthy,
            revision,
            namespace: None,
            includes_revision: &|other| revision.is_none_or(|it| it == other),
        };
        let (mut absence, started, mut last) = (Absence::default(), Instant::now(), None);
        for (second, fields) in reports {
            let mut source = json!({"name": "dev", "branch": "main", "observed": "a",
                "applied": "a", "sync": "Synced", "errors": []});
            let fields = fields.as_object().unwrap().clone();
            source.as_object_mut().unwrap().extend(fields);
            let report = json!({"apiVersion": "kelson/v1", "kind": "Status", "index": 1,
                "sources": [source], "objects": []});
            let report: StatusReport = serde_json::from_value(report).unwrap();
            let times = (started, started + Duration::from_secs(*second));
            last = absence.deadline(&report, &condition, times).unwrap();
        }
        last.map(|it| (it - started).as_secs())
    }

    #[test]
    fn an_object_is_unknown_once_the_sources_have_stayed_on_their_revisions() {
        let newer = json!({"observed": "b", "applied": "b"});
        assert_eq!(deadline(None, &[(0, json!({})), (7, json!({}))]), Some(10));
        assert_eq!(deadline(None, &[(0, json!({})), (7, newer)]), Some(17));
    }

    #[test]
    fn a_source_with_work_left_may_still_create_it() {
        let object = json!({"kind": "Service", "namespace": "shop", "name": "web"});
        for fields in [
            json!({"observed": "b"}),
            json!({"observed": null, "applied": null}),
            json!({"held": {"reason": "Unreachable", "confirm": null, "message": ""}}),
            json!({"nextPromotion": "b is promoted in an hour"}),
            json!({"kept": [{"object": object, "reason": "WaitsForOthers", "message": ""}]}),
            json!({"cluster": {"name": "us", "role": "claiming", "message": ""}}),
        ] {
            assert_eq!(deadline(None, &[(0, fields.clone())]), None, "{fields}");
        }
    }

    #[test]
    fn a_remote_source_gets_time_to_fetch_unless_it_has_the_wanted_revision() {
        let remote = [(0, json!({"name": "Source/shop", "fetchSeconds": 30}))];
        assert_eq!(deadline(None, &remote), Some(40));
        assert_eq!(deadline(Some("a"), &remote), Some(10));
        assert_eq!(deadline(None, &[(0, json!({"name": "Source/shop"}))]), None);
    }
}
