//! HTTP handlers for schedulers: logs, usage, recordings, resets, queries and call results.

use std::sync::Arc;
use std::time::Duration;

use axum::Extension;
use axum::body::Bytes;
use axum::extract::{Query, State as Shared};
use axum::http::StatusCode;
use axum::response::IntoResponse as _;
use kelson_model::access::Role;
use kelson_model::code::Code;
use kelson_model::framework::RecordRequest;
use kelson_model::id::Index;
use kelson_model::object::Namespace;
use kelson_model::principal::Principal;
use kelson_model::request::CallReport;
use kelson_model::time::WallTime;
use kelson_model::view::{LogLineView, QueryReport, QueryRequest, ResetReport, ResetRequest};
use kelson_scheduler_api::{LogLine, SeatId};
use kelson_scheduling::round::plan_query;
use kelson_state::State;
use kelson_state::authz::{AccessScope, Requester};
use kelson_state::codec::recording;
use kelson_state::command::RecordAudit;
use kelson_state::record::Framework;
use serde::Deserialize;
use serde_json::Value;
use tokio::sync::Semaphore;
use tokio::time::timeout;

use crate::api::http::{HttpError, HttpResult, list, reply};
use crate::api::read_consistency;
use crate::api::read_consistency::ReadConsistency;
use crate::handle::kernel::Kernel;
use crate::security::tenant_limit::TenantLimit;

/// Maximum size of a query's arguments.
const MAX_ARGUMENTS: usize = 1 << 20;
const MAX_TENANT_QUERIES: usize = 2;
/// Queries of one tenant that run or wait, so that it cannot fill the shared queue.
static TENANT_ADMITTED: TenantLimit = TenantLimit::new(8);
/// The default number of log lines.
const DEFAULT_TAIL_LINES: usize = 200;
/// Long-poll timeout for a call's result, below the client's request timeout.
const CALL_WAIT: Duration = Duration::from_secs(10);

/// Selects scheduler logs.
#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct LogsQuery {
    name: String,
    #[serde(default)]
    namespace: Option<Namespace>,
    #[serde(default)]
    tail: Option<usize>,
}

/// The newest lines that a framework's schedulers wrote.
pub(crate) async fn logs(
    Shared(kernel): Shared<Kernel>,
    asked: Result<Query<LogsQuery>, axum::extract::rejection::QueryRejection>,
) -> HttpResult {
    let Query(asked) = asked.map_err(|error| HttpError::bad_request(error.body_text()))?;
    let state = kernel.state();
    let mut lines = Vec::new();
    for framework in frameworks_named(&state, &asked.name)? {
        let of = kernel
            .host()
            .log_lines(&framework.key, asked.namespace.as_ref());
        lines.extend(of);
    }
    let (now, wall) = (kernel.now(), kernel.wall());
    let skipped = lines
        .len()
        .saturating_sub(asked.tail.unwrap_or(DEFAULT_TAIL_LINES));
    let items = lines.into_iter().skip(skipped).map(|line| {
        let at = WallTime(wall.0.saturating_sub(now.since(line.at).0));
        view(line, at)
    });
    list("FrameworkLog", items.collect())
}

fn view(line: LogLine, at: WallTime) -> LogLineView {
    LogLineView {
        namespace: line.seat.namespace,
        turn_no: line.turn_no,
        at: at.to_string(),
        level: line.level,
        text: line.text,
        is_void: line.is_aborted,
    }
}

/// Lists each seat's resource usage, by descending run time.
pub(crate) async fn usage(Shared(kernel): Shared<Kernel>) -> HttpResult {
    let state = kernel.state();
    let all = kernel.host().usage().into_iter();
    let existing = all.filter_map(|(seat, usage)| state.seats.contains_key(&seat).then_some(usage));
    let mut items: Vec<_> = existing.collect();
    items.sort_by_key(|usage| std::cmp::Reverse(usage.micros));
    list("SeatUsageList", items)
}

/// Starts or stops recording a seat's turns.
pub(crate) async fn record(Shared(kernel): Shared<Kernel>, body: Bytes) -> HttpResult {
    let asked: RecordRequest =
        serde_json::from_slice(&body).map_err(|error| HttpError::bad_request(error.to_string()))?;
    let seat = find_seat(&kernel.state(), &asked.framework, &asked.namespace)?;
    if !kernel
        .host()
        .record(&seat, asked.records.then_some(recording::FORMAT))
    {
        let message = "the limit of concurrent recordings is reached";
        let hint = "end another recording with `kelson framework record --stop`";
        return Err(HttpError::new(
            StatusCode::CONFLICT,
            Code::Unavailable,
            message,
            hint,
        ));
    }
    reply(asked)
}

/// Selects a seat's recording.
#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct RecordingQuery {
    framework: String,
    namespace: Namespace,
}

/// The newest turns of a seat that is recorded.
pub(crate) async fn recording(
    Shared(kernel): Shared<Kernel>,
    asked: Result<Query<RecordingQuery>, axum::extract::rejection::QueryRejection>,
) -> HttpResult {
    let Query(asked) = asked.map_err(|error| HttpError::bad_request(error.body_text()))?;
    let seat = find_seat(&kernel.state(), &asked.framework, &asked.namespace)?;
    let recording = kernel.host().recording(&seat).ok_or_else(|| {
        let message = format!("this leader does not record the turns of {seat}");
        let hint = "begin with `kelson framework record`";
        HttpError::new(StatusCode::NOT_FOUND, Code::NoSuchObject, message, hint)
    })?;
    Ok(recording.into_response())
}

/// Finds a seat, even if its framework was removed.
fn find_seat(state: &State, framework: &str, namespace: &Namespace) -> Result<SeatId, HttpError> {
    let seats = state.seats.keys();
    let seats = seats.filter(|it| it.framework.name == framework && it.namespace == *namespace);
    let seat = seats.max_by_key(|it| state.frameworks.contains_key(&it.framework));
    seat.cloned().ok_or_else(|| {
        not_found(format!(
            "framework {framework} has no seat in namespace {namespace}"
        ))
    })
}

/// Lets a framework's paused seats retry immediately.
pub(crate) async fn reset(
    Shared(kernel): Shared<Kernel>,
    Extension(who): Extension<Requester>,
    body: Bytes,
) -> HttpResult {
    let reset: ResetRequest =
        serde_json::from_slice(&body).map_err(|error| HttpError::bad_request(error.to_string()))?;
    let wanted = reset.namespace.as_ref();
    let is_selected = |seat: &&SeatId| {
        seat.framework.name == reset.framework
            && wanted.is_none_or(|wanted| seat.namespace == *wanted)
    };
    let state = kernel.state();
    let seats: Vec<SeatId> = state.seats.keys().filter(is_selected).cloned().collect();
    if seats.is_empty() {
        let message = format!("framework {} has no such seat", reset.framework);
        return Err(not_found(message));
    }
    let action = RecordAudit::Reset {
        framework: reset.framework,
        namespace: reset.namespace,
    };
    let principal = Principal::new("somebody", "api");
    kernel.record_audit(&who, principal, action).await;
    for seat in &seats {
        kernel.host().drop_instance(seat);
        kernel.memory().reset(seat);
    }
    kernel.request_round();
    let seats = seats.iter().map(ToString::to_string).collect();
    reply(ResetReport { seats })
}

/// Waits for the built-in schedulers, which a new cluster installs before they are compiled.
pub(crate) async fn wait_for_built_ins(kernel: &Kernel) -> Result<(), HttpError> {
    let (mut components, all) = (kernel.watch_components(), &kernel.config().built_in);
    let loaded = components.wait_for(|loaded| all.iter().all(|it| loaded.contains(&it.digest)));
    if tokio::time::timeout(Duration::from_secs(60), loaded)
        .await
        .is_ok()
    {
        return Ok(());
    }
    Err(HttpError::unavailable(format!(
        "built-in schedulers are still being compiled: {}",
        kernel.pending_built_ins().join(", ")
    )))
}

/// Limits the concurrent queries of callers without a cluster-wide role, because each query
/// occupies a thread and a scheduler instance on the leader.
#[derive(Clone)]
pub(crate) struct TenantQueries(Arc<Semaphore>);

impl Default for TenantQueries {
    fn default() -> Self {
        Self(Arc::new(Semaphore::new(MAX_TENANT_QUERIES)))
    }
}

/// Runs a scheduler's read-only command on a new instance.
///
/// The instance sees the workloads, tasks and stored state of one seat, so a reader of that seat's
/// namespace may query it.
pub(crate) async fn query(
    Shared(kernel): Shared<Kernel>,
    Extension(who): Extension<Requester>,
    Extension(TenantQueries(slots)): Extension<TenantQueries>,
    body: Bytes,
) -> HttpResult {
    let query: QueryRequest =
        serde_json::from_slice(&body).map_err(|error| HttpError::bad_request(error.to_string()))?;
    let place = AccessScope::In(query.namespace.clone());
    if let Err(refusal) = kernel.allow(&who, &[Role::Reader], &place) {
        kernel.record_denial(&who, "/v1/frameworks/query", &refusal);
        return Err(HttpError::from_refusal(StatusCode::FORBIDDEN, refusal));
    }
    let arguments = query.arguments.to_string();
    if arguments.len() > MAX_ARGUMENTS {
        return Err(HttpError::bad_request(format!(
            "the arguments have {} bytes, more than {MAX_ARGUMENTS}",
            arguments.len()
        )));
    }
    let built_in = &kernel.config().built_in;
    if built_in
        .iter()
        .any(|it| query.framework.ends_with(&it.name))
    {
        wait_for_built_ins(&kernel).await?;
    }
    let slot = match read_consistency::reads_all(&kernel, &who) {
        true => None,
        false => {
            let admitted = TENANT_ADMITTED
                .for_namespace(&query.namespace)
                .try_acquire_owned();
            let admitted = admitted.map_err(|_| {
                let message = "this tenant has too many scheduler queries running or queued";
                let status = StatusCode::SERVICE_UNAVAILABLE;
                HttpError::new(status, Code::Unavailable, message, "retry in a moment")
            })?;
            Some((admitted, slots.acquire_owned().await.ok()))
        }
    };
    let state = kernel.state();
    let requests = frameworks_named(&state, &query.framework)?
        .into_iter()
        .filter_map(|framework| {
            let seat = SeatId {
                framework: framework.key.clone(),
                namespace: query.namespace.clone(),
            };
            plan_query(&state, &seat, kernel.now())
        });
    let Some(request) = requests.into_iter().next() else {
        return Err(not_found(format!(
            "framework {} has no active component in namespace {}",
            query.framework, query.namespace
        )));
    };
    let host = kernel.host().clone();
    let asked = tokio::task::spawn_blocking(move || {
        // Held here, so that a client cannot free its slot by disconnecting.
        let _slot = slot;
        host.query(&request, &query.verb, &arguments)
    })
    .await;
    match asked.map_err(|error| HttpError::unavailable(error.to_string()))? {
        Ok(answer) => {
            let answer = serde_json::from_str(&answer)
                .map_err(|error| HttpError::unavailable(error.to_string()))?;
            reply(QueryReport { answer })
        }
        Err(fault) => Err(scheduler_error(fault.to_string())),
    }
}

/// Identifies a call.
#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct CallQuery {
    framework: String,
    namespace: Namespace,
    call: Index,
}

/// Long-polls for a scheduler's reply to a call.
pub(crate) async fn call(
    Shared(kernel): Shared<Kernel>,
    asked: Result<Query<CallQuery>, axum::extract::rejection::QueryRejection>,
) -> HttpResult {
    let Query(asked) = asked.map_err(|error| HttpError::bad_request(error.body_text()))?;
    // Another member may have recorded it.
    let state = read_consistency::state(&kernel, ReadConsistency::Stale(asked.call)).await?;
    let call_of = |state: &State, seat: &SeatId| {
        let known = state.seats.get(seat)?;
        known.calls.get(&asked.call).cloned()
    };
    let gone = || not_found(format!("call {} is no longer retained", asked.call));
    let seat = frameworks_named(&state, &asked.framework)?
        .into_iter()
        .map(|framework| SeatId {
            framework: framework.key.clone(),
            namespace: asked.namespace.clone(),
        })
        .find(|seat| call_of(&state, seat).is_some())
        .ok_or_else(gone)?;
    let mut view = kernel.watch();
    let is_over = |state: &State| {
        let call = call_of(state, &seat);
        call.is_none_or(|call| call.answer.is_some())
    };
    let _answered_or_not = timeout(CALL_WAIT, view.wait_for(is_over)).await.is_ok();
    let call = call_of(&kernel.state(), &seat);
    match call.ok_or_else(gone)?.answer.clone() {
        None => reply(CallReport {
            is_waiting: true,
            answer: Value::Null,
        }),
        Some(answer) if answer.is_done => {
            let answer = serde_json::from_str(&answer.text);
            reply(CallReport {
                is_waiting: false,
                answer: answer.map_err(|error| HttpError::unavailable(error.to_string()))?,
            })
        }
        Some(answer) => Err(scheduler_error(answer.text)),
    }
}

/// A scheduler's own error. It has no hint, because only the scheduler knows the fix.
fn scheduler_error(message: String) -> HttpError {
    HttpError::new(StatusCode::CONFLICT, Code::NoQueryAnswer, message, "")
}

/// The frameworks with this name, at most one per namespace.
fn frameworks_named<'a>(state: &'a State, name: &str) -> Result<Vec<&'a Framework>, HttpError> {
    let all = state.frameworks.values().map(AsRef::as_ref);
    let named: Vec<&Framework> = all.filter(|framework| framework.key.name == name).collect();
    if named.is_empty() {
        return Err(not_found(format!("there is no framework {name}")));
    }
    Ok(named)
}

fn not_found(message: String) -> HttpError {
    HttpError::new(
        StatusCode::NOT_FOUND,
        Code::NoSuchObject,
        message,
        "see `kelson frameworks`",
    )
}
