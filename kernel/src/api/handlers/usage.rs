//! Measures tasks on demand, for `kelson top` and `/metrics`. No measurement is stored.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use axum::Extension;
use axum::extract::State as Shared;
use axum::http::Uri;
use futures_util::{StreamExt, stream};
use kelson_model::id::AgentId;
use kelson_model::task::TaskState;
use kelson_model::usage::{Usage, UsageRow, UsageTotal};
use kelson_proto::v1::stream_request::Request;
use kelson_proto::{StreamError, v1};
use kelson_state::TaskRef;
use kelson_state::authz::Requester;
use prost::Message as _;
use tokio::time::{Instant, timeout_at};

use crate::api::auth::read_audit::{Read, ReadAudit};
use crate::api::http::{HttpError, HttpResult, QueryParams, list, reply};
use crate::handle::kernel::Kernel;

/// Agents that are asked concurrently; well below the streams of a connection between members.
const CONCURRENCY: usize = 512;
/// How long the CPU rate is measured for a listing.
const INTERVAL_MS: u32 = 500;
const LIST_TIMEOUT: Duration = Duration::from_secs(8);
/// Short, so that a hung agent does not fail the whole scrape.
const SCRAPE_TIMEOUT: Duration = Duration::from_secs(2);

/// The rows of one agent, by task ID.
type Rows = BTreeMap<u64, UsageRow>;

pub(crate) async fn list_usage(
    Shared(kernel): Shared<Kernel>,
    Extension(who): Extension<Requester>,
    Extension(audit): Extension<ReadAudit>,
    params: QueryParams,
) -> HttpResult {
    list("UsageList", selected(&kernel, &who, &audit, &params).await?)
}

pub(crate) async fn total_usage(
    Shared(kernel): Shared<Kernel>,
    Extension(who): Extension<Requester>,
    Extension(audit): Extension<ReadAudit>,
    params: QueryParams,
) -> HttpResult {
    let rows = selected(&kernel, &who, &audit, &params).await?;
    let mut total = UsageTotal {
        tasks: rows.len(),
        ..UsageTotal::default()
    };
    for usage in rows.iter().filter_map(|row| row.usage) {
        total.measured += 1;
        total.milli_cpus = total.milli_cpus.saturating_add(usage.milli_cpus);
        total.memory_bytes = total.memory_bytes.saturating_add(usage.memory_bytes);
    }
    reply(total)
}

/// Measures the tasks that a query selects, and audits the read.
async fn selected(
    kernel: &Kernel,
    who: &Requester,
    audit: &ReadAudit,
    params: &QueryParams,
) -> Result<Vec<UsageRow>, HttpError> {
    let (state, namespaces) = (params.state(kernel).await?, params.namespaces()?);
    let object = params
        .name
        .as_ref()
        .map(|_| params.object(&state))
        .transpose()?;
    let is_selected = |task: &TaskRef<'_>| {
        object.is_none_or(|it| it.key == *task.object())
            && namespaces.contains(&task.object().namespace)
    };
    let tasks = match object {
        Some(it) => running(state.tasks_named(&it.key.name).filter(is_selected)),
        None => running(state.tasks.iter().filter(is_selected)),
    };
    // A namespace that does not exist must not get a share of the audit log.
    if !tasks.is_empty() {
        let scope = object
            .map(|it| it.key.namespace.clone())
            .or(namespaces.root);
        audit.record(kernel, who, Read::Usage(scope)).await;
    }
    Ok(measure(kernel, tasks, INTERVAL_MS, LIST_TIMEOUT).await)
}

/// Measures the agents of this member only, so that each task is exported once.
pub(crate) async fn for_scrape(kernel: &Kernel, uri: &Uri) -> Vec<UsageRow> {
    let sessions = kernel.sessions().all().into_iter();
    let agents: BTreeSet<AgentId> = sessions
        .filter(|it| it.streams.get().is_some())
        .map(|it| it.agent)
        .collect();
    let is_disabled = uri
        .query()
        .unwrap_or_default()
        .split('&')
        .any(|it| it == "tasks=false");
    if is_disabled || agents.is_empty() {
        return Vec::new();
    }
    let tasks = {
        let state = kernel.state();
        running(agents.iter().flat_map(|it| state.tasks_on(*it)))
    };
    measure(kernel, tasks, 0, SCRAPE_TIMEOUT).await
}

fn running<'a>(tasks: impl Iterator<Item = TaskRef<'a>>) -> BTreeMap<AgentId, Rows> {
    let mut by_agent = BTreeMap::<AgentId, Rows>::new();
    for task in tasks {
        if matches!(task.state(), TaskState::Running | TaskState::Stopping) {
            let row = UsageRow {
                id: task.id().to_string(),
                name: task.name(),
                workload: task.object().clone(),
                agent: task.agent().to_string(),
                requested_milli_cpus: task.resources().cpus.0,
                requested_memory_bytes: task.resources().memory.0,
                usage: None,
                error: None,
            };
            by_agent
                .entry(task.agent())
                .or_default()
                .insert(task.id().0, row);
        }
    }
    by_agent
}

/// Gives each row either its usage or an error.
async fn measure(
    kernel: &Kernel,
    tasks: BTreeMap<AgentId, Rows>,
    interval_ms: u32,
    timeout: Duration,
) -> Vec<UsageRow> {
    let deadline = Instant::now() + timeout;
    let requests = stream::iter(tasks).map(|(agent, mut rows)| async move {
        let error =
            match timeout_at(deadline, query_agent(kernel, agent, &mut rows, interval_ms)).await {
                Ok(Ok(())) => format!("the task no longer runs on {agent}"),
                Ok(Err(error)) => error.message,
                Err(_) => format!("{agent} did not answer within {timeout:?}"),
            };
        for row in rows.values_mut() {
            row.error = row.usage.is_none().then(|| error.clone());
        }
        rows
    });
    let rows: Rows = requests.buffer_unordered(CONCURRENCY).concat().await;
    rows.into_values().collect()
}

async fn query_agent(
    kernel: &Kernel,
    agent: AgentId,
    rows: &mut Rows,
    interval_ms: u32,
) -> Result<(), StreamError> {
    let tasks = rows.keys().copied().collect();
    let request = Request::Usage(v1::UsageRequest { tasks, interval_ms });
    let stream = kernel.open_stream(agent, request).await?;
    while let Some(message) = stream.recv().await? {
        for task in v1::UsageReport::decode(message)
            .map_err(StreamError::failed)?
            .tasks
        {
            if let Some(row) = rows.get_mut(&task.task) {
                row.usage = Some(Usage {
                    milli_cpus: task.milli_cpus,
                    cpu_micros: task.cpu_micros,
                    memory_bytes: task.memory_bytes,
                    processes: task.processes,
                    disk_bytes: task.disk_bytes,
                });
            }
        }
    }
    Ok(())
}
