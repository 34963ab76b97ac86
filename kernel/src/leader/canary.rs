//! Runs the canary analyses that the Service scheduler asks for.
//!
//! *Flow:* the scheduler stores a request in its state. After each step of the history, the leader
//! reads both versions' requests from the ingress nodes, and reports in a framework call that only
//! members may make. *Guarantees:* each look starts from the stored request and the nodes' files,
//! so a new leader loses nothing. The log gets a report only when the finding or the number of
//! requests changes. Each node samples both versions, so a verdict needs only the nodes that
//! answer.

use std::collections::BTreeSet;
use std::ops::Range;
use std::time::Duration;

use futures_util::{StreamExt as _, stream};
use kelson_model::agent::AgentState;
use kelson_model::id::AgentId;
use kelson_model::object::ObjectKey;
use kelson_model::time::WallTime;
use kelson_proto::v1::StreamFault;
use kelson_scheduler_api::{MAX_CALLS, SeatId};
use kelson_state::command::{CallFramework, Command};
use kelson_state::object::Object;
use kelson_state::{Reply, State};
use kelson_telemetry::NodeQuery;
use kelson_telemetry::canary::{Comparison, Finding, Tolerances, Traffic, TrafficQuery};
use kelson_telemetry::history::{FINE_RETENTION, FINE_STEP, until_next_step};
use serde::{Deserialize, Serialize};
use serde_json::json;
use tokio::time::{Instant, sleep, timeout_at};

use crate::handle::kernel::Kernel;
use crate::handle::leader_term::{LeaderLoopResult, LeaderTerm};
use crate::handle::node_queries::{CONCURRENCY, TIMEOUT, ask};

/// A proxy writes a step just after its end.
const WRITE_DELAY: Duration = Duration::from_secs(1);
/// An analysis of more than an hour reads many files, so it runs only in one of this many rounds.
const SLOW_ROUNDS: u64 = 6;
/// Keeps a query and its answer within the limits of a stream.
const BATCH: usize = 100;

/// What the scheduler stores; see `plugins/service/src/analysis_run.rs`.
#[derive(Debug, Deserialize)]
#[serde(rename_all = "camelCase")]
struct Request {
    id: String,
    /// In Unix milliseconds.
    since: u64,
    canary: BTreeSet<u64>,
    baseline: BTreeSet<u64>,
    tolerances: Tolerances,
    /// Whether the step waits for nothing else. Until then, only a failure is reported.
    is_due: bool,
    report: Option<Report>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
enum Verdict {
    Passed,
    Failed,
    Inconclusive,
}

#[derive(Debug, Serialize, Deserialize)]
struct Report {
    verdict: Verdict,
    cause: String,
    evidence: String,
    /// The requests of both versions together.
    requests: u64,
}

struct Analysis {
    workload: ObjectKey,
    seat: SeatId,
    request: Request,
    /// The complete steps since its start, in Unix seconds.
    period: Range<u64>,
}

pub(super) async fn run_canaries(leader: LeaderTerm) -> LeaderLoopResult {
    for round in 0_u64.. {
        sleep(until_next_step(Duration::from_millis(leader.wall().0)) + WRITE_DELAY).await;
        let mut analyses = open_analyses(&leader.state(), leader.wall().0 / 1000);
        analyses.retain(|it| it.seconds() <= FINE_RETENTION || round.is_multiple_of(SLOW_ROUNDS));
        for batch in analyses.chunks(BATCH) {
            let (traffic, silent) = read_traffic(&leader, batch).await;
            for (analysis, traffic) in batch.iter().zip(&traffic) {
                let report = analysis.evaluate(traffic, &silent);
                if analysis.request.needs(&report) {
                    deliver(&leader, analysis, report).await;
                }
            }
        }
    }
    Ok(())
}

fn open_analyses(state: &State, now: u64) -> Vec<Analysis> {
    let services = state.objects_of_kind("Service").map(|it| it.1);
    let rolling = services.filter(|it| !it.is_removed && it.good_generation != it.generation);
    rolling
        .filter_map(|it| Analysis::of(state, it, now))
        .collect()
}

impl Request {
    /// Whether a report is worth a log entry.
    fn needs(&self, report: &Report) -> bool {
        let is_new = self
            .report
            .as_ref()
            .is_none_or(|last| last.cause != report.cause || report.requests != last.requests);
        report.verdict == Verdict::Failed || self.is_due && is_new
    }
}

impl Analysis {
    fn of(state: &State, object: &Object, now: u64) -> Option<Self> {
        let seat = state.seat_of(&object.key)?;
        let key = format!("of/{}/{}", object.workload?.0, CallFramework::ANALYSIS);
        let request: Request =
            serde_json::from_slice(state.seats.get(&seat)?.pairs.get(&key)?).ok()?;
        let is_open = request
            .report
            .as_ref()
            .is_none_or(|it| it.verdict == Verdict::Inconclusive);
        let start = request.since.div_ceil(1000).next_multiple_of(FINE_STEP);
        let period = start..now - now % FINE_STEP;
        (is_open && !period.is_empty()).then(|| Self {
            workload: object.key.clone(),
            seat,
            request,
            period,
        })
    }

    fn seconds(&self) -> u64 {
        self.period.end.saturating_sub(self.period.start)
    }

    fn query(&self) -> TrafficQuery {
        TrafficQuery {
            workload: self.workload.clone(),
            canary: self.request.canary.clone(),
            baseline: self.request.baseline.clone(),
            period: self.period.clone(),
        }
    }

    fn evaluate(&self, traffic: &Traffic, silent: &BTreeSet<AgentId>) -> Report {
        let (comparison, tolerances) = (Comparison::new(traffic), self.request.tolerances);
        let percent = |ppm: u32| f64::from(ppm) / 1e4;
        let (verdict, cause) = match (
            silent.first(),
            comparison.finding(tolerances, self.seconds()),
        ) {
            (Some(agent), Finding::TooFewRequests | Finding::Undecided) => (
                Verdict::Inconclusive,
                format!("too few requests, and the ingress node {agent} does not answer"),
            ),
            (None, Finding::TooFewRequests) => (
                Verdict::Inconclusive,
                format!(
                    "too little traffic: each version needs {} requests through a Route",
                    tolerances.min_requests
                ),
            ),
            (None, Finding::Undecided) => (
                Verdict::Inconclusive,
                "more requests are needed to rule out a regression".to_owned(),
            ),
            (_, Finding::Acceptable) => (
                Verdict::Passed,
                "error rate and latency are within their tolerances".to_owned(),
            ),
            (_, Finding::MoreErrors) => (
                Verdict::Failed,
                format!(
                    "the error rate rose by more than {}% of requests",
                    percent(tolerances.error_rate_ppm)
                ),
            ),
            (_, Finding::Slower) => (
                Verdict::Failed,
                format!(
                    "the mean latency rose by more than {}%",
                    percent(tolerances.latency_ppm)
                ),
            ),
        };
        let gap = match silent.len() {
            0 => String::new(),
            count => format!("; {count} of the ingress nodes did not answer"),
        };
        let end = WallTime(self.period.end.saturating_mul(1000));
        Report {
            verdict,
            cause,
            evidence: format!("in the {}s up to {end}, {comparison}{gap}", self.seconds()),
            requests: comparison.requests(),
        }
    }
}

/// Returns the traffic of each analysis, and the ingress nodes that did not answer.
async fn read_traffic(kernel: &Kernel, analyses: &[Analysis]) -> (Vec<Traffic>, BTreeSet<AgentId>) {
    let query = &NodeQuery::Traffic(analyses.iter().map(Analysis::query).collect());
    let (nodes, mut silent) = ingress_nodes(&kernel.state());
    let deadline = Instant::now() + TIMEOUT;
    let mut answers = stream::iter(nodes)
        .map(|agent| async move {
            let answer = ask::<Vec<Traffic>>(kernel, agent, query);
            (agent, timeout_at(deadline, answer).await)
        })
        .buffer_unordered(CONCURRENCY);
    let mut sums = vec![Traffic::default(); analyses.len()];
    while let Some((agent, answer)) = answers.next().await {
        match answer {
            Ok(Ok(traffic)) => sums
                .iter_mut()
                .zip(&traffic)
                .for_each(|(sum, it)| sum.add(it)),
            // A simulated agent counts neither version.
            Ok(Err(error)) if error.fault == StreamFault::Unsupported => {}
            Ok(Err(_)) | Err(_) => silent.extend([agent]),
        }
    }
    (sums, silent)
}

/// The ready ingress nodes, and the unreachable ones.
fn ingress_nodes(state: &State) -> (BTreeSet<AgentId>, BTreeSet<AgentId>) {
    let nodes = state.agents.values().filter(|agent| {
        let mut proxy = agent.proxy.iter();
        agent.state != AgentState::Gone
            && proxy.any(|it| it.ingress.is_some() || it.ingress_tls.is_some())
    });
    let is_ready = |id: &AgentId| {
        state
            .agents
            .get(id)
            .is_some_and(|it| it.state == AgentState::Ready)
    };
    nodes.map(|it| it.id).partition(is_ready)
}

/// A report that does not arrive is computed again in the next round.
async fn deliver(leader: &LeaderTerm, analysis: &Analysis, report: Report) {
    let Analysis {
        workload,
        seat,
        request,
        ..
    } = analysis;
    // A stalled scheduler must keep room for the calls of users.
    let state = leader.state();
    let pending = state
        .seats
        .get(seat)
        .map_or(0, |it| it.pending_calls(leader.now()).count());
    if pending >= MAX_CALLS / 2 {
        return;
    }
    let call = CallFramework {
        framework: seat.framework.name.clone(),
        namespace: seat.namespace.clone(),
        verb: CallFramework::ANALYSIS.to_owned(),
        arguments: json!({"name": workload.name, "id": request.id, "report": report}).to_string(),
    };
    let error = match leader.propose(Command::CallFramework(call)).await {
        Ok(Reply::Refused(refusal)) => refusal.message,
        Ok(_) => return,
        Err(error) => error.to_string(),
    };
    tracing::info!(%workload, error, "cannot report a canary analysis; will retry");
}

#[cfg(test)]
mod tests {
    #![expect(clippy::unwrap_used, reason = "tests")]
    use kelson_model::object::Namespace;
    use kelson_telemetry::Requests;

    use super::*;

    #[test]
    fn evidence_is_dated_and_reported_again_only_after_new_requests() {
        let tolerances = json!({"errorRatePpm": 1, "latencyPpm": 1, "minRequests": 100});
        let request = json!({"id": "", "since": 0, "canary": [2], "baseline": [1],
            "tolerances": tolerances, "isDue": true});
        let key = |kind| ObjectKey::new(kind, Namespace::default_namespace(), "web");
        let mut analysis = Analysis {
            workload: key("Service"),
            seat: SeatId {
                framework: key("Framework"),
                namespace: Namespace::default_namespace(),
            },
            request: serde_json::from_value(request).unwrap(),
            period: 0..60,
        };
        let look = |analysis: &Analysis, counts: [u64; 2]| {
            let pair = counts.map(|it| Requests {
                outcomes: vec![it],
                ..Requests::default()
            });
            analysis.evaluate(&Traffic([(0, pair)].into()), &BTreeSet::new())
        };
        let first = look(&analysis, [20, 30]);
        assert!(first.evidence.contains("60s up to 1970-01-01T00:01:00Z"));
        (analysis.request.report, analysis.period) = (Some(first), 0..600);
        for (counts, is_needed) in [([20, 30], false), ([21, 30], true), ([20, 31], true)] {
            assert_eq!(analysis.request.needs(&look(&analysis, counts)), is_needed);
        }
    }
}
