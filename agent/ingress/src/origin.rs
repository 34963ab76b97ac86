//! The scheme, host and address from which a request comes, as seen before any load balancer.

use std::net::IpAddr;

use http::uri::Authority;

/// The user's side of a request.
pub(crate) struct Origin {
    pub(crate) authority: Authority,
    pub(crate) is_https: bool,
    pub(crate) source: Option<IpAddr>,
}

impl Origin {
    pub(crate) fn scheme(&self) -> &'static str {
        if self.is_https { "https" } else { "http" }
    }
}
