//! JSON over HTTP: the same nouns for people with curl, for the CLI and for a UI.

use axum::body::{Body, Bytes};
use axum::extract::{DefaultBodyLimit, FromRequestParts, Query, Request, State as Shared};
use axum::http::request::Parts;
use axum::http::{HeaderMap, StatusCode, Uri, header};
use axum::response::{IntoResponse, Response};
use axum::routing::{get, post};
use axum::{Extension, Router};
use futures_util::StreamExt;
use kelson_model::code::Code;
use kelson_model::declared;
use kelson_model::id::Index;
use kelson_model::object::{Namespace, ObjectKey};
use kelson_model::report::{LoopReport, LoopState};
use kelson_model::request::{Answer, Refusal};
use kelson_model::view::Explanation;
use kelson_model::view::{ErrorReport, KindView, List, MemberInfo, Readiness, WhyReport};
use kelson_scheduling::explain::{Glance, explain_absent, explain_glanced, explain_unwell};
use kelson_scheduling::rebalance::{Wish, plan_moves};
use kelson_state::access::Who;
use kelson_state::object::Object;
use kelson_state::{State, report};
use serde::Deserialize;
use serde_json::json;
use tokio_stream::wrappers::ReceiverStream;

use crate::api::forward::{hand_on, may_go_on, to_leader};
use crate::api::guard::refuse_foreign;
use crate::api::logs::{LogError, LogQuery, SinceTime, TRAILER, open_log};
use crate::api::read_audit::{Read, ReadAudit};
use crate::api::reads::{self, Freshness};
use crate::api::{
    archive, audit, authorities, clients, cluster, enrolment, frameworks, grants, members, secrets,
    tokens, views, watch,
};
use crate::kernel::Kernel;
use crate::metrics::{MEDIA_TYPE, PLAIN_TYPE, as_plain_text};
use crate::sessions::Fault;
use kelson_kernel_runtime::blocking::blocking;

/// Largest body of a request: a plan of many objects.
const MAX_BODY: usize = 64 << 20;

/// All routes.
pub(crate) fn routes(kernel: Kernel) -> Router {
    // Whoever asks is not known yet, and has little to say.
    let joining = post(enrolment::enrol).layer(DefaultBodyLimit::max(enrolment::MAX_BODY));
    let audited = Extension(super::task_access::AuditedForwards::default());
    let of_leader = Router::new()
        .route("/v1/frameworks", get(list_frameworks))
        .route("/v1/frameworks/reset", post(frameworks::reset))
        .route("/v1/frameworks/logs", get(frameworks::logs))
        .route("/v1/frameworks/usage", get(frameworks::usage))
        .route("/v1/frameworks/query", post(frameworks::query))
        .route(
            "/v1/frameworks/recording",
            get(frameworks::recording).post(frameworks::record),
        )
        .route("/v1/why", get(why))
        .route("/v1/fetch", get(last_fetch))
        .route("/v1/images/resolve", post(super::images::resolve))
        .route("/v1/images/prefetch", post(super::images::prefetch))
        .route("/v1/plan", post(super::previews::plan))
        .route("/v1/secrets/keys", get(secrets::keys).post(secrets::change))
        .route("/v1/members", get(members::list).post(members::change))
        .route_layer(axum::middleware::from_fn_with_state(
            kernel.clone(),
            to_leader,
        ));
    let routes = Router::new()
        .merge(of_leader)
        .route("/healthz", get(healthz))
        .route("/readyz", get(readyz))
        .route("/metrics", get(metrics))
        .route("/v1/status", get(status))
        .route("/v1/tasks", get(tasks))
        .route("/v1/agents", get(agents))
        .route("/v1/namespaces", get(namespaces))
        .route("/v1/volumes", get(volumes))
        .route("/v1/rebalance", get(rebalance))
        .route("/v1/drift", get(drift))
        .route("/v1/history", get(super::history::list))
        .route("/v1/events", get(events))
        .route("/v1/objects", get(objects))
        .route("/v1/object", get(object))
        .route("/v1/kinds", get(kinds))
        .route("/v1/frameworks/call", get(frameworks::call))
        .route("/v1/client", get(client))
        .route("/v1/requests", post(requests))
        .route("/v1/logs", get(logs))
        .route("/v1/exec", get(super::task_access::exec))
        .route(
            "/v1/port-forward",
            get(super::task_access::port_forward).layer(audited),
        )
        .route("/v1/usage", get(super::usage::list_usage))
        .route("/v1/watch", get(watch_rows))
        .route("/v1/info", get(info))
        .route("/v1/snapshot", get(archive::snapshot))
        .route("/v1/authorities", get(authorities::authorities))
        .route("/v1/authorities/followed", post(authorities::followed))
        .route("/v1/authorities/key", post(authorities::take_key))
        .route(
            "/v1/ca",
            get(authorities::report).post(authorities::replace),
        )
        .route("/v1/secrets/show", post(secrets::show))
        .route("/v1/secrets/ring", post(secrets::take_ring))
        .route("/v1/audit", get(audit::list))
        .route("/v1/audit/refused", get(audit::refused))
        .route("/v1/access", get(grants::list).post(grants::change))
        .route("/v1/access/check", get(grants::check))
        .route("/v1/tokens", get(tokens::list_tokens).post(tokens::create))
        .route("/v1/tokens/revoke", post(tokens::revoke))
        .route("/v1/cluster", post(cluster::change))
        .route("/v1/blobs", post(store_blob))
        .route(
            "/v1/cluster/replacement",
            get(cluster::order).post(cluster::hear),
        )
        .route("/v1/cluster/program", get(cluster::program))
        .route("/v1/renew", post(enrolment::renew))
        .route("/v1/enrol", joining);
    #[cfg(feature = "faults")]
    let routes = crate::api::next::with_notes(routes);
    routes
        .layer(Extension(ReadAudit::default()))
        .layer(DefaultBodyLimit::max(MAX_BODY))
        .layer(axum::middleware::from_fn(refuse_foreign))
        .with_state(kernel)
}

/// An answer that is no.
pub(crate) struct Failure(StatusCode, Refusal);

impl Failure {
    pub(crate) fn new(
        status: StatusCode,
        code: Code,
        message: impl Into<String>,
        hint: &str,
    ) -> Self {
        Self(
            status,
            Refusal {
                code: code.into(),
                message: message.into(),
                hint: hint.to_owned(),
            },
        )
    }

    pub(super) fn of(status: StatusCode, refusal: Refusal) -> Self {
        Self(status, refusal)
    }

    pub(super) fn bad(message: impl Into<String>) -> Self {
        Self::new(
            StatusCode::BAD_REQUEST,
            Code::UnreadableRequest,
            message,
            "see docs/reference/http.md",
        )
    }

    pub(super) fn unavailable(message: impl Into<String>) -> Self {
        Self::new(
            StatusCode::SERVICE_UNAVAILABLE,
            Code::Unavailable,
            message,
            "try again; see the kernel's log",
        )
    }
}

impl Failure {
    /// There is no leader, or there was another one in between.
    pub(super) fn leaderless(message: impl Into<String>) -> Self {
        Self::new(
            StatusCode::SERVICE_UNAVAILABLE,
            Code::NoLeader,
            message,
            "`kelson members --stale` says who leads; then ask again",
        )
    }
}

impl IntoResponse for Failure {
    fn into_response(self) -> Response {
        (self.0, axum::Json(ErrorReport { error: self.1 })).into_response()
    }
}

pub(super) type Answered = Result<Response, Failure>;

pub(super) fn reply(value: impl serde::Serialize) -> Answered {
    #[cfg(feature = "faults")]
    let value = crate::api::next::with_more(&value);
    Ok(axum::Json(value).into_response())
}

/// What may stand behind the question mark; each route reads what it needs.
#[derive(Debug, Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub(super) struct Asked {
    namespace: Option<String>,
    kind: Option<String>,
    pub(super) name: Option<String>,
    all: Option<bool>,
    since: Option<u64>,
    resume: Option<u64>,
    kinds: Option<String>,
    task: Option<String>,
    stream: Option<String>,
    tail: Option<u64>,
    lines: Option<u64>,
    since_time: Option<SinceTime>,
    timestamps: bool,
    follow: Option<bool>,
    stale: Option<bool>,
    lease: Option<bool>,
    min_index: Option<u64>,
    cluster: Option<String>,
    most: Option<usize>,
    empty: Option<bool>,
}

impl Asked {
    /// The state, as fresh as whoever asks wants it.
    pub(super) async fn state(&self, kernel: &Kernel) -> Result<State, Failure> {
        let freshness = match (self.stale.unwrap_or(false), self.lease.unwrap_or(false)) {
            (true, true) => return Err(Failure::bad("either `stale` or `lease`, not both")),
            (true, false) => Freshness::Stale(Index(self.min_index.unwrap_or(0))),
            (false, _) if self.min_index.is_some() => {
                return Err(Failure::bad("`min_index` goes with `stale=true`"));
            }
            (false, true) => Freshness::Lease,
            (false, false) => Freshness::Linearizable,
        };
        reads::state(kernel, freshness).await
    }

    pub(super) fn namespace(&self) -> Result<Option<Namespace>, Failure> {
        let parse = |text: &String| {
            text.parse()
                .map_err(|error: kelson_model::id::ParseIdError| Failure::bad(error.to_string()))
        };
        self.namespace.as_ref().map(parse).transpose()
    }

    /// The object that is asked for; its kind in any case.
    pub(super) fn object<'a>(&self, state: &'a State) -> Result<&'a Object, Failure> {
        let (Some(kind), Some(name)) = (&self.kind, &self.name) else {
            return Err(Failure::bad(
                "an object is named by kind, namespace and name",
            ));
        };
        let namespace = self
            .namespace()?
            .unwrap_or_else(Namespace::default_namespace);
        let kinds = state
            .kinds()
            .filter(|known| known.eq_ignore_ascii_case(kind));
        let keys = kinds.map(|known| ObjectKey::new(known, namespace.clone(), name));
        let found = keys.filter_map(|key| state.objects.get(&key)).next();
        found.map(AsRef::as_ref).ok_or_else(|| {
            Failure::new(
                StatusCode::NOT_FOUND,
                Code::NoSuchObject,
                format!("there is no {kind} {namespace}/{name}"),
                "see `kelson status -A`",
            )
        })
    }
}

/// Answers what no route is for.
pub(crate) async fn no_such_route(uri: axum::http::Uri) -> Response {
    let message = format!("there is nothing at {}", uri.path());
    Failure::new(
        StatusCode::NOT_FOUND,
        Code::UnreadableRequest,
        message,
        "see docs/reference/http.md",
    )
    .into_response()
}

impl<S: Send + Sync> FromRequestParts<S> for Asked {
    type Rejection = Failure;

    async fn from_request_parts(parts: &mut Parts, state: &S) -> Result<Self, Failure> {
        let query = Query::<Asked>::from_request_parts(parts, state).await;
        query
            .map(|Query(asked)| asked)
            .map_err(|error| Failure::bad(error.body_text()))
    }
}

async fn status(
    Shared(kernel): Shared<Kernel>,
    Extension(who): Extension<Who>,
    asked: Asked,
) -> Answered {
    let (state, namespace) = (asked.state(&kernel).await?, asked.namespace()?);
    let state = reads::as_seen_by(&kernel, &who, state, namespace.as_ref());
    let mut status = report::status_report(&state, namespace.as_ref(), kernel.wall());
    status.late = kernel.hearts().late();
    status.members = members::of_several(&kernel).await;
    reply(status)
}

/// That this process answers, and nothing else.
async fn healthz() -> &'static str {
    "ok\n"
}

/// What is measured of this process, in the OpenMetrics form for whoever asks for that.
async fn metrics(Shared(kernel): Shared<Kernel>, uri: Uri, headers: HeaderMap) -> Response {
    let usage = super::usage::for_scrape(&kernel, &uri).await;
    let page = kernel.metrics().scrape(&kernel, &usage);
    let accepted = headers.get(header::ACCEPT).and_then(|it| it.to_str().ok());
    if accepted.is_some_and(|accepted| accepted.contains("application/openmetrics-text")) {
        return ([(header::CONTENT_TYPE, MEDIA_TYPE)], page).into_response();
    }
    ([(header::CONTENT_TYPE, PLAIN_TYPE)], as_plain_text(&page)).into_response()
}

/// Whether every loop of this member goes on: 200, or 503 with those that are late.
async fn readyz(Shared(kernel): Shared<Kernel>) -> Response {
    let readiness = Readiness::of(kernel.hearts().report());
    let status = if readiness.ready {
        StatusCode::OK
    } else {
        StatusCode::SERVICE_UNAVAILABLE
    };
    (status, axum::Json(readiness)).into_response()
}

async fn tasks(
    Shared(kernel): Shared<Kernel>,
    Extension(who): Extension<Who>,
    asked: Asked,
) -> Answered {
    let (state, namespace) = (asked.state(&kernel).await?, asked.namespace()?);
    reply(report::task_list(
        &reads::as_seen_by(&kernel, &who, state, namespace.as_ref()),
        namespace.as_ref(),
        asked.all.unwrap_or(false),
    ))
}

pub(super) fn list<T: serde::Serialize>(kind: &str, items: Vec<T>) -> Answered {
    reply(List::new(kind, items))
}

async fn agents(Shared(kernel): Shared<Kernel>, asked: Asked) -> Answered {
    let state = asked.state(&kernel).await?;
    list(
        "AgentList",
        state
            .agents
            .values()
            .map(|agent| views::agent_view(&state, agent))
            .collect(),
    )
}

async fn namespaces(Shared(kernel): Shared<Kernel>, asked: Asked) -> Answered {
    let (state, within) = (asked.state(&kernel).await?, asked.namespace()?);
    let views = views::namespace_views(&state, within.as_ref());
    list("NamespaceList", views)
}

async fn volumes(Shared(kernel): Shared<Kernel>, asked: Asked) -> Answered {
    let (state, namespace) = (asked.state(&kernel).await?, asked.namespace()?);
    list(
        "VolumeList",
        views::volume_views(&state, namespace.as_ref()),
    )
}

async fn rebalance(Shared(kernel): Shared<Kernel>, asked: Asked) -> Answered {
    let state = asked.state(&kernel).await?;
    let usual = Wish::default();
    let wish = Wish {
        most: asked.most.unwrap_or(usual.most),
        empties: asked.empty.unwrap_or(usual.empties),
    };
    let planned = tokio::task::spawn_blocking(move || plan_moves(&state, wish)).await;
    let moves = planned.map_err(|error| Failure::unavailable(error.to_string()))?;
    list("MoveList", moves)
}

async fn list_frameworks(Shared(kernel): Shared<Kernel>, asked: Asked) -> Answered {
    let (state, now) = (asked.state(&kernel).await?, kernel.now());
    let memory = kernel.memory();
    list(
        "FrameworkList",
        state
            .frameworks
            .values()
            .map(|framework| views::framework_view(&state, framework, &memory, now))
            .collect(),
    )
}

async fn drift(Shared(kernel): Shared<Kernel>, asked: Asked) -> Answered {
    let namespace = asked.namespace()?;
    reply(report::drift_report(
        &asked.state(&kernel).await?,
        namespace.as_ref(),
    ))
}

async fn events(Shared(kernel): Shared<Kernel>, asked: Asked) -> Answered {
    let state = asked.state(&kernel).await?;
    let wanted = if asked.name.is_some() {
        Some(asked.object(&state)?.key.clone())
    } else {
        None
    };
    let (since, namespace) = (asked.since.unwrap_or(0), asked.namespace()?);
    let is_about = |object: Option<&ObjectKey>| match (&wanted, &namespace) {
        (Some(wanted), _) => object == Some(wanted),
        (None, Some(wanted)) => object.is_some_and(|object| object.namespace == *wanted),
        (None, None) => true,
    };
    let is_meant = |event: &&std::sync::Arc<kelson_model::event::Event>| {
        event.index.0 > since && is_about(event.object.as_ref())
    };
    list(
        "EventList",
        state
            .events
            .iter()
            .filter(is_meant)
            .map(|event| views::event_view(event))
            .collect(),
    )
}

async fn objects(Shared(kernel): Shared<Kernel>, asked: Asked) -> Answered {
    let (state, namespace) = (asked.state(&kernel).await?, asked.namespace()?);
    let is_meant = |object: &&std::sync::Arc<Object>| {
        namespace
            .as_ref()
            .is_none_or(|wanted| object.key.namespace == *wanted)
    };
    list(
        "ObjectList",
        state
            .objects
            .values()
            .filter(is_meant)
            .map(|object| views::object_view(&state, object))
            .collect(),
    )
}

async fn object(Shared(kernel): Shared<Kernel>, asked: Asked) -> Answered {
    let state = asked.state(&kernel).await?;
    reply(views::object_view(&state, asked.object(&state)?))
}

/// The last fetch for a Source or an Environment.
async fn last_fetch(Shared(kernel): Shared<Kernel>, asked: Asked) -> Answered {
    let state = asked.state(&kernel).await?;
    let source = declared::name_of(&asked.object(&state)?.key);
    reply(kernel.metrics().fetches().last(&state, &source))
}

/// What keeps the kernel from doing anything about any object.
fn blocked(kernel: &Kernel) -> impl Iterator<Item = Explanation> {
    let late = kernel.hearts().late().into_iter();
    let is_blocked = |one: &LoopReport| one.state == LoopState::Blocked;
    late.filter(is_blocked).map(|one| Explanation {
        reason: "KernelBlocked".to_owned(),
        message: one.to_string(),
    })
}

async fn why(
    Shared(kernel): Shared<Kernel>,
    Extension(who): Extension<Who>,
    asked: Asked,
) -> Answered {
    let state = asked.state(&kernel).await?;
    let namespace = asked
        .namespace()?
        .unwrap_or_else(Namespace::default_namespace);
    let state = reads::as_seen_by(&kernel, &who, state, Some(&namespace));
    let found = asked.object(&state).map(|object| object.key.clone());
    let missing = match found {
        Ok(object) => {
            let (key, now) = (object.clone(), kernel.now());
            // Rounds wait for this, and not for the look at all agents and tasks.
            let glance = Glance::of(&state, &kernel.memory(), &key, now);
            let limit = (!reads::reads_all(&kernel, &who)).then_some(namespace);
            let explain = move || {
                let mut lines = explain_glanced(&state, &glance, &key, now).unwrap_or_default();
                lines.extend(explain_unwell(&state, &key, limit.as_ref()));
                lines
            };
            let lines = blocking(explain).await;
            let lines = lines.map_err(|error| Failure::unavailable(error.to_string()))?;
            return reply(WhyReport {
                object,
                lines: blocked(&kernel).chain(lines).collect(),
            });
        }
        Err(missing) => missing,
    };
    // What was never accepted may still be known to its source; its kind need not be named then.
    let Some(name) = &asked.name else {
        return Err(missing);
    };
    match explain_absent(&state, asked.kind.as_deref(), &namespace, name) {
        Some(absent) => reply(WhyReport {
            object: absent.key,
            lines: blocked(&kernel).chain(absent.lines).collect(),
        }),
        None => Err(missing),
    }
}

/// Answers the digest of a content once a quorum holds it.
async fn store_blob(Shared(kernel): Shared<Kernel>, body: Bytes) -> Answered {
    let stored = kernel.put_blob(body.into()).await;
    reply(stored.map_err(|error| Failure::unavailable(error.to_string()))?)
}

async fn kinds(Shared(kernel): Shared<Kernel>, asked: Asked) -> Answered {
    let state = asked.state(&kernel).await?;
    let described = state
        .frameworks
        .values()
        .filter_map(|framework| Some((framework.key.name.clone(), framework.description.clone()?)));
    let items = described.flat_map(|(name, description)| {
        description
            .kinds
            .iter()
            .map(|kind| KindView {
                framework: name.clone(),
                kind: kind.clone(),
            })
            .collect::<Vec<_>>()
    });
    list("KindList", items.collect())
}

/// What a client has to know before its first request.
async fn client(Shared(kernel): Shared<Kernel>) -> Answered {
    reply(clients::beginning(&kernel))
}

async fn requests(
    Shared(kernel): Shared<Kernel>,
    Extension(who): Extension<Who>,
    body: Bytes,
) -> Answered {
    match clients::submit(&kernel, &who, &body).await {
        Ok(Answer::Refused(refusal)) if refusal.code == Code::Denied => {
            Err(Failure(StatusCode::FORBIDDEN, refusal))
        }
        Ok(answer @ Answer::Done { .. }) => reply(answer),
        Ok(answer @ Answer::Refused(_)) => {
            Ok((StatusCode::CONFLICT, axum::Json(answer)).into_response())
        }
        Err(status) if status.code() == tonic::Code::InvalidArgument => {
            Err(Failure::bad(status.message()))
        }
        Err(status) if status.code() == tonic::Code::Aborted => {
            Err(Failure::leaderless(status.message()))
        }
        Err(status) => Err(Failure::unavailable(status.message())),
    }
}

async fn logs(
    Shared(kernel): Shared<Kernel>,
    Extension(who): Extension<Who>,
    Extension(audit): Extension<ReadAudit>,
    asked: Asked,
    request: Request,
) -> Answered {
    let stream = asked.stream.clone().unwrap_or_else(|| "stdout".to_owned());
    if !matches!(stream.as_str(), "stdout" | "stderr") {
        return Err(Failure::bad(format!(
            "a task has stdout and stderr, and no '{stream}'"
        )));
    }
    let task = asked.task.as_deref().unwrap_or_default();
    let task = task
        .parse()
        .map_err(|error: kelson_model::id::ParseIdError| Failure::bad(error.to_string()))?;
    let state = reads::state(&kernel, Freshness::Linearizable).await?;
    let agent = state.tasks.get(task).map(|task| task.agent());
    if let Some((member, address)) = agent.and_then(|agent| kernel.attached_elsewhere(agent))
        && may_go_on(&request)
    {
        return hand_on(&kernel, member, &address, request).await;
    }
    if let Some(object) = state.tasks.get(task).map(|it| it.object().clone()) {
        audit.record(&kernel, &who, Read::Logs(object)).await;
    }
    let headers = request.headers();
    let query = LogQuery {
        task,
        stream,
        tail: asked.tail,
        filter: kelson_proto::v1::LogFilter {
            lines: asked.lines,
            since_ms: asked.since_time.map(|SinceTime(time)| time.0),
            timestamps: asked.timestamps,
        },
        follow: asked.follow.unwrap_or(false),
    };
    let has_trailers = headers
        .get(header::TE)
        .and_then(|te| te.to_str().ok())
        .is_some_and(|te| te.contains("trailers"));
    let body = open_log(&kernel, query, has_trailers)
        .await
        .map_err(|error| {
            let status = match &error {
                LogError::NoTask(_) => StatusCode::NOT_FOUND,
                LogError::Unsupported(_) | LogError::Failed(Fault::NoTimes, _) => {
                    StatusCode::NOT_IMPLEMENTED
                }
                LogError::Failed(Fault::NotKept, _) => StatusCode::GONE,
                LogError::Failed(Fault::NotNow, _) => StatusCode::CONFLICT,
                LogError::Failed(Fault::NoStream, _) => StatusCode::BAD_REQUEST,
            };
            Failure(status, error.refusal())
        })?;
    let content = (header::CONTENT_TYPE, "application/octet-stream");
    let trailer = (header::TRAILER, TRAILER);
    Ok(([content, trailer], body.truncation(), Body::new(body)).into_response())
}

async fn watch_rows(Shared(kernel): Shared<Kernel>, asked: Asked) -> Answered {
    let namespace = asked.namespace()?;
    let kinds: Vec<String> = asked
        .kinds
        .iter()
        .flat_map(|kinds| kinds.split(','))
        .filter(|kind| !kind.is_empty())
        .map(str::to_owned)
        .collect();
    if let Some(unknown) = kinds
        .iter()
        .find(|kind| !watch::KINDS.contains(&kind.as_str()))
    {
        return Err(Failure::bad(format!(
            "there are no rows of kind '{unknown}'; there are {}",
            watch::KINDS.join(", ")
        )));
    }
    let token = watch::Token {
        index: asked.resume.unwrap_or(0),
        cluster: asked.cluster.unwrap_or_default(),
    };
    let wanted = watch::Wanted {
        kinds,
        namespace,
        is_brief: false,
    };
    let opened = watch::open_watch(&kernel, wanted, token).await;
    let opened = opened.map_err(|error| Failure::leaderless(error.to_string()))?;
    let cluster = json!(kernel.state().cluster).to_string();
    let batches = ReceiverStream::new(opened);
    let lines = batches.map(move |batch| {
        Ok::<_, std::convert::Infallible>(Bytes::from(batch.into_line(&cluster)))
    });
    Ok((
        [(header::CONTENT_TYPE, "application/jsonl")],
        Body::from_stream(lines),
    )
        .into_response())
}

async fn info(Shared(kernel): Shared<Kernel>) -> Answered {
    let state = kernel.state();
    let hash = kernel.checkpoints().hash_of(state.clone()).await;
    reply(MemberInfo {
        cluster: state.cluster.clone(),
        version: crate::version().to_owned(),
        index: state.index,
        term: kernel.member().term(),
        state_hash: hash.to_string(),
        member: kernel.member().id(),
        data_dir: kernel.config().data_dir.clone(),
        repository: kernel.config().repository.clone(),
    })
}
