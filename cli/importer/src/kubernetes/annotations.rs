//! The annotations of ingress-nginx. One that is not converted stays unread, and is reported.

use kelson_model::discovery::DOMAIN;
use kelson_model::quantity::Bytes;
use kelson_model::route_access::AuthUrl;
use kelson_model::route_validation::{REDIRECT_STATUSES, is_exact_host, is_path, parse_range};

use super::objects::{Object, Objects, data};
use super::services::Backend;
use crate::tree::Node;
use crate::workload::Application;
use crate::yaml::{Fields, Yaml, map};

/// Parts of the names of annotations, of any controller, that can keep clients out.
const PROTECTIVE: &str = "auth allowlist allow-list whitelist denylist deny-list blacklist blocklist \
    source-range cidr snippet middleware plugin policy security waf jwt oidc mtls tls.options \
    verify-client passthrough internal private";
/// Parts of names that match the above, although dropping them admits no one.
const HARMLESS: &str = "auth-cache auth-keepalive auth-realm auth-signin auth-always-set-cookie \
    auth-request-redirect auth-secret-type cert-manager.io helm.sh external-dns";

/// Parts of the names of annotations that only tune nginx.
const TUNING: &str = "buffer proxy-connect-timeout proxy-http-version proxy-max-temp proxy-next-upstream \
    service-upstream load-balance auth-cache auth-keepalive -log";
const PREFIX: &str = "nginx.ingress.kubernetes.io/";

/// The `access` of a rule that no client may use.
pub(super) fn deny_all() -> Yaml {
    map! {"denySourceRanges" => vec!["0.0.0.0/0", "::/0"]}
}

fn list(text: &str) -> Vec<String> {
    text.split(',')
        .map(str::trim)
        .filter(|it| !it.is_empty())
        .map(str::to_owned)
        .collect()
}

/// Parses an nginx size, such as `8m`.
fn size(text: &str) -> Option<u64> {
    let digits = text.trim_end_matches(char::is_alphabetic);
    let unit = text.strip_prefix(digits)?;
    let power = ["", "k", "m", "g"]
        .iter()
        .position(|it| it.eq_ignore_ascii_case(unit))?;
    digits.parse::<u64>().ok()?.checked_mul(1 << (10 * power))
}

pub(super) struct Annotations<'a> {
    namespace: &'a str,
    all: Node,
}

impl<'a> Annotations<'a> {
    pub(super) fn of(ingress: &'a Object) -> Self {
        Self {
            namespace: &ingress.namespace,
            all: ingress.node.get("metadata.annotations"),
        }
    }

    pub(super) fn get(&self, name: &str) -> Node {
        self.all.key(&format!("{PREFIX}{name}"))
    }

    pub(super) fn aliases(&self) -> Vec<String> {
        let parse = |text: &str| {
            Some(list(&text.replace(' ', ","))).filter(|all| all.iter().all(|it| is_exact_host(it)))
        };
        self.get("server-alias").read(parse).unwrap_or_default()
    }

    /// An unconverted restriction that nginx applies to all Ingresses of a host.
    pub(super) fn host_restriction(&self) -> Option<&'static str> {
        ["auth-tls-secret", "server-snippet", "ssl-passthrough"]
            .into_iter()
            .find(|it| {
                self.get(it)
                    .peek()
                    .is_some_and(|it| !it.is_empty() && it != "false")
            })
    }

    /// The response headers for one allowed origin. Several would need a rule each.
    fn cors(&self) -> Option<Yaml> {
        let value =
            |name, default: &str| self.get(name).text().unwrap_or_else(|| default.to_owned());
        let origin = self.get("cors-allow-origin").peek().unwrap_or_default();
        if origin.contains(',') || origin.contains("*.") || !self.get("enable-cors").is_true() {
            return None;
        }
        let headers = "DNT,Keep-Alive,User-Agent,X-Requested-With,If-Modified-Since,Cache-Control,Content-Type,Range,Authorization";
        Some(map! {
            "Access-Control-Allow-Origin" => value("cors-allow-origin", "*"),
            "Access-Control-Allow-Methods" => value("cors-allow-methods", "GET, PUT, POST, DELETE, PATCH, OPTIONS"),
            "Access-Control-Allow-Headers" => value("cors-allow-headers", headers),
            "Access-Control-Allow-Credentials" => Some(value("cors-allow-credentials", "true")).filter(|it| it == "true"),
            "Access-Control-Expose-Headers" => self.get("cors-expose-headers").text(),
            "Access-Control-Max-Age" => value("cors-max-age", "1728000"),
        })
    }

    /// Reports the remaining annotations that change what a client sees.
    pub(super) fn report_rest(&self, app: &mut Application) {
        if self.cors().is_some() {
            app.action(&self.get("enable-cors"), "the Route adds CORS headers, but forwards preflights; check that the backend answers OPTIONS with 2xx");
        }
        // Without a certificate, it has no effect.
        self.get("ssl-redirect").accept();
        for (key, node) in self
            .all
            .entries()
            .filter(|it| !it.1.is_read() && it.0.starts_with(PREFIX))
        {
            let has = |parts: &str| parts.split(' ').any(|it| key.contains(it));
            if !node.is(&["", "false"]) && !has(TUNING) && !has(PROTECTIVE) {
                app.action(node, &format!("{key} is not converted; check the Route"));
            }
        }
    }

    fn positive(&self, name: &str) -> Option<u64> {
        self.get(name).integer().filter(|it| *it > 0)
    }

    /// The `access` of its rules, and whether that keeps any client out.
    pub(super) fn access(
        &self,
        objects: &Objects,
        backends: &[Backend<'_>],
        app: &mut Application,
    ) -> (Yaml, bool) {
        let ranges = |name| {
            self.get(name).read(|text| {
                Some(list(text)).filter(|all| all.iter().all(|it| parse_range(it).is_some()))
            })
        };
        let mut access = map! {
            "sourceRanges" => ranges("allowlist-source-range").or_else(|| ranges("whitelist-source-range")),
            "denySourceRanges" => ranges("denylist-source-range"),
            "basicAuth" => self.basic_auth(objects, app),
            "forwardAuth" => self.forward_auth(backends),
        };
        if !self.get("satisfy").is(&["all"]) {
            self.get("satisfy")
                .reject("a request must pass all restrictions");
        }
        for (key, node) in self.all.entries().filter(|it| !it.1.is_read()) {
            let has = |parts: &str| parts.split(' ').any(|it| key.contains(it));
            let is_protective = match node.peek().as_deref() {
                Some("" | "false") => false,
                Some("internal") => true,
                _ => has(PROTECTIVE) && !has(HARMLESS) && !key.ends_with("author"),
            };
            if is_protective {
                app.action(node, &format!("{key} may restrict access and was not converted, so its rules reject all clients; replace it, then correct `denySourceRanges`"));
                access.extend(&deny_all());
            }
        }
        let is_protected = access != Yaml::Null;
        access.set("rateLimit", self.rate_limit());
        access.set("maxConcurrent", self.positive("limit-connections"));
        let body = self.get("proxy-body-size").read(size).filter(|it| *it > 0);
        access.set("maxBodySize", body.map(|it| Bytes(it).to_string()));
        (access, is_protected)
    }

    fn rate_limit(&self) -> Option<Yaml> {
        let periods = [("limit-rps", None), ("limit-rpm", Some("1m"))];
        let (requests, per) = periods
            .into_iter()
            .find_map(|(name, per)| Some((self.positive(name)?, per)))?;
        let burst = requests.saturating_mul(self.positive("limit-burst-multiplier").unwrap_or(5));
        Some(map! {"requests" => requests, "per" => per, "burst" => burst})
    }

    /// The name of the Secret that an annotation names, and the Secret if it is in the input.
    fn secret(&self, annotation: &str, objects: &Objects) -> Option<(String, Option<Node>)> {
        let written = self.get(annotation).text()?;
        let (namespace, name) = written
            .split_once('/')
            .unwrap_or((self.namespace, &written));
        Some((name.to_owned(), objects.take("Secret", namespace, name)))
    }

    fn basic_auth(&self, objects: &Objects, app: &mut Application) -> Option<Yaml> {
        let (name, secret) = self
            .get("auth-type")
            .read(|it| (it == "basic").then(|| self.secret("auth-secret", objects))?)?;
        let is_map = self.get("auth-secret-type").text().as_deref() == Some("auth-map");
        let mut file = Vec::new();
        for (key, at, value) in secret
            .iter()
            .flat_map(data)
            .filter(|it| is_map || it.0 == "auth")
        {
            at.accept();
            if is_map {
                file.extend(format!("\n{key}:").bytes());
            }
            file.extend(value.unwrap_or_default());
        }
        let file = Some(file).filter(|it| !it.is_empty());
        let name = app.secret(self.namespace, &name, file, &self.get("auth-secret"));
        Some(map! {"secretRef" => name, "realm" => self.get("auth-realm").text()})
    }

    fn forward_auth(&self, backends: &[Backend<'_>]) -> Option<Yaml> {
        let mut auth = self
            .get("auth-url")
            .read(|it| self.auth_service(it, backends))?;
        self.get("auth-method").is(&["GET"]);
        auth.set(
            "copyHeaders",
            self.get("auth-response-headers").read(|it| Some(list(it))),
        );
        let sign_in = self.get("auth-signin").read(|text| {
            // The ingress adds `rd` itself.
            let url = text.split_once("?rd=").map_or(text, |it| it.0);
            let url = url.split_once("://$host").map_or(url, |it| it.1);
            (!url.contains('$') && (is_path(url) || AuthUrl::parse(url).is_some()))
                .then(|| url.to_owned())
        });
        auth.set("signIn", sign_in);
        Some(auth)
    }

    fn auth_service(&self, text: &str, backends: &[Backend<'_>]) -> Option<Yaml> {
        let url = AuthUrl::parse(text).filter(|_| !text.contains('$'))?;
        let Some(host) = url
            .host
            .trim_end_matches(".cluster.local")
            .strip_suffix(".svc")
        else {
            return Some(map! {"url" => text});
        };
        let (name, namespace) = host.split_once('.')?;
        let backend = backends.iter().find(|it| {
            it.service.name == name
                && it.service.namespace == namespace
                && it.keys.contains(&Some(url.port.to_string()))
        });
        if let Some(it) = backend.filter(|_| namespace == self.namespace && !url.is_tls) {
            return Some(
                map! {"service" => &it.workload, "port" => &it.port, "path" => url.target},
            );
        }
        let name = backend.map_or(name, |it| it.workload.as_str());
        Some(map! {"url" => text.replacen(url.host, &format!("{name}.{namespace}.{DOMAIN}"), 1)})
    }

    pub(super) fn redirect(&self) -> Option<Yaml> {
        [("temporal-redirect", 302_u16), ("permanent-redirect", 301)]
            .into_iter()
            .find_map(|(name, default)| {
                let mut redirect = self.get(name).read(redirect_to)?;
                let status = self
                    .get(&format!("{name}-code"))
                    .read(|it| it.parse().ok().filter(|it| REDIRECT_STATUSES.contains(it)));
                redirect.set("status", status.unwrap_or(default));
                Some(redirect)
            })
    }

    /// The fields of a rule that forwards. `rest` is the variable for the end of its path, if any.
    pub(super) fn filters(&self, rest: &str, objects: &Objects) -> Yaml {
        self.get("use-regex").accept();
        let target = self.get("rewrite-target");
        let rewrite =
            target.read(
                |text| match text.strip_suffix(rest).filter(|_| !rest.is_empty()) {
                    Some(prefix) => (is_path(prefix) && prefix.ends_with('/'))
                        .then(|| map! {"prefix" => prefix}),
                    None => is_path(text).then(|| map! {"path" => text}),
                },
            );
        if rewrite.is_none() {
            target.reject("a Route replaces only a prefix or the whole path");
        }
        let mut rewrite = rewrite.unwrap_or_default();
        rewrite.set(
            "host",
            self.get("upstream-vhost")
                .read(|it| is_exact_host(it.split(':').next()?).then(|| it.to_owned())),
        );
        let protocol = self.get("backend-protocol");
        protocol.is(&["HTTP"]);
        let timeout = self
            .positive("proxy-read-timeout")
            .max(self.positive("proxy-send-timeout"));
        let prefix = map! {"X-Forwarded-Prefix" => self.get("x-forwarded-prefix").text()};
        map! {
            "rewrite" => rewrite,
            "requestHeaders" => map! {"set" => prefix},
            "responseHeaders" => map! {"set" => self.cors()},
            "protocol" => protocol.is(&["GRPC", "GRPCS"]).then_some("http2"),
            "backendTls" => protocol.is(&["HTTPS", "GRPCS"]).then(|| self.backend_tls(objects)),
            "timeout" => timeout.map(|it| format!("{it}s")),
            "sticky" => self.get("affinity").is(&["cookie"]).then(|| self.sticky()),
        }
    }

    fn sticky(&self) -> Yaml {
        self.get("affinity-mode").is(&["persistent"]);
        let name = self.get("session-cookie-name").text();
        let age = self
            .positive("session-cookie-max-age")
            .or(self.positive("session-cookie-expires"));
        map! {"cookie" => name.as_deref().unwrap_or("INGRESSCOOKIE"), "maxAge" => age.map(|it| format!("{it}s"))}
    }

    /// ingress-nginx verifies a backend only on request.
    fn backend_tls(&self, objects: &Objects) -> Yaml {
        let verifies = self.get("proxy-ssl-verify").is_true();
        let secret = verifies
            .then(|| self.secret("proxy-ssl-secret", objects)?.1)
            .flatten();
        let ca = secret
            .iter()
            .flat_map(data)
            .find(|it| it.0 == "ca.crt")
            .and_then(|(_, at, pem)| {
                at.accept();
                String::from_utf8(pem?).ok()
            });
        if verifies && ca.is_none() {
            self.get("proxy-ssl-secret")
                .reject("the Secret is not in the input; set `backendTls.ca`");
        }
        map! {"serverName" => self.get("proxy-ssl-name").text(), "ca" => ca, "insecureSkipVerify" => !verifies}
    }
}

fn redirect_to(text: &str) -> Option<Yaml> {
    let base = text.strip_suffix("$request_uri");
    let url = AuthUrl::parse(base.unwrap_or(text))
        .filter(|it| is_path(it.target) && (base.is_none() || it.target == "/"))?;
    Some(map! {
        "scheme" => if url.is_tls { "https" } else { "http" },
        "host" => url.host,
        "port" => (url.authority != url.host).then_some(url.port),
        "path" => base.is_none().then_some(url.target),
    })
}
