//! Enforces the `access` of a Route or a rule.
//!
//! *Guarantees*: a check that cannot be made rejects the request.

use std::net::IpAddr;
use std::sync::Arc;

use http::header::WWW_AUTHENTICATE;
use http::{HeaderValue, Request, Response, StatusCode};
use ipnet::IpNet;
use kelson_model::discovery::ScopedName;
use kelson_model::route_access::Access;
use kelson_model::route_validation::parse_range;

use crate::balancer::Upstreams;
use crate::body::RequestBody;
use crate::forward::Forwarder;
use crate::forward_auth::ForwardAuth;
use crate::origin::Origin;
use crate::passwords::{Passwords, file_name};
use crate::rate_limit::{ConcurrencyLimiter, RateLimiter, Slot};
use crate::rejection::Rejection;
use crate::response::{ResponseBody, text};

/// Rules that inherit a limit share its counters.
#[derive(Clone, Default)]
pub(crate) struct Guard {
    /// The Route belongs to other ingress nodes.
    pub(crate) is_withheld: bool,
    allowed: Option<Arc<[IpNet]>>,
    denied: Option<Arc<[IpNet]>>,
    rate: Option<Arc<RateLimiter>>,
    concurrency: Option<Arc<ConcurrencyLimiter>>,
    pub(crate) max_body_size: Option<u64>,
    /// The password file and the challenge.
    basic_auth: Option<(String, HeaderValue)>,
    forward_auth: Option<Arc<ForwardAuth>>,
}

impl Guard {
    pub(crate) fn withheld() -> Self {
        Self {
            is_withheld: true,
            ..Self::default()
        }
    }

    pub(crate) fn new(
        route: &ScopedName,
        access: &Access,
        parent: Option<&Self>,
        upstreams: &mut Upstreams<'_>,
    ) -> Self {
        let parent = parent
            .filter(|_| access.inherit != Some(false))
            .cloned()
            .unwrap_or_default();
        let basic_auth = access.basic_auth.as_ref().map(|it| {
            let realm = it.realm.as_deref().unwrap_or("Restricted");
            let challenge =
                HeaderValue::try_from(format!("Basic realm=\"{realm}\", charset=\"UTF-8\""));
            (
                file_name(&(route.clone(), it.secret_ref.clone())),
                challenge.unwrap_or(HeaderValue::from_static("Basic")),
            )
        });
        let forward_auth = access
            .forward_auth
            .as_ref()
            .map(|it| ForwardAuth::new(&route.namespace, it, upstreams));
        Self {
            is_withheld: false,
            allowed: access
                .source_ranges
                .as_deref()
                .map(networks)
                .or(parent.allowed),
            denied: access
                .deny_source_ranges
                .as_deref()
                .map(networks)
                .or(parent.denied),
            rate: access
                .rate_limit
                .as_ref()
                .map(|it| Arc::new(RateLimiter::new(it)))
                .or(parent.rate),
            concurrency: access
                .max_concurrent
                .map(|it| Arc::new(ConcurrencyLimiter::new(it)))
                .or(parent.concurrency),
            max_body_size: access.max_body_size.map(|it| it.0).or(parent.max_body_size),
            basic_auth: basic_auth.or(parent.basic_auth),
            forward_auth: forward_auth.map(Arc::new).or(parent.forward_auth),
        }
    }

    pub(crate) fn check_source(&self, source: Option<IpAddr>) -> Result<(), Rejection> {
        if self.is_withheld {
            return Err(Rejection::NoRoute);
        }
        let is_in = |ranges: &[IpNet]| source.map(|ip| ranges.iter().any(|it| it.contains(&ip)));
        let is_allowed = self
            .allowed
            .as_deref()
            .is_none_or(|it| is_in(it) == Some(true))
            && self
                .denied
                .as_deref()
                .is_none_or(|it| is_in(it) == Some(false));
        is_allowed.then_some(()).ok_or(Rejection::Forbidden)
    }

    pub(crate) fn throttle(&self, source: Option<IpAddr>) -> Result<Option<Slot>, Rejection> {
        self.rate.iter().try_for_each(|it| it.take(source))?;
        self.concurrency
            .as_ref()
            .map(|it| it.take(source))
            .transpose()
    }

    pub(crate) fn asks_for_password(&self) -> bool {
        self.basic_auth.is_some()
    }

    pub(crate) fn authenticates(&self) -> bool {
        self.basic_auth.is_some() || self.forward_auth.is_some()
    }

    /// Adds the user's identity to the request, or returns the response that denies it. `cookies`
    /// gains those that the final response must set.
    pub(crate) async fn authenticate(
        &self,
        request: &mut Request<RequestBody>,
        origin: &Origin,
        cookies: &mut Vec<HeaderValue>,
        passwords: &Passwords,
        forwarder: &Forwarder,
    ) -> Result<Option<Response<ResponseBody>>, Rejection> {
        if let Some((file, challenge)) = &self.basic_auth {
            let user = passwords.authenticate(file, request.headers()).await?;
            let Some(user) = user.and_then(|it| HeaderValue::try_from(it).ok()) else {
                let mut response = text(
                    StatusCode::UNAUTHORIZED,
                    "a valid user and password are required\n",
                );
                response
                    .headers_mut()
                    .insert(WWW_AUTHENTICATE, challenge.clone());
                return Ok(Some(response));
            };
            request.headers_mut().insert(USER_HEADER, user);
        }
        match &self.forward_auth {
            Some(it) => it.check(request, origin, cookies, forwarder).await,
            None => Ok(None),
        }
    }
}

/// Names the user of basic authentication.
pub(crate) const USER_HEADER: &str = "x-forwarded-user";

fn networks(ranges: &[String]) -> Arc<[IpNet]> {
    let parsed = ranges.iter().filter_map(|it| parse_range(it));
    parsed
        .filter_map(|(address, prefix)| IpNet::new(address, prefix).ok())
        .collect()
}
