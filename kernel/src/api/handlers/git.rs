//! `GET /v1/git/…`: the branches, commits, diffs and plans of a source. The leader answers, because
//! it has the mirrors.

use std::sync::Arc;
use std::time::Duration;

use axum::Extension;
use axum::extract::{Query, State as Shared};
use axum::http::Uri;
use kelson_model::history::Outcome;
use kelson_model::id::{AgentId, Revision, TaskId};
use kelson_model::repository::RevisionPlan;
use kelson_state::State;
use kelson_state::authz::Requester;
use serde::Deserialize;
use serde::de::DeserializeOwned;
use tokio::sync::Semaphore;

use super::sources::{SourceQuery, find};
use crate::api::git_port::{GitCall, GitFuture, GitPort, Repositories};
use crate::api::http::{HttpError, HttpResult, list, reply};
use crate::api::read_consistency;
use crate::api::read_consistency::ReadConsistency;
use crate::handle::kernel::Kernel;

const MAX_COMMITS: usize = 500;
const MAX_BRANCHES: usize = 1_000;
const MAX_ADMITTED: usize = 32;
const TIMEOUT: Duration = Duration::from_secs(90);

static ADMITTED: Semaphore = Semaphore::const_new(MAX_ADMITTED);
pub(crate) static LISTINGS: Semaphore = Semaphore::const_new(4);
/// A diff or plan holds all manifests of a source in memory.
pub(crate) static RENDERINGS: Semaphore = Semaphore::const_new(2);

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct CommitsQuery {
    /// The source's full name.
    source: String,
    /// A branch or commit hash; by default the newest revision that the source has seen.
    revision: Option<String>,
    /// The number of commits: 1 to 500, by default 50.
    limit: Option<usize>,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct DiffQuery {
    /// The source's full name.
    source: String,
    /// A branch or commit hash; by default the revision that was applied before `to`, or its
    /// parent if it was never applied.
    from: Option<String>,
    /// A branch or commit hash.
    to: String,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct PlanQuery {
    /// The source's full name.
    source: String,
    /// A branch or commit hash.
    revision: String,
    /// Whether to leave out the other sources that get the commit.
    #[serde(default)]
    alone: bool,
}

pub(crate) async fn branches(
    Shared(kernel): Shared<Kernel>,
    Extension(port): Extension<Repositories>,
    Extension(who): Extension<Requester>,
    uri: Uri,
) -> HttpResult {
    let SourceQuery { source } = parse(&uri)?;
    let mut all = run(&kernel, &port, who, source, &LISTINGS, |git, call| {
        git.branches(call)
    })
    .await?;
    all.truncate(MAX_BRANCHES);
    list("BranchList", all)
}

pub(crate) async fn commits(
    Shared(kernel): Shared<Kernel>,
    Extension(port): Extension<Repositories>,
    Extension(who): Extension<Requester>,
    uri: Uri,
) -> HttpResult {
    let query: CommitsQuery = parse(&uri)?;
    let limit = query.limit.unwrap_or(50);
    if !(1..=MAX_COMMITS).contains(&limit) {
        return Err(HttpError::bad_request(format!(
            "`limit` must be from 1 to {MAX_COMMITS}"
        )));
    }
    let observed = find(&kernel.state(), &query.source)?.observed.clone();
    let commits = match query.revision.or(observed.map(|it| it.to_string())) {
        Some(revision) => {
            run(&kernel, &port, who, query.source, &LISTINGS, |git, call| {
                git.commits(call, revision, limit)
            })
            .await?
        }
        None => Vec::new(),
    };
    list("CommitList", commits)
}

pub(crate) async fn diff(
    Shared(kernel): Shared<Kernel>,
    Extension(port): Extension<Repositories>,
    Extension(who): Extension<Requester>,
    uri: Uri,
) -> HttpResult {
    let DiffQuery { source, from, to } = parse(&uri)?;
    let from = from.or_else(|| applied_before(&kernel.state(), &source, &to));
    let diff = run(&kernel, &port, who, source, &RENDERINGS, |git, call| {
        git.diff(call, from, to)
    });
    reply(diff.await?)
}

/// The revision that a source had applied when it first applied the one with this hash.
fn applied_before(state: &State, source: &str, hash: &str) -> Option<String> {
    let rows = state.history.iter();
    let rows = rows.filter(|it| it.source == source && it.outcome == Outcome::Applied);
    let applied = Vec::from_iter(rows.filter_map(|it| it.revision.as_ref()));
    let is_named = |it: &&Revision| hash.len() >= 7 && it.as_str().starts_with(hash);
    let position = applied.iter().position(is_named)?;
    Some(applied.get(position.checked_sub(1)?)?.to_string())
}

pub(crate) async fn plan(
    Shared(kernel): Shared<Kernel>,
    Extension(port): Extension<Repositories>,
    Extension(who): Extension<Requester>,
    uri: Uri,
) -> HttpResult {
    let PlanQuery {
        source,
        revision,
        alone,
    } = parse(&uri)?;
    super::frameworks::wait_for_built_ins(&kernel).await?;
    let plan = run(&kernel, &port, who, source, &RENDERINGS, |git, call| {
        git.plan(call, revision, alone)
    });
    let mut plan = plan.await?;
    add_agents(&mut plan, &kernel.state());
    reply(plan)
}

pub(crate) fn add_agents(plan: &mut RevisionPlan, state: &State) {
    let steps = plan.preview.iter().flat_map(|it| &it.steps);
    let stops = steps.clone().flat_map(|it| &it.stops).filter_map(|stop| {
        let id: TaskId = stop.id.as_ref()?.parse().ok()?;
        Some((id.to_string(), state.tasks.get(id)?.agent().to_string()))
    });
    plan.task_agents = stops.collect();
    let targets = steps.flat_map(|it| &it.launches).map(|it| &it.agent);
    let names = targets.chain(plan.task_agents.values()).filter_map(|id| {
        let agent = state.agents.get(&id.parse::<AgentId>().ok()?)?;
        Some((id.clone(), agent.description.name.clone()))
    });
    plan.agent_names = names.collect();
    for other in &mut plan.environments {
        add_agents(other, state);
    }
}

pub(crate) fn parse<T: DeserializeOwned>(uri: &Uri) -> Result<T, HttpError> {
    let query =
        Query::try_from_uri(uri).map_err(|error| HttpError::bad_request(error.body_text()))?;
    Ok(query.0)
}

/// Queues a request for one of `slots` and passes it to the port.
pub(crate) async fn run<'a, T>(
    kernel: &Kernel,
    port: &'a Repositories,
    who: Requester,
    source: String,
    slots: &'static Semaphore,
    method: impl FnOnce(&'a dyn GitPort, GitCall) -> GitFuture<'a, T>,
) -> Result<T, HttpError> {
    let port = port.as_deref();
    let port =
        port.ok_or_else(|| HttpError::unavailable("this member cannot read repositories"))?;
    let _admitted = ADMITTED.try_acquire().map_err(|_| {
        HttpError::unavailable(format!("{MAX_ADMITTED} git requests are running or queued"))
    })?;
    find(
        &read_consistency::state(kernel, ReadConsistency::Linearizable).await?,
        &source,
    )?;
    let work = async {
        let slot = slots.acquire().await;
        let call = GitCall {
            kernel: kernel.clone(),
            source,
            who,
            slot: Arc::new(slot.map_err(|error| HttpError::unavailable(error.to_string()))?),
        };
        method(port, call).await.map_err(|error| error.0)
    };
    let late = |_| HttpError::unavailable(format!("the git request timed out after {TIMEOUT:?}"));
    tokio::time::timeout(TIMEOUT, work).await.map_err(late)?
}
