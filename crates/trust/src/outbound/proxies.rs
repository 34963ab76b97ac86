//! The proxies that the environment selects.

use reqwest::dns::{Addrs, Name, Resolve, Resolving};
use reqwest::{ClientBuilder, NoProxy, Proxy, Url};

/// The host that stands in for an unusable proxy. reqwest would connect directly instead.
const UNUSABLE: &str = "unusable-proxy.invalid";
const LOOPBACK: &str = "localhost,127.0.0.0/8,::1";

/// Which hosts are reached through which proxy. The default is no proxy.
#[derive(Clone, Default)]
pub struct Proxies {
    https: Option<String>,
    http: Option<String>,
    exempt: String,
}

impl Proxies {
    /// Reads the variables of this process.
    pub fn from_environment() -> Self {
        Self::from_variables(|name| std::env::var(name).ok())
    }

    /// Prefers lower case, as git does, so that both use the same proxy.
    pub fn from_variables(variable: impl Fn(&str) -> Option<String>) -> Self {
        let get = |name: &str| {
            let values = [variable(name), variable(&name.to_ascii_uppercase())];
            values.into_iter().flatten().find(|it| !it.is_empty())
        };
        let exempt = get("no_proxy").unwrap_or_default();
        // reqwest's own `*` does not cover IP addresses.
        if exempt.trim() == "*" {
            return Self::default();
        }
        Self {
            https: get("https_proxy").or_else(|| get("all_proxy")),
            http: get("http_proxy").or_else(|| get("all_proxy")),
            exempt,
        }
    }

    pub(super) fn apply(&self, builder: ClientBuilder) -> ClientBuilder {
        let https = self.https.as_deref().map(|it| Proxy::https(usable(it)));
        let http = self.http.as_deref().map(|it| Proxy::http(usable(it)));
        // Plain HTTP to loopback may carry credentials, which must not leave the host.
        let proxies = [
            (https, self.exempt.clone()),
            (http, format!("{LOOPBACK},{}", self.exempt)),
        ];
        let mut builder = builder.no_proxy().dns_resolver(Resolver);
        for (proxy, exempt) in proxies {
            if let Some(Ok(proxy)) = proxy {
                builder = builder.proxy(proxy.no_proxy(NoProxy::from_string(&exempt)));
            }
        }
        builder
    }
}

/// The URL of a proxy, or one that fails each request.
fn usable(value: &str) -> String {
    let scheme = if value.contains("://") { "" } else { "http://" };
    let url = Url::parse(&format!("{scheme}{value}")).ok();
    url.filter(|it| matches!(it.scheme(), "http" | "https"))
        .map_or_else(|| format!("http://{UNUSABLE}"), String::from)
}

/// The system's resolver, with an error for [`UNUSABLE`].
struct Resolver;

impl Resolve for Resolver {
    fn resolve(&self, name: Name) -> Resolving {
        let host = name.as_str().to_owned();
        Box::pin(async move {
            if host == UNUSABLE {
                let why = "https_proxy, http_proxy or all_proxy is not an http:// or https:// \
                           URL; correct it, or add the host to no_proxy";
                return Err(why.into());
            }
            Ok(Box::new(tokio::net::lookup_host((host, 0)).await?) as Addrs)
        })
    }
}
