//! `GET /v1/metrics/history` and `GET /v1/access-log`, which ask the agents.
//!
//! *Guarantees*: each node is either merged or named as missing. Answers are merged as they arrive.

use std::collections::BTreeSet;

use axum::Extension;
use axum::extract::State as Shared;
use axum::http::Uri;
use futures_util::{StreamExt as _, stream};
use kelson_model::agent::AgentState;
use kelson_model::id::AgentId;
use kelson_model::route::ROUTE;
use kelson_state::authz::Requester;
use kelson_telemetry::access_log::{AccessRecord, Search, keep_newest};
use kelson_telemetry::history::{Merged, Summary};
use kelson_telemetry::report::{AccessLog, MissingNode};
use kelson_telemetry::{NodeQuery, Scope};
use serde::de::DeserializeOwned;
use tokio::time::{Instant, timeout_at};

use super::selection::Selection;
use crate::api::auth::read_audit::{Read, ReadAudit};
use crate::api::http::{HttpResult, reply};
use crate::handle::kernel::Kernel;
use crate::handle::node_queries::{CONCURRENCY, TIMEOUT, ask};

/// The Routes that one read of a namespace's access log adds to the audit log.
const MAX_AUDITED: usize = 16;

pub(crate) async fn history(
    Shared(kernel): Shared<Kernel>,
    Extension(who): Extension<Requester>,
    uri: Uri,
) -> HttpResult {
    let selection = Selection::parse(&kernel, &who, &uri).await?;
    let figures = figures(&kernel, &selection).await;
    selection.check_object(figures.involved.is_empty())?;
    reply(figures.merged.finish(selection.window, figures.missing))
}

/// What the agents have recorded for a selection.
pub(super) struct Figures {
    pub(super) merged: Merged,
    pub(super) missing: Vec<MissingNode>,
    /// The nodes that ran its tasks or received its requests.
    pub(super) involved: BTreeSet<AgentId>,
}

pub(super) async fn figures(kernel: &Kernel, selection: &Selection) -> Figures {
    let (mut merged, mut involved) = (Merged::default(), BTreeSet::new());
    let query = NodeQuery::History(selection.scope.clone(), selection.window);
    let is_route = matches!(&selection.scope, Scope::Object(key) if key.kind == ROUTE
        && selection.state.objects.get(key).is_some_and(|it| it.workload.is_none()));
    let missing = ask_all(
        kernel,
        selection,
        is_route,
        &query,
        |agent, summary: Summary| {
            involved.extend(summary.has_workloads().then_some(agent));
            merged.add(summary);
        },
    )
    .await;
    Figures {
        merged,
        missing,
        involved,
    }
}

pub(crate) async fn access_log(
    Shared(kernel): Shared<Kernel>,
    Extension(who): Extension<Requester>,
    Extension(audit): Extension<ReadAudit>,
    uri: Uri,
) -> HttpResult {
    let selection = Selection::parse(&kernel, &who, &uri).await?;
    // One more record shows whether the result is truncated.
    let (mut items, limit) = (Vec::new(), selection.limit + 1);
    let query = NodeQuery::AccessLog(Search {
        scope: selection.scope.clone(),
        since: selection.since.0.saturating_mul(1000),
        until: selection
            .until
            .map_or(u64::MAX, |it| it.0.saturating_mul(1000)),
        only_failures: selection.only_failures,
        text: selection.text.clone(),
        limit,
    });
    let missing = ask_all(
        &kernel,
        &selection,
        true,
        &query,
        |agent, records: Vec<AccessRecord>| {
            items.extend(records.into_iter().map(|it| AccessRecord {
                agent: Some(agent.to_string()),
                ..it
            }));
            keep_newest(&mut items, limit);
        },
    )
    .await;
    selection.check_object(items.is_empty())?;
    let is_truncated = items.len() == limit;
    keep_newest(&mut items, selection.limit);
    let routes = BTreeSet::from_iter(items.iter().filter_map(AccessRecord::route_key));
    let rows = routes
        .into_iter()
        .take(MAX_AUDITED)
        .map(|it| audit.record(&kernel, &who, Read::Logs(it)));
    futures_util::future::join_all(rows).await;
    reply(AccessLog {
        items,
        is_truncated,
        missing,
    })
}

/// Any node may have run a workload, so all are asked unless only requests are wanted.
pub(super) async fn ask_all<T: DeserializeOwned>(
    kernel: &Kernel,
    selection: &Selection,
    only_ingress: bool,
    query: &NodeQuery,
    mut merge: impl FnMut(AgentId, T),
) -> Vec<MissingNode> {
    let agents = &selection.state.agents;
    let wanted: Vec<_> = agents
        .values()
        .filter(|agent| {
            let is_relevant = match &agent.proxy {
                Some(it) if it.ingress.is_some() || it.ingress_tls.is_some() => true,
                Some(_) => !only_ingress && !selection.only_ingress,
                // Without a report, it may have an ingress.
                None => !selection.only_ingress,
            };
            let was_present = agent.state != AgentState::Gone || agent.state_at >= selection.since;
            let is_candidate = was_present && !agent.is_simulated() && is_relevant;
            selection.agent.map_or(is_candidate, |it| it == agent.id)
        })
        .map(|it| (it.id, it.state))
        .collect();
    let deadline = Instant::now() + TIMEOUT;
    let mut answers = stream::iter(wanted)
        .map(|(agent, state)| async move {
            let answer = match state {
                AgentState::Gone => Err(format!("{agent} has left the cluster")),
                AgentState::Unreachable => Err(format!("{agent} is unreachable")),
                AgentState::Ready => match timeout_at(deadline, ask(kernel, agent, query)).await {
                    Ok(answer) => answer.map_err(|it| it.message),
                    Err(_) => Err(format!("{agent} did not answer within {TIMEOUT:?}")),
                },
            };
            (agent, answer)
        })
        .buffer_unordered(CONCURRENCY);
    let mut missing = Vec::new();
    while let Some((agent, answer)) = answers.next().await {
        match answer {
            Ok(answer) => merge(agent, answer),
            Err(error) => missing.push(MissingNode {
                agent: agent.to_string(),
                name: agents
                    .get(&agent)
                    .filter(|_| selection.reads_cluster)
                    .map(|it| it.description.name.clone()),
                error,
            }),
        }
    }
    missing.sort_by(|a, b| a.agent.cmp(&b.agent));
    missing
}
