//! Validates, routes and admits a request, and answers those that reach no backend.

use std::borrow::Cow;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;

use http::header::{ALLOW, CACHE_CONTROL, CONNECTION, HOST, MAX_FORWARDS, SET_COOKIE};
use http::uri::Authority;
use http::{HeaderValue, Method, Request, Response, StatusCode, Uri, Version};
use hyper::upgrade::{self, OnUpgrade};
use hyper_util::rt::TokioIo;
use kelson_agent_catalog::InFlight;

use crate::body::RequestBody;
use crate::client::Client;
use crate::exchange::{Exchange, Outgoing};
use crate::forward::Forward;
use crate::origin::Origin;
use crate::rate_limit::Slot;
use crate::rejection::Rejection;
use crate::response::{ResponseBody, into_grpc_status, redirect, rejected, text};
use crate::table::{Matched, Table};
use crate::telemetry::Observation;
use crate::translate::{Hop, has_transfer_coding};
use crate::{filters, headers, path};

/// The path at which load balancers check an ingress, for any host.
pub const HEALTH_PATH: &str = "/.kelson/health";
const CHALLENGE_PREFIX: &str = "/.well-known/acme-challenge/";
/// A request ID, `Via` and four forwarding headers.
const ADDED_HEADERS: usize = 6;

pub(crate) async fn handle(
    mut request: Request<RequestBody>,
    mut exchange: Exchange,
) -> Response<Outgoing> {
    let (is_http1, is_head) = (
        request.version() < Version::HTTP_2,
        request.method() == Method::HEAD,
    );
    let is_grpc = !is_http1 && headers::is_grpc(request.headers());
    let upload = request.body().upload();
    exchange.client.shared.requests.fetch_add(1, Relaxed);
    // If this fails, the map grows step by step.
    let _ = request.headers_mut().try_reserve(ADDED_HEADERS);
    let (peer, config) = (&exchange.client.peer, &exchange.client.shared.config);
    exchange
        .observation
        .begin_request(&mut request, peer, config);
    // Borrowed, because each async function that owns it adds two copies to the future.
    let response = route(&mut request, &mut exchange).await;
    drop(request);
    let mut response = response.unwrap_or_else(|it| reject(it, &mut exchange));
    exchange.observation.return_id(response.headers_mut());
    exchange.observation.respond(&response, is_grpc);
    let client = &exchange.client;
    if is_grpc && let ResponseBody::Local(text) = response.body_mut() {
        let message = text.take().unwrap_or_default();
        into_grpc_status(&mut response, &message);
    }
    if is_head && let ResponseBody::Local(text) = response.body_mut() {
        *text = None;
    }
    // The rest of the body may never be read, so the client must not plan on another request.
    let is_early = upload.is_some_and(|it| !it.is_finished.load(Relaxed));
    let is_last = is_early || response.status() == StatusCode::MISDIRECTED_REQUEST;
    if is_http1 && (is_last || client.shared.is_draining.load(Relaxed)) {
        client.stream.lingers.store(is_early, Relaxed);
        response
            .headers_mut()
            .entry(CONNECTION)
            .or_insert(HeaderValue::from_static("close"));
    }
    exchange.set_waiting(false);
    response.map(|it| Outgoing(it, exchange))
}

fn reject(rejection: Rejection, exchange: &mut Exchange) -> Response<ResponseBody> {
    let (client, observation) = (&exchange.client, &mut exchange.observation);
    observation.set_meter(&client.shared.recorder.unmatched);
    observation.set_outcome(rejection.outcome());
    let response = rejected(rejection);
    client
        .shared
        .failures
        .fetch_add(response.status().is_server_error().into(), Relaxed);
    response
}

async fn route(
    request: &mut Request<RequestBody>,
    exchange: &mut Exchange,
) -> Result<Response<ResponseBody>, Rejection> {
    let forwarded_for = request.headers_mut().remove(headers::MOVED_HOST);
    let (client, path) = (&exchange.client, request.uri().path());
    // Before validation, because many load balancers send no Host.
    if path == HEALTH_PATH {
        return Ok(answer_health(client));
    }
    if path == "*" && request.method() == Method::OPTIONS {
        return Ok(answer_as_server(StatusCode::OK));
    }
    let trusted = &client.shared.config.trusted_proxies;
    let origin = Origin {
        authority: validate(request, client)?,
        is_https: headers::is_https(request.headers(), &client.peer),
        source: headers::source(request.headers(), &client.peer, trusted),
    };
    let (matched, moved_host) = {
        let (table, name) = (
            client.shared.table.load(),
            lower_case(origin.authority.host()),
        );
        let host = table.matches(&name).next();
        // A forwarded client has the old ingress's address, which other hosts may allow.
        let admitted = client.peer.moved_host.as_deref().map(str::as_bytes);
        let admitted = admitted.or(forwarded_for.as_ref().map(HeaderValue::as_bytes));
        if admitted.is_some_and(|only| host.is_none_or(|it| it.pattern.as_bytes() != only)) {
            return Err(Rejection::Misdirected);
        }
        let host = host.ok_or(Rejection::NoRoute)?;
        if client.peer.is_tls && host.passthrough.is_some() {
            client.misdirected.notify_one();
            return Err(Rejection::Misdirected);
        }
        if host.uses_acme
            && let Some(token) = path.strip_prefix(CHALLENGE_PREFIX)
        {
            return answer_challenge(token, client);
        }
        let matched = host.find(request)?;
        exchange.observation.set_meter(&matched.rule.meter);
        matched
            .guards
            .iter()
            .try_for_each(|it| it.check_source(origin.source))
            .inspect_err(|_| exchange.observation.intend(&matched.rule.balancer))?;
        if !origin.is_https
            && (matched.has_credentials
                || matched.requires_tls && enforces_https(&table, &name, client))
        {
            return redirect_to_https(&origin.authority, request.uri(), client);
        }
        let moved = host.passthrough.is_some();
        let moved = moved.then(|| HeaderValue::from_str(&host.pattern));
        (matched, moved.transpose().map_err(|_| Rejection::BadHost)?)
    };
    let mut cookies = Vec::new();
    let response = serve(
        request,
        &matched,
        moved_host,
        &origin,
        &mut cookies,
        exchange,
    )
    .await;
    let mut response = response.unwrap_or_else(|it| reject(it, exchange));
    exchange.observation.intend(&matched.rule.balancer);
    // Before the rule's filter, which can remove it.
    exchange.observation.return_id(response.headers_mut());
    matched.rule.response_headers.apply(response.headers_mut());
    for cookie in cookies {
        response.headers_mut().append(SET_COOKIE, cookie);
    }
    Ok(response)
}

/// A site that gains TLS stays on plain HTTP until HTTPS works.
fn enforces_https(table: &Table, name: &str, client: &Client) -> bool {
    let (shared, name) = (&client.shared, name.trim_end_matches('.'));
    let routes = table.matches(name).flat_map(|it| &it.tls_routes);
    table
        .matches(name)
        .next()
        .is_some_and(|it| shared.certificates.is_secured(&it.pattern))
        || match shared.tls_port.load(Relaxed) {
            // A load balancer terminates TLS.
            0 => !shared.config.trusted_proxies.is_empty(),
            _ => shared.certificates.should_redirect(name, routes),
        }
}

async fn serve(
    request: &mut Request<RequestBody>,
    matched: &Matched,
    moved_host: Option<HeaderValue>,
    origin: &Origin,
    cookies: &mut Vec<HeaderValue>,
    exchange: &mut Exchange,
) -> Result<Response<ResponseBody>, Rejection> {
    let (rule, client) = (&matched.rule, &exchange.client);
    let (passwords, forwarder) = (&client.shared.passwords, &client.shared.forwarder);
    let hop = Hop::take(request, &origin.authority, &client.peer)?;
    for name in rule.identity_headers.iter() {
        headers::remove_spellings(request.headers_mut(), name);
    }
    for guard in &matched.guards {
        exchange.slots.extend(guard.throttle(origin.source)?);
        request
            .body_mut()
            .limit(guard.max_body_size.unwrap_or(u64::MAX))?;
        // Boxed to keep the future of the common case small.
        if guard.authenticates()
            && let Some(denial) =
                Box::pin(guard.authenticate(request, origin, cookies, passwords, forwarder)).await?
        {
            return Ok(denial);
        }
    }
    if let Some(spec) = &rule.spec.redirect {
        return filters::redirect(spec, rule.spec.prefix(), origin, request.uri());
    }
    if let Some(response) = count_hop(request) {
        return Ok(response);
    }
    let upgraded = hop.is_websocket.then(|| upgrade::on(&mut *request));
    let session = rule
        .sticky
        .as_ref()
        .and_then(|it| it.backend(request.headers(), &rule.balancer));
    hop.translate_request(request, rule, &exchange.interim)?;
    // After the hop-by-hop headers are removed, among which a client could name it.
    if let Some(host) = moved_host {
        let added = request.headers_mut().try_insert(headers::MOVED_HOST, host);
        added.map_err(|_| Rejection::BadHost)?;
    }
    let forward = Forward {
        balancer: &rule.balancer,
        preferred: session.as_ref(),
        timeout: rule.timeout(hop.is_grpc),
        interim: Some(&exchange.interim),
        observation: Some(&mut exchange.observation),
        in_flight: &mut exchange.in_flight,
    };
    let (mut response, backend) = forward.send(request, forwarder).await?;
    if let Some(sticky) = &rule.sticky
        && session.is_none_or(|it| it.task != backend.task)
    {
        cookies.extend(sticky.cookie(&backend, origin.is_https));
    }
    hop.translate_response(&mut response)?;
    if response.status() == StatusCode::SWITCHING_PROTOCOLS {
        let upgraded = upgraded.ok_or(Rejection::BackendFailed)?;
        client.stream.is_opaque.store(true, Relaxed);
        let slots = std::mem::take(&mut exchange.slots);
        let mut observation = std::mem::take(&mut exchange.observation);
        observation.return_id(response.headers_mut());
        observation.establish(Some(response.status().as_u16()));
        let in_flight = exchange
            .in_flight
            .take()
            .unwrap_or_else(|| backend.meter.begin(Some(backend.task)));
        tokio::spawn(tunnel(
            upgraded,
            upgrade::on(&mut response),
            Arc::clone(client),
            (slots, observation, in_flight),
        ));
        headers::set_websocket(response.headers_mut());
        return Ok(response.map(|_| ResponseBody::Local(None)));
    }
    Ok(response.map(ResponseBody::Proxied))
}

/// Decrements `Max-Forwards`, or answers if it is zero (RFC 9110, section 7.6.2).
fn count_hop(request: &mut Request<RequestBody>) -> Option<Response<ResponseBody>> {
    let status = match *request.method() {
        Method::OPTIONS => StatusCode::OK,
        // An echo would reveal cookies and credentials.
        Method::TRACE => StatusCode::METHOD_NOT_ALLOWED,
        _ => return None,
    };
    let value = request.headers_mut().get_mut(MAX_FORWARDS)?;
    let Some(left) = value.to_str().ok()?.parse::<u64>().ok()?.checked_sub(1) else {
        return Some(answer_as_server(status));
    };
    *value = left.into();
    None
}

fn answer_as_server(status: StatusCode) -> Response<ResponseBody> {
    let mut response = Response::new(ResponseBody::Local(None));
    *response.status_mut() = status;
    let methods = HeaderValue::from_static("GET, HEAD, POST, PUT, PATCH, DELETE, OPTIONS");
    response.headers_mut().insert(ALLOW, methods);
    response
}

fn answer_health(client: &Client) -> Response<ResponseBody> {
    let mut response = match *client.shared.health.borrow() {
        Ok(state) => text(StatusCode::OK, format!("{state}\n")),
        Err(cause) => text(StatusCode::SERVICE_UNAVAILABLE, format!("{cause}\n")),
    };
    response
        .headers_mut()
        .insert(CACHE_CONTROL, HeaderValue::from_static("no-store"));
    response
}

/// Rejects what a backend could read differently than the ingress, and returns the authority.
fn validate(request: &Request<RequestBody>, client: &Client) -> Result<Authority, Rejection> {
    if client.peer.lacks_proxy_header {
        return Err(Rejection::NoProxyHeader);
    }
    if request.method() == Method::CONNECT {
        return Err(Rejection::Connect);
    }
    if has_transfer_coding(request.headers()) {
        return Err(Rejection::TransferCoding);
    }
    let path = request.uri().path();
    if !path.starts_with('/') || path::has_dot_segment(path) {
        return Err(Rejection::BadPath);
    }
    let mut hosts = request.headers().get_all(HOST).iter();
    let authority = match (request.uri().authority(), hosts.next(), hosts.next()) {
        (Some(authority), _, None) => Some(authority.clone()),
        (None, Some(host), None) => Authority::try_from(host.as_bytes()).ok(),
        (None, None, _) if request.version() == Version::HTTP_10 => {
            client.peer.local.to_string().parse().ok()
        }
        _ => None,
    };
    let is_plain = |it: &Authority| {
        !it.as_str().contains('@')
            && !it.host().contains("..")
            && (it.as_str() == it.host() || it.port().is_some())
    };
    authority.filter(is_plain).ok_or(Rejection::BadHost)
}

fn lower_case(name: &str) -> Cow<'_, str> {
    match name.bytes().any(|it| it.is_ascii_uppercase()) {
        true => name.to_ascii_lowercase().into(),
        false => name.into(),
    }
}

/// Answers any well-formed token, so no node needs to learn about an order. The answer is of use
/// only to the holder of the account's key.
fn answer_challenge(token: &str, client: &Client) -> Result<Response<ResponseBody>, Rejection> {
    let is_token = token
        .bytes()
        .all(|it| it.is_ascii_alphanumeric() || matches!(it, b'-' | b'_'));
    let thumbprint = client.shared.certificates.thumbprint().filter(|_| is_token);
    Ok(text(
        StatusCode::OK,
        format!("{token}.{}", thumbprint.ok_or(Rejection::NoRoute)?),
    ))
}

fn redirect_to_https(
    authority: &Authority,
    uri: &Uri,
    client: &Client,
) -> Result<Response<ResponseBody>, Rejection> {
    // A client that used the default port may have come through a port mapping.
    let port = match (authority.port_u16(), client.shared.tls_port.load(Relaxed)) {
        (None | Some(80), _) | (_, 0 | 443) => String::new(),
        (_, port) => format!(":{port}"),
    };
    let location = format!("https://{}{port}{}", authority.host(), path::target(uri));
    redirect(
        StatusCode::PERMANENT_REDIRECT,
        location,
        "this host requires HTTPS\n",
    )
}

async fn tunnel(
    front: OnUpgrade,
    back: OnUpgrade,
    client: Arc<Client>,
    _held: (Vec<Slot>, Observation, InFlight),
) {
    let copy = async {
        let (front, back) = tokio::try_join!(front, back).map_err(std::io::Error::other)?;
        let (mut front_in, mut front_out) = tokio::io::split(TokioIo::new(front));
        let (mut back_in, mut back_out) = tokio::io::split(TokioIo::new(back));
        // WebSocket has its own closing handshake, so a half-closed tunnel is of no use.
        tokio::select! {
            ended = tokio::io::copy(&mut front_in, &mut back_out) => ended?,
            ended = tokio::io::copy(&mut back_in, &mut front_out) => ended?,
        };
        tokio::io::AsyncWriteExt::shutdown(&mut front_out).await
    };
    tokio::select! {
        ended = copy => tracing::debug!(?ended, "a WebSocket tunnel has closed"),
        () = client.aborted() => {}
    }
}
