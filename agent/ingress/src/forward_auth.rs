//! Asks an authentication service about each request. It gets the headers that services written
//! for nginx or Traefik expect, and no body.

use std::io;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::time::Duration;

use http::header::{CONTENT_LENGTH, CONTENT_TYPE, EXPECT, HOST, SET_COOKIE};
use http::{HeaderName, HeaderValue, Request, Response, StatusCode};
use http_body_util::{BodyExt as _, Limited};
use hyper::body::Bytes;
use kelson_model::discovery::ScopedName;
use kelson_model::object::Namespace;
use kelson_model::route_access::{self, AuthUrl};
use kelson_model::route_filters::BackendTls;
use kelson_trust::{BackendConnector, HttpClient, HttpStream};
use percent_encoding::{NON_ALPHANUMERIC, utf8_percent_encode};
use tokio::net::TcpStream;
use tokio::time::timeout;

use crate::balancer::{Balancer, PortRef, UpstreamKey, Upstreams};
use crate::body::RequestBody;
use crate::forward::{Forward, Forwarder};
use crate::origin::Origin;
use crate::rejection::Rejection;
use crate::response::{ResponseBody, redirect};
use crate::{dialer, headers, path};

const TIMEOUT: Duration = Duration::from_secs(10);
/// A denial can carry a sign-in page.
const MAX_BODY_BYTES: usize = 1 << 20;

pub(crate) struct ForwardAuth {
    server: Server,
    host: String,
    target: String,
    copied: Vec<HeaderName>,
    sign_in: Option<String>,
    /// Limits the log to one line for each outage.
    is_failing: AtomicBool,
}

enum Server {
    Cluster(Balancer),
    External(Box<HttpClient>),
}

impl ForwardAuth {
    pub(crate) fn new(
        namespace: &Namespace,
        spec: &route_access::ForwardAuth,
        upstreams: &mut Upstreams<'_>,
    ) -> Self {
        let (server, host, target) = match spec.url.as_deref().and_then(AuthUrl::parse) {
            Some(url) => (
                Server::at(url, namespace, upstreams),
                url.authority.to_owned(),
                url.target,
            ),
            None => {
                let balancer = Balancer::for_backends(
                    namespace,
                    spec.backend().into_iter(),
                    None,
                    None,
                    upstreams,
                );
                let service = ScopedName {
                    namespace: namespace.clone(),
                    name: spec.service.clone().unwrap_or_default(),
                };
                (
                    Server::Cluster(balancer),
                    service.host_name(),
                    spec.path.as_deref().unwrap_or("/"),
                )
            }
        };
        Self {
            server,
            host,
            target: target.to_owned(),
            copied: spec
                .copy_headers
                .iter()
                .filter_map(|it| it.parse().ok())
                .collect(),
            sign_in: spec.sign_in.clone(),
            is_failing: AtomicBool::default(),
        }
    }

    /// See [`crate::access::Guard::authenticate`].
    pub(crate) async fn check(
        &self,
        request: &mut Request<RequestBody>,
        origin: &Origin,
        cookies: &mut Vec<HeaderValue>,
        forwarder: &Forwarder,
    ) -> Result<Option<Response<ResponseBody>>, Rejection> {
        let url = format!(
            "{}://{}{}",
            origin.scheme(),
            origin.authority,
            path::target(request.uri())
        );
        let question = self
            .question(request, origin, &url)
            .map_err(|_| Rejection::BadPath)?;
        let answer = match timeout(TIMEOUT, self.server.ask(question, forwarder)).await {
            Ok(Ok(it)) if !(200..500).contains(&it.status().as_u16()) => {
                Err(format!("status {}", it.status()))
            }
            Ok(answer) => answer,
            Err(elapsed) => Err(elapsed.to_string()),
        };
        if let (false, Err(error)) = (self.is_failing.swap(answer.is_err(), Relaxed), &answer) {
            tracing::warn!(host = self.host, %error, "an authentication service has failed");
        }
        let (mut head, body) = answer.map_err(|_| Rejection::AuthUnavailable)?.into_parts();
        headers::remove_hop_by_hop(&mut head.headers);
        cookies.extend(head.headers.get_all(SET_COOKIE).iter().cloned());
        head.headers.remove(SET_COOKIE);
        if head.status.is_success() {
            for name in &self.copied {
                headers::remove_spellings(request.headers_mut(), name);
                for value in head.headers.get_all(name) {
                    request.headers_mut().append(name, value.clone());
                }
            }
            return Ok(None);
        }
        let may_sign_in =
            head.status == StatusCode::UNAUTHORIZED && !headers::is_grpc(request.headers());
        if let Some(page) = self.sign_in.as_ref().filter(|_| may_sign_in) {
            let separator = if page.contains('?') { '&' } else { '?' };
            let location = format!(
                "{page}{separator}rd={}",
                utf8_percent_encode(&url, NON_ALPHANUMERIC)
            );
            return redirect(StatusCode::FOUND, location, "sign-in is required\n").map(Some);
        }
        head.headers.remove(CONTENT_LENGTH);
        let mut denial = Response::new(ResponseBody::Local(Some(body)));
        (*denial.status_mut(), *denial.headers_mut()) = (head.status, head.headers);
        Ok(Some(denial))
    }

    fn question(
        &self,
        request: &Request<RequestBody>,
        origin: &Origin,
        url: &str,
    ) -> http::Result<Request<Bytes>> {
        let mut question = Request::get(self.target.as_str()).body(Bytes::new())?;
        let fields = question.headers_mut();
        fields.clone_from(request.headers());
        for name in [CONTENT_LENGTH, CONTENT_TYPE, EXPECT] {
            fields.remove(name);
        }
        headers::join_cookies(fields);
        let (method, target) = (request.method().as_str(), path::target(request.uri()));
        // These decide what is authorized, so not even a trusted proxy may pass them on.
        for (name, value) in [
            (HOST, self.host.as_str()),
            (headers::FORWARDED_HOST, origin.authority.as_str()),
            (HeaderName::from_static("x-forwarded-method"), method),
            (HeaderName::from_static("x-forwarded-uri"), target),
            (HeaderName::from_static("x-original-method"), method),
            (HeaderName::from_static("x-original-uri"), target),
            (HeaderName::from_static("x-original-url"), url),
        ] {
            headers::remove_spellings(fields, &name);
            fields.insert(name, HeaderValue::from_bytes(value.as_bytes())?);
        }
        Ok(question)
    }
}

impl Server {
    fn at(url: AuthUrl<'_>, namespace: &Namespace, upstreams: &mut Upstreams<'_>) -> Self {
        let tls = url.is_tls.then(BackendTls::default);
        if let Some(service) = url.service(namespace) {
            let key = UpstreamKey {
                port: PortRef::Number(url.port),
                subset: None,
                tls,
            };
            return Self::Cluster(Balancer::new(vec![(1, upstreams(service, key))]));
        }
        let tls = tls.map(|it| BackendConnector::new(&it, url.host));
        let address = (url.host.to_owned(), url.port);
        Self::External(Box::new(HttpClient::keep_alive(move || {
            dial(address.clone(), tls.clone())
        })))
    }

    async fn ask(
        &self,
        request: Request<Bytes>,
        forwarder: &Forwarder,
    ) -> Result<Response<Bytes>, String> {
        let balancer = match self {
            Self::Cluster(balancer) => balancer,
            Self::External(client) => {
                if let Ok(response) = client.fetch(request.clone(), MAX_BODY_BYTES).await {
                    return Ok(response);
                }
                // The server may have closed an idle connection.
                return client
                    .fetch(request, MAX_BODY_BYTES)
                    .await
                    .map_err(|it| it.to_string());
            }
        };
        let mut in_flight = None;
        let forward = Forward {
            balancer,
            preferred: None,
            timeout: None,
            interim: None,
            observation: None,
            in_flight: &mut in_flight,
        };
        let sent = forward
            .send(&mut request.map(|_| RequestBody::default()), forwarder)
            .await;
        let (response, _) = sent.map_err(|it| format!("{it:?}"))?;
        let (head, body) = response.into_parts();
        let body = Limited::new(body, MAX_BODY_BYTES)
            .collect()
            .await
            .map_err(|it| it.to_string())?;
        Ok(Response::from_parts(head, body.to_bytes()))
    }
}

async fn dial(
    address: (String, u16),
    tls: Option<Result<BackendConnector, String>>,
) -> io::Result<Box<dyn HttpStream>> {
    let socket = TcpStream::connect(address).await?;
    dialer::configure(&socket)?;
    match tls.transpose().map_err(io::Error::other)? {
        Some(tls) => tls.connect(Box::new(socket), false).await,
        None => Ok(Box::new(socket)),
    }
}
