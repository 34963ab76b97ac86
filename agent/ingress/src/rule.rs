//! A Route and its rules, compiled for matching.

use std::sync::Arc;
use std::time::Duration;

use http::header::{AUTHORIZATION, COOKIE};
use http::{HeaderName, HeaderValue, Method, Request};
use kelson_model::discovery::ScopedName;
use kelson_model::route::{self, RouteSpec};

use crate::access::{Guard, USER_HEADER};
use crate::balancer::{Balancer, Upstreams};
use crate::body::RequestBody;
use crate::filters::{HeaderChanges, fields};
use crate::headers::is_same_name;
use crate::path::NormalPath;
use crate::sticky::Sticky;
use crate::telemetry::{Meter, Protocol, Recorder};

pub(crate) struct TcpRoute {
    pub(crate) listen: u16,
    pub(crate) balancer: Balancer,
    pub(crate) meter: Arc<Meter>,
    pub(crate) guard: Option<Arc<Guard>>,
    pub(crate) proxy_protocol: Option<kelson_model::route::ProxyProtocol>,
}

/// It holds the counters of its limits, so it is kept while its specification is unchanged.
pub(crate) struct Route {
    pub(crate) spec: Arc<RouteSpec>,
    pub(crate) rules: Vec<Arc<Rule>>,
    pub(crate) tcp: Vec<Arc<TcpRoute>>,
    /// Where its TLS connections go, if it has moved to another cluster.
    pub(crate) passthrough: Option<Arc<TcpRoute>>,
}

pub(crate) struct Rule {
    pub(crate) spec: route::Rule,
    normal_path: NormalPath,
    headers: Vec<(HeaderName, HeaderValue)>,
    pub(crate) requires_tls: bool,
    /// Whether its Route has `tls`, even with `allowHttp`.
    pub(crate) has_tls: bool,
    pub(crate) guard: Option<Arc<Guard>>,
    /// What authentication sets anywhere in the Route. A backend trusts it on open paths too.
    pub(crate) identity_headers: Arc<[HeaderName]>,
    pub(crate) request_headers: HeaderChanges,
    pub(crate) response_headers: HeaderChanges,
    pub(crate) sticky: Option<Sticky>,
    pub(crate) balancer: Balancer,
    pub(crate) meter: Arc<Meter>,
}

impl Route {
    pub(crate) fn new(
        name: &ScopedName,
        spec: Arc<RouteSpec>,
        recorder: &Recorder,
        upstreams: &mut Upstreams<'_>,
    ) -> Self {
        let shared = match spec.is_withheld() {
            true => Some(Guard::withheld()),
            false => spec
                .access
                .as_ref()
                .map(|it| Guard::new(name, it, None, upstreams)),
        };
        let (shared, identity_headers) = (shared.map(Arc::new), identity_headers(&spec));
        let rules = Vec::from_iter(spec.rules.iter().map(|rule| {
            let own = rule
                .access
                .as_ref()
                .map(|it| Guard::new(name, it, shared.as_deref(), upstreams));
            Arc::new(Rule {
                spec: rule.clone(),
                normal_path: NormalPath::new(&rule.path).unwrap_or_default(),
                headers: fields(&rule.headers).collect(),
                requires_tls: spec.tls.as_ref().is_some_and(|it| !it.allow_http),
                has_tls: spec.tls.is_some(),
                guard: own.map(Arc::new).or_else(|| shared.clone()),
                identity_headers: Arc::clone(&identity_headers),
                request_headers: HeaderChanges::new(rule.request_headers.as_ref()),
                response_headers: HeaderChanges::new(rule.response_headers.as_ref()),
                sticky: Sticky::new(rule),
                meter: recorder.meter(name, Protocol::Http),
                balancer: match &spec.moved_to {
                    Some(nodes) => Balancer::for_nodes(name, nodes, |it| it.http, upstreams),
                    None => Balancer::for_backends(
                        &name.namespace,
                        rule.targets(),
                        rule.subset.as_ref(),
                        rule.backend_tls.as_ref(),
                        upstreams,
                    ),
                },
            })
        }));
        let tcp = Vec::from_iter(spec.tcp.iter().map(|rule| {
            Arc::new(TcpRoute {
                listen: rule.listen,
                meter: recorder.meter(name, Protocol::Tcp),
                balancer: match &spec.moved_to {
                    Some(nodes) => {
                        Balancer::for_nodes(name, nodes, |_| Some(rule.listen), upstreams)
                    }
                    None => Balancer::for_backends(
                        &name.namespace,
                        rule.targets(),
                        rule.subset.as_ref(),
                        None,
                        upstreams,
                    ),
                },
                guard: shared.clone(),
                proxy_protocol: rule.proxy_protocol,
            })
        }));
        let passthrough = spec.moved_to.as_ref().map(|nodes| {
            Arc::new(TcpRoute {
                listen: 0,
                meter: recorder.meter(name, Protocol::Tcp),
                balancer: Balancer::for_nodes(name, nodes, |it| it.https, upstreams),
                guard: None,
                proxy_protocol: None,
            })
        });
        Self {
            spec,
            rules,
            tcp,
            passthrough,
        }
    }
}

/// Omits credentials, which the authentication service must see.
fn identity_headers(spec: &RouteSpec) -> Arc<[HeaderName]> {
    let mut names = std::collections::BTreeSet::new();
    for (_, access) in spec.accesses() {
        names.extend(access.basic_auth.as_ref().map(|_| USER_HEADER));
        names.extend(
            access
                .forward_auth
                .iter()
                .flat_map(|it| &it.copy_headers)
                .map(String::as_str),
        );
    }
    let names = names
        .into_iter()
        .filter_map(|it| it.parse::<HeaderName>().ok());
    names
        .filter(|it| ![AUTHORIZATION, COOKIE].contains(it))
        .collect()
}

impl Rule {
    pub(crate) fn matches(&self, request: &Request<RequestBody>) -> bool {
        let methods = &self.spec.methods;
        self.spec.matches_path(request.uri().path())
            && (methods.is_empty() || methods.iter().any(|it| it == request.method().as_str()))
            && self
                .headers
                .iter()
                .all(|(name, value)| request.headers().get_all(name).iter().any(|it| it == value))
    }

    /// Whether a backend could take the request for one that matches.
    pub(crate) fn matches_loosely(
        &self,
        request: &Request<RequestBody>,
        paths: &[NormalPath],
    ) -> bool {
        let (methods, method) = (&self.spec.methods, request.method().as_str());
        let is_head = method.eq_ignore_ascii_case(Method::HEAD.as_str());
        paths
            .iter()
            .any(|it| it.matches(&self.normal_path, self.spec.is_exact()))
            && (methods.is_empty()
                || methods
                    .iter()
                    .any(|it| it.eq_ignore_ascii_case(method) || is_head && it == "GET"))
            && self.headers.iter().all(|(name, value)| {
                request
                    .headers()
                    .iter()
                    .any(|it| it.1 == value && is_same_name(it.0.as_str(), name.as_str()))
            })
    }

    /// A gRPC server sends its headers with the first message, which a stream can await for ever.
    /// Its clients set their own deadlines, so only a changed timeout applies.
    pub(crate) fn timeout(&self, is_grpc: bool) -> Option<Duration> {
        let timeout = self.spec.timeout.unwrap_or(route::Rule::TIMEOUT);
        (!is_grpc || timeout != route::Rule::TIMEOUT).then_some(Duration::from_millis(timeout.0))
    }
}
