//! Metrics for sources and drift.
//!
//! *Guarantees:* they are rebuilt for each scrape, so a removed source or hold leaves no series.
//! *Assumes:* the scraper may read all namespaces, since source names reveal them.

use std::collections::BTreeMap;

use kelson_model::declared;
use kelson_model::drift::Severity;
use kelson_model::history::Outcome;
use kelson_model::id::{Index, Revision};
use kelson_model::metrics::{self, Definition};
use kelson_model::overrides::Order;
use kelson_model::report::FetchReport;
use kelson_model::time::WallTime;
use kelson_state::{State, report};
use parking_lot::Mutex;
use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::family::Family;
use prometheus_client::registry::Registry;

use super::{Label, Number, Scrape, count, register};

type Numbers = Family<Vec<(&'static str, String)>, Number>;

/// This member's fetch results, by source.
#[derive(Default)]
pub(crate) struct Fetches(Mutex<BTreeMap<String, FetchStats>>);

#[derive(Clone, Default)]
struct FetchStats {
    /// The index after which the last fetch began, and its result.
    last: Option<(Index, Result<Revision, String>)>,
    last_good: Option<WallTime>,
    failed: u64,
}

impl Fetches {
    /// Records a fetch and forgets removed sources.
    pub(crate) fn record(
        &self,
        state: &State,
        now: WallTime,
        source: &str,
        after: Index,
        found: Result<Revision, String>,
    ) {
        let mut all = self.0.lock();
        if !all.contains_key(source) {
            all.retain(|name, _| is_fetched(state, name));
        }
        let stats = all.entry(source.to_owned()).or_default();
        if found.is_ok() {
            stats.last_good = Some(now);
        } else {
            stats.failed = stats.failed.saturating_add(1);
        }
        stats.last = Some((after, found));
    }

    /// The last fetch of the repository that a source reads.
    pub(crate) fn last(&self, state: &State, source: &str) -> FetchReport {
        let (at, spec) = declared::repository_of(source, |name| {
            let object = state.objects.get(&declared::source_key(name)?)?;
            Some((
                state.declaration(name)?,
                object.source.clone().unwrap_or_default(),
            ))
        });
        let all = self.0.lock();
        let (after, found) = all.get(&at).and_then(|it| it.last.clone()).unzip();
        FetchReport {
            repository: spec.map(|_| at),
            after: after.map_or(0, |it| it.0),
            revision: found.clone().and_then(Result::ok).map(|it| it.to_string()),
            error: found.and_then(Result::err),
        }
    }

    fn read(&self, state: &State, to: &mut Registry) {
        let good = numbers(to, metrics::SOURCE_FETCHED_TIMESTAMP_SECONDS);
        let failed = Family::<Label, Counter>::default();
        let failed = register(to, metrics::SOURCE_FAILED_FETCHES, failed);
        let all = self.0.lock().clone();
        for (source, stats) in all.into_iter().filter(|(it, _)| is_fetched(state, it)) {
            if let Some(at) = stats.last_good {
                set(&good, &[("source", source.as_str())], at.0 / 1000);
            }
            let label = [("source", source)];
            failed.get_or_create(&label).inc_by(stats.failed);
        }
    }
}

/// Whether a source is declared with a repository of its own.
fn is_fetched(state: &State, source: &str) -> bool {
    state.declaration(source).is_some_and(|it| it.git.is_some())
}

/// Collects the current metrics.
pub(super) fn read(scrape: &Scrape<'_>, fetches: &Fetches) -> Registry {
    let (state, mut registry) = (&scrape.state, Registry::default());
    read_sources(state, scrape.wall, &mut registry);
    read_drift(state, &mut registry);
    // Only the leader fetches. A former leader's values would look like stalled fetches.
    if scrape.member.is_leader() {
        fetches.read(state, &mut registry);
    }
    registry
}

fn read_sources(state: &State, now: WallTime, to: &mut Registry) {
    let syncs = numbers(to, metrics::SOURCE_SYNC);
    let healths = numbers(to, metrics::SOURCE_HEALTH);
    let holds = numbers(to, metrics::SOURCE_HELD);
    let faults = numbers(to, metrics::SOURCE_FAULTS);
    let overrides = numbers(to, metrics::SOURCE_OVERRIDES);
    let applied = numbers(to, metrics::SOURCE_APPLIED_TIMESTAMP_SECONDS);
    let since = applied_since(state);
    for (record, sync) in report::sources_with_sync(state, now) {
        let source = ("source", record.name.as_str());
        let (sync, health) = (format!("{sync:?}"), format!("{:?}", record.health()));
        set(&syncs, &[source, ("sync", sync.as_str())], 1);
        set(&healths, &[source, ("health", health.as_str())], 1);
        for held in record.holds.iter().chain(&record.held) {
            let planned = held.reason.is_intentional().to_string();
            let reason = ("reason", held.reason.word());
            set(&holds, &[source, reason, ("planned", planned.as_str())], 1);
        }
        let blocking = record.errors.iter().filter(|it| it.is_blocking());
        set(&faults, &[source], count(blocking.count()));
        let mut kinds: BTreeMap<&str, u64> = BTreeMap::new();
        for one in record.active_overrides(now) {
            *kinds.entry(kind_of(&one.order)).or_default() += 1;
        }
        for (kind, number) in kinds {
            set(&overrides, &[source, ("kind", kind)], number);
        }
        if let Some((revision, at)) = since.get(record.name.as_str())
            && record.applied.as_ref() == Some(*revision)
        {
            set(&applied, &[source], at.0 / 1000);
        }
    }
}

fn kind_of(order: &Order) -> &'static str {
    match order {
        Order::Suspend(_) => "suspend",
        Order::Pin(_) => "pin",
        Order::Promote(_) => "promote",
        Order::Approve(_) => "approve",
    }
}

/// Each source's last applied revision and when its first part was applied, within the retained
/// history.
fn applied_since(state: &State) -> BTreeMap<&str, (&Revision, WallTime)> {
    let mut since: BTreeMap<&str, (&Revision, WallTime)> = BTreeMap::new();
    for row in &state.history {
        let source = row.source.as_str();
        if row.outcome == Outcome::Removed {
            since.remove(source);
        } else if row.outcome == Outcome::Applied
            && let Some(revision) = &row.revision
            && since.get(source).is_none_or(|known| known.0 != revision)
        {
            since.insert(source, (revision, row.at));
        }
    }
    since
}

fn read_drift(state: &State, to: &mut Registry) {
    let drift = numbers(to, metrics::DRIFT_OPEN);
    let open = report::open_drift(state);
    for (severity, name) in [
        (Severity::Low, "low"),
        (Severity::Medium, "medium"),
        (Severity::High, "high"),
    ] {
        let number = open.iter().filter(|it| **it == severity).count();
        set(&drift, &[("severity", name)], count(number));
    }
}

fn numbers(to: &mut Registry, definition: Definition) -> Numbers {
    register(to, definition, Numbers::default())
}

fn set(numbers: &Numbers, labels: &[(&'static str, &str)], number: u64) {
    let labels: Vec<_> = labels.iter().map(|it| (it.0, it.1.to_owned())).collect();
    numbers.get_or_create(&labels).set(number);
}
