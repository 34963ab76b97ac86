//! GET /v1/tasks and GET /v1/task.

use std::collections::HashSet;

use axum::Extension;
use axum::extract::State as Shared;
use axum::http::StatusCode;
use kelson_model::code::Code;
use kelson_model::id::{TaskId, WorkloadId};
use kelson_model::object::ObjectKey;
use kelson_model::report::{API_VERSION, TaskList};
use kelson_model::summary::Paged;
use kelson_model::task::{CheckState, TaskState};
use kelson_state::authz::Requester;
use kelson_state::{State, TaskRef, report};

use super::agents::{AgentFilter, AgentNames};
use super::filter::{AnyOf, KeyFilter, Terms, allow_only, selector};
use super::page::{Paging, SortKey};
use super::task_text::TaskText;
use crate::api::http::{HttpError, HttpResult, QueryParams, offload, reply};
use crate::api::read_consistency;
use crate::handle::kernel::Kernel;

pub(crate) async fn list(
    Shared(kernel): Shared<Kernel>,
    Extension(who): Extension<Requester>,
    params: QueryParams,
) -> HttpResult {
    let (state, namespace) = (params.state(&kernel).await?, params.namespace()?);
    let state = read_consistency::as_seen_by(&kernel, &who, state, namespace.as_ref());
    offload(move || {
        let (page, total) = select(&state, &params)?;
        let list = TaskList {
            api_version: API_VERSION.to_owned(),
            kind: "TaskList".to_owned(),
            index: state.index.0,
            items: page
                .iter()
                .map(|it| report::task_row(&state, *it))
                .collect(),
        };
        reply(Paged { list, total })
    })
    .await
}

pub(crate) async fn get(
    Shared(kernel): Shared<Kernel>,
    Extension(who): Extension<Requester>,
    params: QueryParams,
) -> HttpResult {
    let id = params.task.as_deref().unwrap_or_default().parse::<TaskId>();
    let id = id.map_err(|error| HttpError::bad_request(format!("invalid `task`: {error}")))?;
    let state = params.state(&kernel).await?;
    let Some(task) = state.tasks.get(id) else {
        let hint =
            "terminated tasks are garbage-collected; `kelson tasks -A` lists those that remain";
        let message = format!("task {id} does not exist");
        return Err(HttpError::new(
            StatusCode::NOT_FOUND,
            Code::NoSuchTask,
            message,
            hint,
        ));
    };
    let redacted =
        read_consistency::as_seen_by(&kernel, &who, state.clone(), Some(&task.object().namespace));
    reply(report::task_row(&redacted, task))
}

/// Whether a live task fails its health check.
pub(crate) fn is_unhealthy(task: TaskRef<'_>) -> bool {
    task.health() == CheckState::Unhealthy && !task.state().is_terminal()
}

/// Orders the tasks that need attention first.
fn state_rank(task: TaskRef<'_>) -> u64 {
    match report::shown_state(task) {
        TaskState::Failed => 0,
        TaskState::Lost => 1,
        TaskState::Running if is_unhealthy(task) => 2,
        TaskState::Staging => 3,
        TaskState::Starting => 4,
        TaskState::Stopping => 5,
        TaskState::Running => 6,
        TaskState::Killed => 7,
        TaskState::Finished => 8,
    }
}

fn select<'a>(
    state: &'a State,
    params: &QueryParams,
) -> Result<(Vec<TaskRef<'a>>, Option<usize>), HttpError> {
    allow_only(params, &["after", "agent", "selector", "state"])?;
    let after = params
        .after
        .as_deref()
        .map(str::parse::<TaskId>)
        .transpose();
    let after = after.map_err(|it| HttpError::bad_request(format!("invalid `after`: {it}")))?;
    let (keys, selector) = (KeyFilter::parse(params)?, selector(params)?);
    let states = AnyOf::<TaskState>::parse("state", params.states.as_deref())?;
    let includes_terminated = params.all == Some(true) || !states.is_empty();
    let (agents, names) = (AgentFilter::parse(state, params), AgentNames::of(state));
    let terms = Terms::parse(params.q.as_deref())?;
    let mut text = TaskText::new(state, &terms);
    let selected: Option<HashSet<WorkloadId>> = (!selector.is_empty()).then(|| {
        let objects = state
            .objects
            .values()
            .filter(|it| selector.matches(&it.labels));
        objects.filter_map(|it| it.workload).collect()
    });
    // Consecutive tasks usually share their object.
    let mut previous: Option<(&ObjectKey, bool)> = None;
    let mut has_key = |key: &'a ObjectKey| {
        let known = previous.filter(|(it, _)| std::ptr::eq(*it, key));
        let is_accepted = known.map_or_else(|| keys.accepts(key), |it| it.1);
        previous = Some((key, is_accepted));
        is_accepted
    };
    let matches = |task: &TaskRef<'a>| {
        (includes_terminated || !task.state().is_terminal())
            && Some(task.id()) > after
            && has_key(task.object())
            && states.accepts(|it| *it == report::shown_state(*task))
            && selected
                .as_ref()
                .is_none_or(|it| it.contains(&task.workload()))
            && text.matches(*task)
    };
    let by_id = |mut rows: Vec<TaskRef<'a>>| {
        rows.sort_unstable_by_key(|it| it.id());
        rows
    };
    let mut paging = Paging::from_params(params);
    let mut rows: Vec<TaskRef<'a>> = match (agents.ids(), params.name.as_deref(), after) {
        (Some(ids), _, _) => {
            let tasks = ids.iter().flat_map(|it| state.tasks_on(*it));
            by_id(tasks.filter(matches).collect())
        }
        (None, Some(name), _) => by_id(state.tasks_named(name).filter(matches).collect()),
        (None, None, Some(after)) => {
            let rest = state.tasks.since(after).filter(matches);
            rest.take(paging.needed_rows()).collect()
        }
        (None, None, None) => state.tasks.iter().filter(matches).collect(),
    };
    // The rows are already ordered by ID.
    let is_by_id = |it: &mut &str| *it == "id" || *it == "-id" && after.is_none();
    if paging.sort.take_if(is_by_id) == Some("-id") {
        rows.reverse();
    }
    paging.apply::<TaskRef<'a>>(
        rows,
        &[
            ("id", &|it| SortKey::Number(it.id().0)),
            ("name", &|it| {
                SortKey::Text(&it.object().name, it.slot().into())
            }),
            ("namespace", &|it| {
                SortKey::text(it.object().namespace.as_str())
            }),
            ("state", &|it| SortKey::Number(state_rank(it))),
            ("agent", &|it| SortKey::name(names.get(it.agent()))),
            ("restarts", &|it| SortKey::Number(it.restart_count().into())),
            ("totalRestarts", &|it| {
                SortKey::Number(it.total_restarts().into())
            }),
            ("started", &|it| {
                SortKey::Number(it.started_at().map_or(u64::MAX, |at| at.0))
            }),
        ],
    )
}
