//! The scope, node and period of a query.

use axum::http::{StatusCode, Uri};
use kelson_model::access::Role;
use kelson_model::code::Code;
use kelson_model::id::{AgentId, Index};
use kelson_model::object::{Namespace, ObjectKey};
use kelson_model::quantity::Millis;
use kelson_model::time::{WallTime, rfc3339};
use kelson_state::State;
use kelson_state::authz::{AccessScope, Requester};
use kelson_telemetry::{Scope, Window};
use serde::Deserialize;
use serde::de::value::{Error, StrDeserializer};

use crate::api::handlers::git::parse;
use crate::api::http::HttpError;
use crate::api::read_consistency::{self, ReadConsistency};
use crate::handle::kernel::Kernel;

const MAX_POINTS: usize = 1500;
const MAX_LIMIT: usize = 5000;
const MAX_TEXT_BYTES: usize = 1024;
const DEFAULT_PERIOD: Millis = Millis(3_600_000);
const DEFAULT_MIN_HISTORY: Millis = Millis(3_600_000);

#[derive(Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
struct Parameters {
    kind: Option<String>,
    namespace: Option<Namespace>,
    name: Option<String>,
    agent: Option<String>,
    since: Option<String>,
    until: Option<String>,
    points: Option<usize>,
    limit: Option<usize>,
    min_history: Option<Millis>,
    errors: bool,
    ingress: bool,
    q: String,
    stale: bool,
    min_index: u64,
}

/// A validated query, and the state that it is answered from.
pub(super) struct Selection {
    pub(super) state: State,
    pub(super) scope: Scope,
    pub(super) agent: Option<AgentId>,
    /// Whether to ask only the nodes that have reported an ingress.
    pub(super) only_ingress: bool,
    pub(super) since: WallTime,
    /// Absent: up to the present, whatever a node's clock says.
    pub(super) until: Option<WallTime>,
    pub(super) window: Window,
    pub(super) limit: usize,
    /// The history that a recommendation needs.
    pub(super) min_history: Millis,
    pub(super) only_failures: bool,
    pub(super) text: String,
    /// Whether the caller may also see what belongs to no namespace.
    pub(super) reads_cluster: bool,
}

impl Selection {
    pub(super) async fn parse(
        kernel: &Kernel,
        who: &Requester,
        uri: &Uri,
    ) -> Result<Self, HttpError> {
        Self::parse_with_period(kernel, who, uri, DEFAULT_PERIOD).await
    }

    /// `period` applies if the query has no `since`.
    pub(super) async fn parse_with_period(
        kernel: &Kernel,
        who: &Requester,
        uri: &Uri,
        period: Millis,
    ) -> Result<Self, HttpError> {
        let (given, now): (Parameters, _) = (parse(uri)?, kernel.wall());
        let until = given
            .until
            .as_deref()
            .map(|it| parse_time("until", it, now))
            .transpose()?;
        let end = until.map_or(now, |it| it.min(now));
        let since = match &given.since {
            Some(text) => parse_time("since", text, now)?,
            None => WallTime(end.0.saturating_sub(period.0)),
        };
        if let Some(until) = until.filter(|it| *it <= since) {
            return Err(HttpError::bad_request(format!(
                "`since` ({since}) must be before `until` ({until})"
            )));
        }
        if given.q.len() > MAX_TEXT_BYTES {
            return Err(HttpError::bad_request(format!(
                "`q` is longer than {MAX_TEXT_BYTES} bytes"
            )));
        }
        let points = bounded("points", given.points.unwrap_or(120), MAX_POINTS)? as u64;
        let consistency = match given.stale {
            true => ReadConsistency::Stale(Index(given.min_index)),
            false => ReadConsistency::Linearizable,
        };
        let state = read_consistency::state(kernel, consistency).await?;
        let reads_cluster = kernel
            .allow(who, &[Role::Reader], &AccessScope::ClusterWide)
            .is_ok();
        Ok(Self {
            scope: scope(&given, &state)?,
            agent: given
                .agent
                .map(|it| find_agent(&state, &it, reads_cluster))
                .transpose()?,
            only_ingress: given.ingress,
            since,
            until,
            window: Window::covering(since.0 / 1000, end.0 / 1000, points, now.0 / 1000),
            limit: bounded("limit", given.limit.unwrap_or(200), MAX_LIMIT)?,
            min_history: given.min_history.unwrap_or(DEFAULT_MIN_HISTORY),
            only_failures: given.errors,
            text: given.q,
            reads_cluster,
            state,
        })
    }

    pub(super) fn covers(&self, time: WallTime) -> bool {
        time >= self.since && self.until.is_none_or(|it| time <= it)
    }

    /// A deleted object has a past, but an empty answer must not hide a typo.
    pub(super) fn check_object(&self, is_empty: bool) -> Result<(), HttpError> {
        match &self.scope {
            Scope::Object(key) if is_empty && !self.state.objects.contains_key(key) => {
                Err(HttpError::new(
                    StatusCode::NOT_FOUND,
                    Code::NoSuchObject,
                    format!("there is no {key}, and no record of one in this period"),
                    "see `kelson status -A`",
                ))
            }
            _ => Ok(()),
        }
    }
}

fn scope(given: &Parameters, state: &State) -> Result<Scope, HttpError> {
    let namespace = given.namespace.clone();
    match (&given.kind, &given.name) {
        (None, None) => Ok(namespace.map_or(Scope::Cluster, Scope::Namespace)),
        (Some(kind), Some(name)) => {
            let namespace = namespace.unwrap_or_else(Namespace::default_namespace);
            let known = state.kinds().find(|it| it.eq_ignore_ascii_case(kind));
            Ok(Scope::Object(ObjectKey::new(
                known.unwrap_or(kind),
                namespace,
                name,
            )))
        }
        _ => Err(HttpError::bad_request(
            "`kind` and `name` must be given together",
        )),
    }
}

/// The newest agent wins a name that was reused.
fn find_agent(state: &State, text: &str, knows_names: bool) -> Result<AgentId, HttpError> {
    let id = text.parse::<AgentId>().ok();
    let matching = state
        .agents
        .values()
        .filter(|it| Some(it.id) == id || knows_names && it.description.name == text);
    matching.map(|it| it.id).max().ok_or_else(|| {
        HttpError::new(
            StatusCode::NOT_FOUND,
            Code::NoSuchAgent,
            format!("there is no agent {text:?}"),
            "`kelson agents` and `kelson tasks` show the IDs",
        )
    })
}

fn parse_time(parameter: &str, text: &str, now: WallTime) -> Result<WallTime, HttpError> {
    let relative = text
        .parse::<Millis>()
        .map(|it| WallTime(now.0.saturating_sub(it.0)));
    relative
        .or_else(|_| rfc3339::deserialize(StrDeserializer::<Error>::new(text)))
        .map_err(|_| {
            HttpError::bad_request(format!(
                "`{parameter}` must be a duration (12h) or an RFC 3339 time (2026-01-02T15:04:05Z)"
            ))
        })
}

fn bounded(parameter: &str, value: usize, max: usize) -> Result<usize, HttpError> {
    match (1..=max).contains(&value) {
        true => Ok(value),
        false => Err(HttpError::bad_request(format!(
            "`{parameter}` must be from 1 to {max}"
        ))),
    }
}
