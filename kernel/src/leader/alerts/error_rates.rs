//! Finds the workloads whose requests fail, from the counts of the ingress nodes.
//!
//! *Guarantees:* after the first round, cost follows the nodes that have traffic. A node that does
//! not answer is not taken for one without errors.

use std::collections::{BTreeMap, BTreeSet};
use std::convert::Infallible;
use std::time::Duration;

use futures_util::{StreamExt as _, stream};
use kelson_model::agent::AgentState;
use kelson_model::feature::Feature;
use kelson_model::id::AgentId;
use kelson_model::object::ObjectKey;
use kelson_proto::StreamError;
use kelson_proto::v1::StreamFault;
use kelson_state::State;
use kelson_state::report::HIGH_ERROR_RATE;
use kelson_telemetry::NodeQuery;
use kelson_telemetry::history::{ErrorCount, FINE_STEP, RecentErrors};
use tokio::sync::watch;
use tokio::time::{Instant, sleep_until, timeout_at};

use super::condition::Outage;
use crate::handle::kernel::Kernel;
use crate::handle::node_queries::{CONCURRENCY, TIMEOUT, ask};

/// A momentary burst can span two steps, so a third must fail.
const TOLERANCE: Duration = Duration::from_secs(2 * FINE_STEP + 2);
/// With too few errors to judge each step, such a burst must first leave the short period.
const SPARSE_TOLERANCE: Duration = Duration::from_secs(RecentErrors::SHORT + FINE_STEP + 2);
/// With fewer requests in the short period, the long one decides.
const MIN_REQUESTS: u64 = 100;
const MIN_ERRORS: u64 = 5;
/// How many nodes without traffic are asked in one round.
const IDLE_PER_ROUND: usize = 64;

/// The result of one round.
#[derive(Debug, Clone, Default)]
pub(super) struct ErrorRates {
    counts: BTreeMap<ObjectKey, RecentErrors>,
    is_complete: bool,
}

impl ErrorRates {
    pub(super) fn failing(&self) -> impl Iterator<Item = &ObjectKey> {
        self.counts
            .keys()
            .filter(|it| self.outage(it, false).is_some())
    }

    /// Over 5 % raises an alert, and over 2.5 % keeps it, so that it does not flap.
    pub(super) fn outage(&self, key: &ObjectKey, is_firing: bool) -> Option<Outage> {
        let tolerance = match self.counts.get(key) {
            None => (is_firing && !self.is_complete).then_some(TOLERANCE),
            Some(counts) if is_firing => {
                let (count, _) = decisive(counts);
                (count.errors > count.total / 40).then_some(TOLERANCE)
            }
            Some(counts) => tolerance_of(counts),
        }?;
        Some(Outage {
            reason: HIGH_ERROR_RATE,
            tolerance,
        })
    }

    pub(super) fn describe(&self, key: &ObjectKey) -> Option<String> {
        let (ErrorCount { errors, total }, seconds) = decisive(self.counts.get(key)?);
        Some(format!(
            "{errors} of {total} requests failed in {seconds} s"
        ))
    }
}

/// For how long errors must go on before an alert; `None` if they are few or have ended.
fn tolerance_of(counts: &RecentErrors) -> Option<Duration> {
    let is_high = |it: ErrorCount| it.errors >= MIN_ERRORS && it.errors > it.total / 20;
    let (last, (count, _)) = (counts.last, decisive(counts));
    let expected = last
        .total
        .saturating_mul(count.errors)
        .checked_div(count.total)?;
    let has_ended =
        counts.short.errors == 0 || expected >= MIN_ERRORS && last.errors <= expected / 10;
    (is_high(count) && !has_ended).then(|| {
        if is_high(last) {
            TOLERANCE
        } else {
            SPARSE_TOLERANCE
        }
    })
}

fn decisive(counts: &RecentErrors) -> (ErrorCount, u64) {
    match counts.short.total >= MIN_REQUESTS {
        true => (counts.short, RecentErrors::SHORT),
        false => (counts.long, RecentErrors::LONG),
    }
}

/// Publishes the rates once per step of the history.
pub(super) async fn poll(kernel: &Kernel, rates: watch::Sender<ErrorRates>) -> Infallible {
    // When each node last reported no traffic, and the nodes whose failure has been logged.
    let (mut idle, mut failing) = (BTreeMap::new(), BTreeSet::new());
    loop {
        let (now, nodes) = (Instant::now(), ingress_nodes(&kernel.state()));
        idle.retain(|it, _| nodes.contains(it));
        failing.retain(|it| nodes.contains(it));
        let mut due = Vec::from_iter(nodes);
        due.sort_by_key(|it| idle.get(it).copied());
        due.truncate(due.len() - idle.len() + IDLE_PER_ROUND);
        let mut answers = stream::iter(due)
            .map(|agent| async move { (agent, counts_of(kernel, agent, now + TIMEOUT).await) })
            .buffer_unordered(CONCURRENCY);
        let mut counts = BTreeMap::<ObjectKey, RecentErrors>::new();
        while let Some((agent, answer)) = answers.next().await {
            idle.remove(&agent);
            match answer {
                Ok(workloads) => {
                    failing.remove(&agent);
                    idle.extend(workloads.is_empty().then_some((agent, now)));
                    for (key, it) in workloads {
                        counts.entry(key).or_default().add(it);
                    }
                }
                Err(error) if failing.insert(agent) => {
                    tracing::info!(%agent, error = error.message, "cannot read error rates; retrying");
                }
                Err(_) => {}
            }
        }
        let is_complete = failing.is_empty();
        rates.send_replace(ErrorRates {
            counts,
            is_complete,
        });
        sleep_until(now + Duration::from_secs(FINE_STEP)).await;
    }
}

fn ingress_nodes(state: &State) -> BTreeSet<AgentId> {
    if !state.has(Feature::Alerts) || state.routes().next().is_none() {
        return BTreeSet::new();
    }
    let nodes = state.agents.values().filter(|agent| {
        let mut proxy = agent.proxy.iter();
        agent.state == AgentState::Ready
            && proxy.any(|it| it.ingress.is_some() || it.ingress_tls.is_some())
    });
    nodes.map(|it| it.id).collect()
}

async fn counts_of(
    kernel: &Kernel,
    agent: AgentId,
    deadline: Instant,
) -> Result<Vec<(ObjectKey, RecentErrors)>, StreamError> {
    match timeout_at(deadline, ask(kernel, agent, &NodeQuery::RecentErrors)).await {
        // A simulated agent counts nothing.
        Ok(Err(error)) if error.fault == StreamFault::Unsupported => Ok(Vec::new()),
        Ok(answer) => answer,
        Err(elapsed) => Err(StreamError::unavailable(elapsed)),
    }
}

#[cfg(test)]
mod tests {
    use kelson_model::object::Namespace;

    use super::*;

    #[test]
    fn an_alert_needs_ongoing_errors_and_resolves_only_on_evidence() {
        let key = ObjectKey::new("Service", Namespace::default_namespace(), "web");
        let fires_and_stays = |rates: &ErrorRates| {
            let delay = rates.outage(&key, false).map(|it| it.tolerance.as_secs());
            (delay, rates.outage(&key, true).is_some())
        };
        let mut rates = ErrorRates::default();
        assert_eq!(fires_and_stays(&rates), (None, true));
        rates.is_complete = true;
        assert_eq!(fires_and_stays(&rates), (None, false));
        for (periods, expected) in [
            ([(20, 300), (60, 900), (60, 9000)], (Some(22), true)),
            ([(1, 300), (600, 900), (600, 9000)], (None, true)),
            ([(10, 300), (30, 900), (600, 9000)], (None, true)),
            ([(0, 300), (0, 900), (8000, 9000)], (None, false)),
            ([(0, 1), (1, 2), (5, 20)], (Some(42), true)),
            ([(0, 1), (0, 2), (5, 20)], (None, true)),
            ([(1, 1), (1, 1), (1, 1)], (None, true)),
        ] {
            let [last, short, long] = periods.map(|(errors, total)| ErrorCount { errors, total });
            rates.counts = [(key.clone(), RecentErrors { last, short, long })].into();
            assert_eq!(fires_and_stays(&rates), expected, "{periods:?}");
        }
    }
}
