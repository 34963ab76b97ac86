//! The Prometheus metrics served at `/metrics`.
//!
//! *Guarantees:* recording never blocks a loop for long. Untrusted clients cannot choose label
//! values, so cardinality is bounded. *Caveats:* counters reset when the process restarts.

mod autoscaler;
mod backups;
mod log_sinks;
mod pools;
mod sources;
mod tasks;
mod workloads;

use std::sync::Arc;
use std::sync::atomic::AtomicU64;
use std::time::Instant;

use kelson_kernel_runtime::watchdog::Watchdog;
use kelson_model::agent::AgentState;
use kelson_model::metrics::{self, Definition};
use kelson_model::pool::PoolSize;
use kelson_model::report::LoopState;
use kelson_model::time::WallTime;
use kelson_model::usage::UsageRow;
use kelson_state::State;
use prometheus_client::encoding::text;
use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::family::Family;
use prometheus_client::metrics::gauge::Gauge;
use prometheus_client::metrics::histogram::{Histogram, exponential_buckets};
use prometheus_client::registry::{Metric, Registry};

use self::autoscaler::AutoscalerMetrics;
use self::log_sinks::LogSinks;
use self::pools::PoolCache;
use self::sources::Fetches;
use kelson_kernel_raft::{Member, WriteObserver};

/// The media type of [`Metrics::scrape`].
pub(crate) const MEDIA_TYPE: &str = "application/openmetrics-text; version=1.0.0; charset=utf-8";
/// The media type of [`as_plain_text`].
pub(crate) const PLAIN_TYPE: &str = "text/plain; version=0.0.4; charset=utf-8";

/// A label and its value.
type Label = [(&'static str, String); 1];
type Number = Gauge<u64, AtomicU64>;

/// A shared handle to the kernel's metrics.
#[derive(Clone)]
pub struct Metrics {
    inner: Arc<Inner>,
}

impl std::fmt::Debug for Metrics {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Metrics").finish_non_exhaustive()
    }
}

impl Default for Metrics {
    fn default() -> Self {
        let mut registry = Registry::default();
        let instruments = Instruments::new(&mut registry);
        let gauges = Gauges::new(&mut registry);
        Self {
            inner: Arc::new(Inner {
                registry,
                instruments,
                gauges,
                autoscaler: AutoscalerMetrics::default(),
                log_sinks: LogSinks::default(),
                fetches: Fetches::default(),
                pools: PoolCache::default(),
            }),
        }
    }
}

/// The member at the time of a scrape.
pub(crate) struct Scrape<'a> {
    pub(crate) member: &'a Member,
    pub(crate) watchdog: &'a Watchdog,
    pub(crate) state: State,
    pub(crate) wall: WallTime,
    /// The number of agent sessions.
    pub(crate) sessions: usize,
    /// Whether a quorum has just confirmed a read of this member.
    pub(crate) has_quorum: bool,
    /// Empty except on the leader.
    pub(crate) pools: Vec<PoolSize>,
}

struct Inner {
    registry: Registry,
    instruments: Instruments,
    gauges: Gauges,
    fetches: Fetches,
    log_sinks: LogSinks,
    autoscaler: AutoscalerMetrics,
    pools: PoolCache,
}

/// Counters and histograms, updated as events occur.
struct Instruments {
    entries: Family<Label, Counter>,
    apply: Histogram,
    log_sync: Histogram,
    proposals: Family<Label, Counter>,
    proposal: Histogram,
    rounds: Histogram,
    turns: Family<Label, Counter>,
    turn: Histogram,
    requests: Family<[(&'static str, String); 2], Counter>,
    dropped_notifications: Counter,
}

/// Gauges, sampled on each scrape.
struct Gauges {
    term: Number,
    leads: Number,
    has_quorum: Number,
    applied: Number,
    logged: Number,
    sessions: Number,
    agents: Family<Label, Number>,
    tasks: Number,
    objects: Number,
    seats: Number,
    network_problems: Number,
    stopped_loops: Family<Label, Number>,
    resident: Number,
    threads: Number,
}

/// From 50 µs to about 26 s.
fn seconds() -> Histogram {
    Histogram::new(exponential_buckets(0.000_05, 3.0, 13))
}

/// Registers a metric and returns it.
fn register<M: Metric + Clone>(registry: &mut Registry, definition: Definition, metric: M) -> M {
    registry.register(definition.name, definition.help, metric.clone());
    metric
}

impl Instruments {
    fn new(to: &mut Registry) -> Self {
        let family = Family::<Label, Counter>::default;
        Self {
            entries: register(to, metrics::ENTRIES_APPLIED, family()),
            apply: register(to, metrics::APPLY_SECONDS, seconds()),
            log_sync: register(to, metrics::LOG_WRITE_SECONDS, seconds()),
            proposals: register(to, metrics::PROPOSALS, family()),
            proposal: register(to, metrics::PROPOSAL_SECONDS, seconds()),
            rounds: register(to, metrics::ROUND_SECONDS, seconds()),
            turns: register(to, metrics::TURNS, family()),
            turn: register(to, metrics::TURN_SECONDS, seconds()),
            dropped_notifications: register(to, metrics::NOTIFICATIONS_DROPPED, Counter::default()),
            requests: register(to, metrics::API_REQUESTS, Family::default()),
        }
    }
}

impl Gauges {
    fn new(to: &mut Registry) -> Self {
        let mut number = |definition: Definition| register(to, definition, Number::default());
        Self {
            term: number(metrics::RAFT_TERM),
            leads: number(metrics::RAFT_IS_LEADER),
            has_quorum: number(metrics::RAFT_HAS_QUORUM),
            applied: number(metrics::RAFT_APPLIED_INDEX),
            logged: number(metrics::LOG_WRITTEN_BYTES),
            sessions: number(metrics::AGENT_SESSIONS),
            tasks: number(metrics::TASKS),
            objects: number(metrics::OBJECTS),
            seats: number(metrics::SEATS),
            network_problems: number(metrics::NETWORK_PROBLEMS),
            resident: number(metrics::PROCESS_RESIDENT_BYTES),
            threads: number(metrics::PROCESS_THREADS),
            agents: register(to, metrics::AGENTS, Family::default()),
            stopped_loops: register(to, metrics::LOOP_IS_STOPPED, Family::default()),
        }
    }

    fn read(&self, scrape: &Scrape<'_>) {
        let (member, state) = (scrape.member, &scrape.state);
        self.term.set(member.term());
        self.leads.set(u64::from(member.is_leader()));
        self.has_quorum.set(u64::from(scrape.has_quorum));
        self.applied.set(member.applied().index);
        self.logged.set(member.logged_bytes());
        self.sessions.set(count(scrape.sessions));
        self.tasks.set(count(state.tasks.len()));
        self.objects.set(count(state.objects.len()));
        self.seats.set(count(state.seats.len()));
        let problems = kelson_state::report::network_problems(state);
        self.network_problems.set(count(problems.count()));
        for (known, name) in [
            (AgentState::Ready, "ready"),
            (AgentState::Unreachable, "unreachable"),
            (AgentState::Gone, "gone"),
        ] {
            let agents = state.agents.values().filter(|agent| agent.state == known);
            let label = [("state", name.to_owned())];
            self.agents.get_or_create(&label).set(count(agents.count()));
        }
        for one in scrape.watchdog.report() {
            let is_stopped = u64::from(one.state != LoopState::Alive);
            let label = [("loop", one.name)];
            self.stopped_loops.get_or_create(&label).set(is_stopped);
        }
        let status = std::fs::read_to_string("/proc/self/status").unwrap_or_default();
        self.resident.set(field_of(&status, "VmRSS:") * 1024);
        self.threads.set(field_of(&status, "Threads:"));
    }
}

/// Parses a numeric field of `/proc/self/status`, or returns 0.
fn field_of(status: &str, name: &str) -> u64 {
    let line = status.lines().find_map(|line| line.strip_prefix(name));
    let number = line.and_then(|rest| rest.split_whitespace().next());
    number
        .and_then(|number| number.parse().ok())
        .unwrap_or_default()
}

fn count(number: usize) -> u64 {
    u64::try_from(number).unwrap_or(u64::MAX)
}

/// Times one operation.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Stopwatch(Instant);

impl Stopwatch {
    /// Starts timing.
    pub(crate) fn start() -> Self {
        Self(Instant::now())
    }

    fn seconds(self) -> f64 {
        self.0.elapsed().as_secs_f64()
    }
}

impl Metrics {
    pub(crate) fn record_dropped_notification(&self) {
        self.inner.instruments.dropped_notifications.inc();
    }

    /// An entry was applied.
    pub(crate) fn record_apply(&self, command: &'static str, timer: Stopwatch) {
        let instruments = &self.inner.instruments;
        let label = [("command", command.to_owned())];
        instruments.entries.get_or_create(&label).inc();
        instruments.apply.observe(timer.seconds());
    }

    /// Measures the writes of the Raft log.
    pub(crate) fn write_observer(&self) -> WriteObserver {
        let histogram = self.inner.instruments.log_sync.clone();
        WriteObserver::new(move |took| histogram.observe(took.as_secs_f64()))
    }

    /// Records a proposal's outcome and latency.
    pub(crate) fn record_proposal(&self, name: &str, timer: Stopwatch) {
        let instruments = &self.inner.instruments;
        let label = [("outcome", name.to_owned())];
        instruments.proposals.get_or_create(&label).inc();
        instruments.proposal.observe(timer.seconds());
    }

    /// A round was planned.
    pub(crate) fn record_round(&self, timer: Stopwatch) {
        self.inner.instruments.rounds.observe(timer.seconds());
    }

    /// Records a turn's time in the sandbox.
    pub(crate) fn record_turn(&self, timer: Stopwatch) {
        self.inner.instruments.turn.observe(timer.seconds());
    }

    /// Counts a turn's outcome: `counted`, `quiet`, `void` or `lost`.
    pub(crate) fn record_turn_outcome(&self, outcome: &'static str) {
        let label = [("outcome", outcome.to_owned())];
        self.inner.instruments.turns.get_or_create(&label).inc();
    }

    /// Counts a response. `route` must be one of the router's patterns.
    pub(crate) fn record_request(&self, route: &str, status: u16) {
        let label = [("route", route.to_owned()), ("status", status.to_string())];
        self.inner.instruments.requests.get_or_create(&label).inc();
    }

    /// The results of this member's git fetches.
    pub(crate) fn fetches(&self) -> &Fetches {
        &self.inner.fetches
    }

    pub(crate) fn autoscaler(&self) -> &AutoscalerMetrics {
        &self.inner.autoscaler
    }

    pub(crate) fn pools(&self) -> &PoolCache {
        &self.inner.pools
    }

    pub(crate) fn log_sinks(&self) -> &LogSinks {
        &self.inner.log_sinks
    }

    /// Encodes all metrics in the OpenMetrics text format.
    pub(crate) fn scrape(&self, scrape: &Scrape<'_>, usage: &[UsageRow]) -> String {
        self.inner.gauges.read(scrape);
        let mut page = String::new();
        // Writing to a string cannot fail.
        let written = text::encode_registry(&mut page, &self.inner.registry)
            .and_then(|()| text::encode_registry(&mut page, &tasks::read(usage)))
            .and_then(|()| text::encode_registry(&mut page, &backups::read(&scrape.state)))
            .and_then(|()| text::encode_registry(&mut page, &self.log_sinks().read()))
            .and_then(|()| text::encode_registry(&mut page, &workloads::read(&scrape.state)))
            .and_then(|()| text::encode_registry(&mut page, &self.autoscaler().read(&scrape.state)))
            .and_then(|()| text::encode_registry(&mut page, &pools::read(&scrape.pools)))
            .and_then(|()| text::encode(&mut page, &sources::read(scrape, self.fetches())));
        if let Err(error) = written {
            tracing::error!(%error, "cannot encode the metrics");
        }
        page
    }
}

/// Converts OpenMetrics to the older Prometheus text format, which describes a counter under its
/// sample name and has no EOF marker.
pub(crate) fn as_plain_text(page: &str) -> String {
    let counters = page
        .lines()
        .filter_map(|line| line.strip_prefix("# TYPE ")?.strip_suffix(" counter"));
    let plain = page.trim_end_matches("# EOF\n").to_owned();
    counters.fold(plain, |plain, name| {
        plain.replace(&format!(" {name} "), &format!(" {name}_total "))
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_field_of_the_status_of_a_process_is_read() {
        let status = "Name:\tkelson\nVmRSS:\t   12 kB\nThreads:\t7\n";
        assert_eq!(field_of(status, "VmRSS:"), 12);
        assert_eq!(field_of(status, "Threads:"), 7);
        assert_eq!(field_of(status, "VmSwap:"), 0);
    }
}
