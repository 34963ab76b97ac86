//! Session affinity. The cookie identifies a task, so ingress nodes share no state.

use std::collections::BTreeSet;
use std::sync::Arc;

use http::header::COOKIE;
use http::{HeaderMap, HeaderValue};
use kelson_model::route;

use crate::backend_health::{Backend, short_hash};
use crate::balancer::Balancer;

pub(crate) struct Sticky {
    /// The cookie's name and `=`.
    prefix: String,
    attributes: String,
}

impl Sticky {
    /// Rules with different backends must not overwrite each other's cookie, so either its name or
    /// its path differs.
    pub(crate) fn new(rule: &route::Rule) -> Option<Self> {
        let spec = rule.sticky.as_ref()?;
        let (prefix, path) = match &spec.cookie {
            Some(name) => (format!("{name}="), rule.path.trim_matches('/')),
            None => {
                let backends = BTreeSet::from_iter(
                    rule.targets()
                        .map(|it| format!("{}:{} ", it.service, it.port)),
                );
                (
                    format!("kelson-{}=", short_hash(&String::from_iter(backends))),
                    "",
                )
            }
        };
        let max_age = spec
            .max_age
            .map_or(String::new(), |it| format!("; Max-Age={}", it.0 / 1000));
        Some(Self {
            prefix,
            attributes: format!("; Path=/{path}; HttpOnly{max_age}"),
        })
    }

    pub(crate) fn backend(&self, headers: &HeaderMap, balancer: &Balancer) -> Option<Arc<Backend>> {
        /// Each costs a scan of the backends.
        const MAX_CANDIDATES: usize = 8;
        let cookies = headers
            .get_all(COOKIE)
            .into_iter()
            .flat_map(|it| it.as_bytes().split(|byte| *byte == b';'));
        let values = cookies.filter_map(|it| it.trim_ascii().strip_prefix(self.prefix.as_bytes()));
        values.take(MAX_CANDIDATES).find_map(|it| balancer.find(it))
    }

    pub(crate) fn cookie(&self, backend: &Backend, is_https: bool) -> Option<HeaderValue> {
        let secure = if is_https { "; Secure" } else { "" };
        format!(
            "{}{}{}{secure}",
            self.prefix, backend.cookie, self.attributes
        )
        .try_into()
        .ok()
    }
}
