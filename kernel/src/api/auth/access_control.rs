//! Authorizes each API request against the table of routes and roles.
//!
//! *Flow:* the caller is identified by a client certificate or a bearer token. Each request is
//! checked against the state's access rules before its handler runs. Writes are checked again when
//! they are proposed (`proposals.rs`). *Guarantees:* routes missing from the table are denied.
//! *Assumes:* a plaintext listener is reachable only from this node, and its clients have full
//! access.

use axum::extract::{ConnectInfo, Query, Request, State as Shared};
use axum::http::{HeaderMap, HeaderName, HeaderValue, Method, StatusCode, Uri, header};
use axum::middleware::Next;
use axum::response::{IntoResponse, Response};
use kelson_model::access::Role;
use kelson_model::code::Code;
use kelson_model::id::TaskId;
use kelson_model::object::Namespace;
use kelson_model::request::Refusal;
use kelson_state::State;
use kelson_state::authz::{AccessScope, Authorizer, Requester};
use serde::Deserialize;

use crate::api::auth::authentication::authenticate;
use crate::api::auth::revocation;
use crate::api::auth::revocation::AccessPermit;
use crate::api::connections::{ConnectionAuth, ConnectionPeer};
use crate::api::http::HttpError;
use crate::handle::kernel::Kernel;

/// Carries the original caller when one member forwards a request to another.
const CALLER_HEADER: HeaderName = HeaderName::from_static("kelson-asker");
/// How much of a denied request's body is read, and for how long.
const MAX_DENIED_BODY: usize = 16 << 10;
const DENIED_BODY_TIMEOUT: std::time::Duration = std::time::Duration::from_millis(250);

/// How a route's authorization scope is derived from its URI.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Scope {
    /// The data has no owner, or the handler checks the scope after parsing the request.
    Unscoped,
    /// The whole cluster.
    Cluster,
    /// The given namespace, or else the whole cluster.
    Namespace,
    /// An object in the given namespace, or else in the default namespace.
    Object,
    /// The given object, or else the given namespace, or else the whole cluster.
    MaybeObject,
    /// The given task.
    Task,
}

/// A route, its accepted roles (any one suffices) and its scope.
struct Route {
    path: &'static str,
    roles: &'static [Role],
    /// The accepted roles for methods other than GET and HEAD.
    write_roles: &'static [Role],
    scope: Scope,
}

const fn route(path: &'static str, roles: &'static [Role], scope: Scope) -> Route {
    Route {
        path,
        roles,
        write_roles: roles,
        scope,
    }
}

const PUBLIC: &[Role] = &[];
const READER: &[Role] = &[Role::Reader];
const OPERATOR: &[Role] = &[Role::Operator];
const ADMIN: &[Role] = &[Role::Admin];
pub(crate) const AGENT: &[Role] = &[Role::Agent];
const MEMBER: &[Role] = &[Role::Member];
/// Readers, and agents that fetch their tasks' files.
const READER_OR_AGENT: &[Role] = &[Role::Reader, Role::Agent];

/// All routes of the API, of HTTP and of gRPC.
const ROUTES: &[Route] = &[
    route("/healthz", PUBLIC, Scope::Unscoped),
    route("/readyz", PUBLIC, Scope::Unscoped),
    route("/metrics", READER, Scope::Cluster),
    route("/v1/status", READER, Scope::Namespace),
    route("/v1/tasks", READER, Scope::Namespace),
    route("/v1/task", READER, Scope::Task),
    route("/v1/overview", READER, Scope::Namespace),
    // The handler filters the results by the caller's roles.
    route("/v1/search", READER, Scope::Unscoped),
    route("/v1/map", READER, Scope::Cluster),
    route("/v1/changes", READER, Scope::Unscoped),
    route("/v1/openapi.json", READER, Scope::Unscoped),
    route("/v1/agents", READER, Scope::Cluster),
    route("/v1/namespaces", READER, Scope::Namespace),
    route("/v1/endpoints", READER, Scope::MaybeObject),
    route("/v1/endpoints/prometheus", READER, Scope::MaybeObject),
    route("/v1/virtual-ips", READER, Scope::Namespace),
    route("/v1/backups", READER, Scope::Namespace),
    // As with `exec`, which can run the same dump.
    route("/v1/backups/dump", OPERATOR, Scope::Namespace),
    route("/v1/backups/status", READER, Scope::Namespace),
    route("/v1/volumes", READER, Scope::Namespace),
    route("/v1/volumes/transfers", READER, Scope::Namespace),
    route("/v1/volumes/restorable", READER, Scope::Namespace),
    route("/v1/plan/restore", OPERATOR, Scope::Namespace),
    Route {
        path: "/v1/members",
        roles: READER,
        write_roles: ADMIN,
        scope: Scope::Cluster,
    },
    route("/v1/frameworks", READER, Scope::Cluster),
    route("/v1/frameworks/reset", OPERATOR, Scope::Cluster),
    route("/v1/frameworks/logs", READER, Scope::Cluster),
    route("/v1/frameworks/usage", READER, Scope::Cluster),
    // The handler checks the namespace in the body.
    route("/v1/frameworks/query", READER, Scope::Unscoped),
    route("/v1/frameworks/recording", OPERATOR, Scope::Cluster),
    route("/v1/frameworks/call", OPERATOR, Scope::Namespace),
    route("/v1/pools", READER, Scope::Cluster),
    route("/v1/rebalance", READER, Scope::Cluster),
    route("/v1/history", READER, Scope::Namespace),
    // The handler also checks the scope of the source.
    route("/v1/history/rollback", READER, Scope::Namespace),
    route("/v1/object/record", READER, Scope::Object),
    route("/v1/plan/undo", READER, Scope::Object),
    route("/v1/git/branches", READER, Scope::Cluster),
    route("/v1/git/commits", READER, Scope::Cluster),
    route("/v1/git/diff", READER, Scope::Cluster),
    route("/v1/git/plan", READER, Scope::Cluster),
    route("/v1/packages", READER, Scope::Unscoped),
    route("/v1/packages/instances", READER, Scope::Cluster),
    route("/v1/packages/plan", READER, Scope::Cluster),
    route("/v1/packages/install", OPERATOR, Scope::Cluster),
    route("/v1/sources", READER, Scope::Namespace),
    route("/v1/clusters", READER, Scope::Cluster),
    route("/v1/clusters/report", READER, Scope::Cluster),
    route("/v1/clusters/certificates", READER, Scope::Cluster),
    route("/v1/drift", READER, Scope::Namespace),
    route("/v1/events", READER, Scope::MaybeObject),
    route("/v1/objects", READER, Scope::Namespace),
    route("/v1/object", READER, Scope::Object),
    route("/v1/object/dependencies", READER, Scope::Object),
    route("/v1/why", READER, Scope::Object),
    route("/v1/fetch", READER, Scope::Object),
    route("/v1/kinds", READER, Scope::Unscoped),
    route("/v1/client", READER, Scope::Unscoped),
    // Each command is authorized separately.
    route("/v1/requests", READER, Scope::Unscoped),
    route("/v1/images/resolve", READER, Scope::Object),
    route("/v1/images/prefetch", OPERATOR, Scope::Object),
    route("/v1/plan", READER, Scope::Namespace),
    route("/v1/plan/loss", READER, Scope::Cluster),
    route("/v1/plan/move", READER, Scope::Cluster),
    route("/v1/plan/arrival", READER, Scope::Cluster),
    route("/v1/logs", READER, Scope::Task),
    route("/v1/logs/socket", READER, Scope::Task),
    route("/v1/exec", OPERATOR, Scope::Task),
    route("/v1/port-forward", OPERATOR, Scope::Task),
    route("/v1/timeline", READER, Scope::MaybeObject),
    route("/v1/metrics/history", READER, Scope::MaybeObject),
    route("/v1/metrics/recommendations", READER, Scope::MaybeObject),
    route("/v1/access-log", READER, Scope::MaybeObject),
    route("/v1/usage", READER, Scope::MaybeObject),
    route("/v1/usage/total", READER, Scope::MaybeObject),
    route("/v1/watch", READER, Scope::Namespace),
    route("/v1/info", READER, Scope::Unscoped),
    route("/v1/snapshot", ADMIN, Scope::Cluster),
    route("/v1/snapshot/keys", ADMIN, Scope::Cluster),
    route("/v1/authorities", PUBLIC, Scope::Unscoped),
    route("/v1/authorities/followed", AGENT, Scope::Unscoped),
    route("/v1/authorities/key", MEMBER, Scope::Cluster),
    Route {
        path: "/v1/ca",
        roles: READER,
        write_roles: ADMIN,
        scope: Scope::Unscoped,
    },
    Route {
        path: "/v1/workload-ca",
        roles: READER,
        write_roles: ADMIN,
        scope: Scope::Unscoped,
    },
    route("/v1/secrets/ring", MEMBER, Scope::Cluster),
    // The handler checks the secret's namespace.
    route("/v1/secrets/show", ADMIN, Scope::Unscoped),
    Route {
        path: "/v1/secrets/keys",
        roles: READER,
        write_roles: ADMIN,
        scope: Scope::Unscoped,
    },
    route("/v1/config", ADMIN, Scope::Cluster),
    route("/v1/audit", ADMIN, Scope::Cluster),
    route("/v1/audit/refused", ADMIN, Scope::Cluster),
    // The scope depends on the subject.
    route("/v1/access", ADMIN, Scope::Unscoped),
    route("/v1/access/check", READER, Scope::Unscoped),
    route("/v1/tokens", ADMIN, Scope::Unscoped),
    route("/v1/tokens/revoke", ADMIN, Scope::Unscoped),
    route("/v1/cluster", OPERATOR, Scope::Cluster),
    route("/v1/blobs", OPERATOR, Scope::Cluster),
    route("/v1/cluster/replacement", AGENT, Scope::Unscoped),
    route("/v1/cluster/program", AGENT, Scope::Unscoped),
    route("/v1/renew", AGENT, Scope::Unscoped),
    // The handler checks the join token.
    route("/v1/enrol", PUBLIC, Scope::Unscoped),
    route("/kelson.v1.Kernel/Begin", READER, Scope::Unscoped),
    // Each command is authorized separately.
    route("/kelson.v1.Kernel/Submit", READER, Scope::Unscoped),
    route("/kelson.v1.Kernel/Watch", READER, Scope::Cluster),
    route("/kelson.v1.Kernel/PutBlob", OPERATOR, Scope::Cluster),
    route("/kelson.v1.Kernel/GetBlob", READER_OR_AGENT, Scope::Cluster),
    route("/kelson.v1.Kernel/MissingBlobs", OPERATOR, Scope::Cluster),
    route("/kelson.v1.Agents/Session", AGENT, Scope::Unscoped),
    route("/kelson.v1.Agents/Rack", AGENT, Scope::Unscoped),
    route("/kelson.v1.Discovery/Watch", AGENT, Scope::Unscoped),
    route("/kelson.v1.Discovery/AwaitRemoval", AGENT, Scope::Unscoped),
    route("/kelson.v1.Discovery/AwaitProxies", MEMBER, Scope::Cluster),
    route("/kelson.v1.Discovery/ForwardLoad", MEMBER, Scope::Cluster),
    route("/kelson.v1.Configuration/Poll", AGENT, Scope::Unscoped),
    route("/kelson.v1.Secrets/Get", AGENT, Scope::Unscoped),
    route("/kelson.v1.Certificates/Issue", AGENT, Scope::Unscoped),
    route("/kelson.v1.Certificates/Poll", AGENT, Scope::Unscoped),
    // The Raft layer rejects removed members itself.
    route("/kelson.v1.Members/Append", MEMBER, Scope::Unscoped),
    route("/kelson.v1.Members/Beat", MEMBER, Scope::Unscoped),
    route("/kelson.v1.Members/Vote", MEMBER, Scope::Unscoped),
    route("/kelson.v1.Members/PreVote", MEMBER, Scope::Unscoped),
    route("/kelson.v1.Members/HandOver", MEMBER, Scope::Unscoped),
    route("/kelson.v1.Members/ReadIndex", MEMBER, Scope::Unscoped),
    route("/kelson.v1.Members/Greet", MEMBER, Scope::Unscoped),
    route("/kelson.v1.Members/SendSnapshot", MEMBER, Scope::Unscoped),
    route("/kelson.v1.Relay/Propose", MEMBER, Scope::Cluster),
    route("/kelson.v1.Relay/Hear", MEMBER, Scope::Cluster),
    // A dismissed leader must still be able to hand off its blobs.
    route("/kelson.v1.Relay/Hold", MEMBER, Scope::Unscoped),
    route("/kelson.v1.Relay/Hashes", MEMBER, Scope::Cluster),
    route("/kelson.v1.Relay/Rows", MEMBER, Scope::Cluster),
    route("/kelson.v1.Relay/Tunnel", MEMBER, Scope::Cluster),
    #[cfg(feature = "faults")]
    route("/v1/notes", OPERATOR, Scope::Cluster),
];

/// The query parameters that determine the scope.
#[derive(Debug, Default, Deserialize)]
#[serde(default)]
struct ScopeQuery {
    namespace: Option<String>,
    name: Option<String>,
    task: Option<String>,
}

fn resolve_scope(scope: Scope, uri: &Uri, state: &State) -> AccessScope {
    let Ok(Query(query)) = Query::<ScopeQuery>::try_from_uri(uri) else {
        return AccessScope::ClusterWide;
    };
    let named = query.namespace.as_ref().map(|text| text.parse());
    let of = |namespace: Result<Namespace, _>| {
        namespace.map_or(AccessScope::ClusterWide, AccessScope::In)
    };
    let object = |named: Option<Result<Namespace, _>>| {
        of(named.unwrap_or_else(|| Ok(Namespace::default_namespace())))
    };
    match scope {
        Scope::Unscoped => AccessScope::Unscoped,
        Scope::Cluster => AccessScope::ClusterWide,
        Scope::Object => object(named),
        Scope::MaybeObject if query.name.is_some() => object(named),
        Scope::Namespace | Scope::MaybeObject => named.map_or(AccessScope::ClusterWide, of),
        Scope::Task => {
            let task = query.task.and_then(|task| task.parse::<TaskId>().ok());
            AccessScope::for_task(state, task)
        }
    }
}

/// The accepted roles and the scope of a request.
fn required_access(method: &Method, uri: &Uri, state: &State) -> (&'static [Role], AccessScope) {
    // The web UI's static files and login contain no cluster data.
    if matches!(uri.path(), "/" | "/ui") || uri.path().starts_with("/ui/") {
        return (PUBLIC, AccessScope::Unscoped);
    }
    let Some(route) = ROUTES.iter().find(|route| route.path == uri.path()) else {
        // Deny unlisted routes. Only a caller with full access learns that a route does not exist.
        return (MEMBER, AccessScope::ClusterWide);
    };
    let reads = method == Method::GET || method == Method::HEAD;
    let roles = if reads {
        route.roles
    } else {
        route.write_roles
    };
    (roles, resolve_scope(route.scope, uri, state))
}

/// Replaces the credentials of a forwarded request with the authenticated caller.
pub(crate) fn set_forwarded_caller(who: &Requester, headers: &mut HeaderMap) {
    headers.remove(header::AUTHORIZATION);
    headers.remove(header::SEC_WEBSOCKET_PROTOCOL);
    let encoded = serde_json::to_vec(who).ok();
    let encoded = encoded.and_then(|encoded| HeaderValue::from_bytes(&encoded).ok());
    // A caller that cannot be encoded becomes anonymous.
    headers.insert(
        CALLER_HEADER,
        encoded.unwrap_or(HeaderValue::from_static("?")),
    );
}

/// Returns the original caller of a forwarded request. Only current members are trusted to set the
/// header.
fn forwarded_caller(rules: &Authorizer<'_>, who: Requester, headers: &HeaderMap) -> Requester {
    let may_impersonate = |_: &&HeaderValue| {
        rules
            .authorize(&who, MEMBER, &AccessScope::ClusterWide)
            .is_ok()
    };
    match headers.get(CALLER_HEADER).filter(may_impersonate) {
        Some(encoded) => {
            serde_json::from_slice(encoded.as_bytes()).unwrap_or(Requester::Anonymous(None))
        }
        None => who,
    }
}

fn is_grpc(headers: &HeaderMap) -> bool {
    let kind = headers.get(header::CONTENT_TYPE);
    kind.is_some_and(|kind| kind.as_bytes().starts_with(b"application/grpc"))
}

/// Middleware that denies a request or passes it to its handler with the authenticated caller.
pub(crate) async fn authorize_request(
    Shared(kernel): Shared<Kernel>,
    mut request: Request,
    next: Next,
) -> Response {
    let caller = request.extensions().get::<ConnectInfo<ConnectionPeer>>();
    let caller = caller.map(|ConnectInfo(caller)| caller.clone());
    let from = caller
        .as_ref()
        .map(|ConnectionPeer(peer)| peer.address.ip());
    let authorization = request.headers().get(header::AUTHORIZATION).cloned();
    let authorization = authorization.or_else(|| crate::api::websocket::bearer(request.headers()));
    let (who, unknown) = match authenticate(&kernel, caller, authorization).await {
        Ok(who) => {
            let state = kernel.state();
            let who = forwarded_caller(&kernel.rules(&state), who, request.headers());
            (who, None)
        }
        Err(refusal) => (Requester::Anonymous(from), Some(refusal)),
    };
    let (roles, place) = required_access(request.method(), request.uri(), &kernel.state());
    let is_grpc = is_grpc(request.headers());
    if let Err(refusal) = kernel.allow(&who, roles, &place) {
        let refusal = unknown.unwrap_or(refusal);
        kernel.record_denial(&who, request.uri().path(), &refusal);
        // An unread body resets an HTTP/2 stream, and some clients then discard the response.
        if request.headers().contains_key(header::CONTENT_LENGTH)
            && !request.headers().contains_key(header::EXPECT)
        {
            let body = axum::body::to_bytes(request.into_body(), MAX_DENIED_BODY);
            let _ = tokio::time::timeout(DENIED_BODY_TIMEOUT, body).await;
        }
        return denial_response(refusal, is_grpc);
    }
    // A public route does not authenticate the connection.
    if !roles.is_empty()
        && let Requester::Known(known) = &who
        && let Some(connection_auth) = request.extensions().get::<ConnectionAuth>()
    {
        connection_auth.record(&kernel, known);
    }
    request.extensions_mut().insert(who.clone());
    let response = next.run(request).await;
    let permit = AccessPermit {
        kernel,
        who,
        roles,
        place,
    };
    permit.guard(response, is_grpc)
}

/// Denies an agent access to another agent's data on a route that it may otherwise call.
pub(crate) fn deny(
    kernel: &Kernel,
    who: &Requester,
    route: &str,
    message: String,
) -> tonic::Status {
    let refusal = Refusal {
        code: Code::Denied.into(),
        message,
        hint: "an agent can act only for itself and its own tasks".to_owned(),
    };
    kernel.record_denial(who, route, &refusal);
    tonic::Status::permission_denied(refusal.message)
}

/// Renders a denial as a gRPC status or an HTTP response.
fn denial_response(refusal: Refusal, is_grpc: bool) -> Response {
    if is_grpc {
        return revocation::grpc_status(&refusal).into_http();
    }
    if refusal.code != Code::Unauthenticated {
        return HttpError::from_refusal(StatusCode::FORBIDDEN, refusal).into_response();
    }
    let challenge = [(header::WWW_AUTHENTICATE, "Bearer realm=\"kelson\"")];
    (
        challenge,
        HttpError::from_refusal(StatusCode::UNAUTHORIZED, refusal),
    )
        .into_response()
}

#[cfg(test)]
#[path = "access_control_tests.rs"]
mod tests;
