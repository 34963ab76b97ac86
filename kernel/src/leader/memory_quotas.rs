//! Keeps the memory that a namespace's tasks use together within its quota.
//!
//! Admission counts only requests, which a task with `limits` can exceed.
//! *Flow:* measure the namespaces that have both a memory quota and such a task, and have agents
//! evict tasks until each fits. *Guarantees:* a task within its request is never evicted.
//! *Caveats:* between two passes, and without a leader, only each task's own limit applies.

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::time::Duration;

use futures_util::{StreamExt as _, stream};
use kelson_model::id::AgentId;
use kelson_model::priority::Priority;
use kelson_model::quantity::Bytes;
use kelson_proto::v1::stream_request::Request;
use kelson_proto::{StreamError, v1};
use kelson_state::State;
use prost::Message as _;
use tokio::time::{sleep, timeout};
use tracing::warn;

use crate::handle::leader_term::{LeaderLoopResult, LeaderTerm};

const INTERVAL: Duration = Duration::from_secs(2);
const MEASURE_TIMEOUT: Duration = Duration::from_secs(2);
const CONCURRENCY: usize = 128;

/// A live task under a quota.
#[derive(Debug, Clone, Copy)]
struct Consumer {
    task: u64,
    agent: AgentId,
    priority: Priority,
    request: u64,
    /// Whether its workload sets a memory limit apart from the request.
    can_burst: bool,
}

/// The quota and the tasks of each namespace, including those of its descendants.
type Quotas = BTreeMap<String, (u64, Vec<Consumer>)>;
/// Bytes by task.
type Usage = BTreeMap<u64, u64>;

pub(super) async fn run_memory_quotas(leader: LeaderTerm) -> LeaderLoopResult {
    let (mut index, mut quotas) = (None, Quotas::new());
    loop {
        sleep(INTERVAL).await;
        let state = leader.state();
        if index.replace(state.index) != Some(state.index) {
            quotas = exceedable_quotas(&state);
        }
        drop(state);
        let usage = measure_all(&leader, &quotas).await;
        let evictions = victims(&quotas, usage)
            .into_iter()
            .map(|(agent, request)| evict(&leader, agent, request));
        stream::iter(Vec::from_iter(evictions))
            .buffer_unordered(CONCURRENCY)
            .collect::<()>()
            .await;
    }
}

fn exceedable_quotas(state: &State) -> Quotas {
    let quota = |path: &str| {
        Some((
            path.to_owned(),
            (state.declared(path)?.limit.get("memory")?, Vec::new()),
        ))
    };
    let mut quotas: Quotas = state
        .namespace_paths()
        .into_iter()
        .filter_map(quota)
        .collect();
    if quotas.is_empty() {
        return quotas;
    }
    let can_burst = |workload| {
        let history = state
            .object_of(workload)
            .into_iter()
            .flat_map(|it| &it.history);
        history
            .flat_map(|it| &it.templates)
            .any(|it| it.limits.memory.is_some())
    };
    let bursting = state.workloads.iter().filter(|it| can_burst(*it.0));
    let paths = bursting.flat_map(|it| it.1.namespace.ancestors());
    let mut quotas: Quotas = paths.filter_map(|it| quotas.remove_entry(it)).collect();
    for (&workload, key) in &state.workloads {
        for path in key.namespace.ancestors() {
            if let Some((_, consumers)) = quotas.get_mut(path) {
                let can_burst = can_burst(workload);
                consumers.extend(state.live_tasks_of(workload).map(|task| Consumer {
                    task: task.id().0,
                    agent: task.agent(),
                    priority: state.priority_of(workload, task.template()),
                    request: task.resources().memory.0,
                    can_burst,
                }));
            }
        }
    }
    quotas
}

/// Leaves out the tasks of agents that do not answer, so that nothing is evicted on a guess.
async fn measure_all(leader: &LeaderTerm, quotas: &Quotas) -> Usage {
    let mut by_agent = BTreeMap::<AgentId, Vec<u64>>::new();
    for consumer in quotas.values().flat_map(|it| &it.1) {
        by_agent
            .entry(consumer.agent)
            .or_default()
            .push(consumer.task);
    }
    let requests = stream::iter(by_agent).map(|(agent, tasks)| async move {
        let measured = timeout(MEASURE_TIMEOUT, measure(leader, agent, tasks)).await;
        let measured = measured.unwrap_or_else(|it| Err(StreamError::unavailable(it)));
        measured.unwrap_or_else(|error| {
            tracing::debug!(%agent, error = error.message, "cannot measure memory for a quota");
            Usage::new()
        })
    });
    requests.buffer_unordered(CONCURRENCY).concat().await
}

/// The page cache does not count, since it grows for as long as a node has free memory.
async fn measure(
    leader: &LeaderTerm,
    agent: AgentId,
    tasks: Vec<u64>,
) -> Result<Usage, StreamError> {
    let request = v1::UsageRequest {
        tasks: tasks.clone(),
        interval_ms: 0,
    };
    let stream = leader.open_stream(agent, Request::Usage(request)).await?;
    let mut usage = Usage::from_iter(tasks.into_iter().map(|it| (it, 0)));
    while let Some(message) = stream.recv().await? {
        for row in v1::UsageReport::decode(message)
            .map_err(StreamError::failed)?
            .tasks
        {
            let bytes = row.memory_bytes.saturating_sub(row.cache_bytes);
            usage.entry(row.task).and_modify(|it| *it = bytes);
        }
    }
    Ok(usage)
}

/// The lowest priority goes first, then the largest excess.
fn victims(quotas: &Quotas, mut usage: Usage) -> Vec<(AgentId, v1::EvictRequest)> {
    let mut victims = Vec::new();
    // Descendants first, since their evictions relieve the ancestors too.
    for (path, (quota, consumers)) in quotas.iter().rev() {
        let mut measured = Vec::from_iter(consumers.iter().filter_map(|it| {
            let used = *usage.get(&it.task)?;
            Some((
                it,
                if it.can_burst {
                    used
                } else {
                    used.min(it.request)
                },
            ))
        }));
        let mut total = measured.iter().map(|it| it.1).fold(0, u64::saturating_add);
        measured.retain(|(it, used)| *used > it.request);
        measured.sort_by_key(|(it, used)| (it.priority, Reverse(used - it.request)));
        for (consumer, used) in measured {
            if total <= *quota {
                break;
            }
            let [all, quota, own, request] =
                [total, *quota, used, consumer.request].map(|it| Bytes(it).humanize());
            let reason = format!(
                "the namespace {path} used {all} of memory, over its quota of {quota}; the task used {own}, and resources.memory reserves {request}"
            );
            victims.push((
                consumer.agent,
                v1::EvictRequest {
                    task: consumer.task,
                    reason,
                },
            ));
            usage.remove(&consumer.task);
            total = total.saturating_sub(used);
        }
    }
    victims
}

async fn evict(leader: &LeaderTerm, agent: AgentId, request: v1::EvictRequest) {
    warn!(%agent, task = request.task, reason = request.reason, "evicting a task");
    if let Err(error) = leader.open_stream(agent, Request::Evict(request)).await {
        warn!(%agent, error = error.message, "cannot evict a task; the next pass retries");
    }
}

#[cfg(test)]
mod tests {
    #![expect(clippy::unwrap_used, reason = "tests")]
    use super::*;

    /// Each task has an agent of its own and requests 10. It is given as its priority, its usage
    /// and whether it can burst. Each namespace has all the tasks.
    fn evicted(quotas: &[(&str, u64)], tasks: &[(i32, u64, bool)]) -> Vec<u64> {
        let consumers = Vec::from_iter((0..).zip(tasks).map(|(task, it)| Consumer {
            task,
            agent: AgentId(task),
            priority: Priority::try_from(it.0).unwrap(),
            request: 10,
            can_burst: it.2,
        }));
        let quotas = quotas
            .iter()
            .map(|it| (it.0.to_owned(), (it.1, consumers.clone())));
        let usage = (0..).zip(tasks.iter().map(|it| it.1)).collect();
        victims(&quotas.collect(), usage)
            .iter()
            .map(|it| it.1.task)
            .collect()
    }

    #[test]
    fn tasks_are_evicted_by_priority_and_excess_until_every_quota_is_met() {
        let tasks = [(5, 60, true), (0, 20, true), (0, 30, true)];
        assert!(evicted(&[("shop", 110)], &tasks).is_empty());
        assert_eq!(evicted(&[("shop", 100), ("shop/eu", 90)], &tasks), [2]);
        assert_eq!(evicted(&[("shop", 60)], &tasks), [2, 1]);
    }

    #[test]
    fn a_task_within_its_request_or_without_limits_stays() {
        assert!(evicted(&[("shop", 5)], &[(0, 10, true), (0, 90, false)]).is_empty());
    }
}
