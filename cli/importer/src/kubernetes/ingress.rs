//! Ingresses, which become one Route for each host.
//!
//! *Guarantees*: a protected path never becomes an open one. If its protection, its pattern or its
//! backend cannot be converted, its rule rejects all clients. If it would protect fewer paths than
//! before, the Route is pending.

use kelson_model::route_validation::is_path;

use super::annotations::{Annotations, deny_all};
use super::objects::{Object, Objects, data};
use super::services::Backend;
use crate::text;
use crate::tree::Node;
use crate::workload::{Application, Route};
use crate::yaml::{Fields, Yaml, map};

/// The endings of patterns that match a prefix, and the variable that then holds the rest.
const TAILS: [(&str, &str); 6] = [
    ("(/|$)(.*)", "$2"),
    ("/?(.*)", "$1"),
    ("/(.*)", "$1"),
    ("/(.+)", "$1"),
    ("/.*", ""),
    ("/*", ""),
];
/// Parts of the names of ingress classes that are not public.
pub(super) const INTERNAL_CLASSES: [&str; 5] =
    ["internal", "intranet", "private", "tailscale", "vpn"];

#[derive(Clone, PartialEq)]
struct Match {
    namespace: String,
    pool: Option<String>,
    host: String,
    path: String,
    is_exact: bool,
    headers: Yaml,
}

#[derive(Clone)]
struct Rule<'a> {
    ingress: &'a Object,
    matched: Match,
    /// Its host, or the one that its host is an alias of.
    server: String,
    /// Its backends or its redirect.
    action: Yaml,
    filters: Yaml,
    access: Yaml,
    is_protected: bool,
    /// Its position, if the Ingress also matches paths that continue its last segment.
    string_prefix: Option<Node>,
}

pub(super) fn routes(objects: &Objects, backends: &[Backend<'_>], app: &mut Application) {
    let is_canary = |it: &Object| Annotations::of(it).get("canary").is_true();
    let mut ingresses = Vec::from_iter(objects.of_kind("Ingress"));
    ingresses.sort_by_key(|it| is_canary(it));
    let mut all: Vec<Rule<'_>> = Vec::new();
    for ingress in ingresses {
        for rule in rules(ingress, objects, backends, app) {
            ingress.node.reject("");
            match (
                all.iter_mut().find(|it| it.matched == rule.matched),
                is_canary(ingress),
            ) {
                (None, false) => all.push(rule),
                (None, true) => app.action(
                    &ingress.node,
                    "a canary was left out, because its main Ingress is not in the input",
                ),
                (Some(main), true) => {
                    let by_header = add_canary(main, rule);
                    all.extend(by_header);
                }
                (Some(first), false) => {
                    let Match { host, path, .. } = &rule.matched;
                    app.action(
                        &ingress.node,
                        &format!("several rules match {host}{path}; check the one that was kept"),
                    );
                    if rule.is_protected && !first.is_protected {
                        *first = rule;
                    }
                }
            }
        }
    }
    for ingress in objects.of_kind("Ingress") {
        share_host(ingress, &mut all, app);
    }
    for ingress in objects.of_kind("Ingress") {
        restrict_hosts(ingress, &mut all, app);
    }
    for rule in &all {
        add(rule.clone(), objects, app);
    }
    for rule in all
        .iter()
        .filter(|it| it.is_protected || it.matched.pool.is_some())
    {
        hold_if_exposed(rule, &all, app);
    }
    objects
        .of_kind("Ingress")
        .for_each(|it| Annotations::of(it).report_rest(app));
}

fn hosts(ingress: &Object) -> Vec<String> {
    let host = |it: &Node| {
        it.get("host")
            .peek()
            .filter(|it| !it.is_empty())
            .unwrap_or_else(|| "*".to_owned())
    };
    ingress
        .node
        .get("spec.rules")
        .items()
        .iter()
        .map(host)
        .collect()
}

/// An alias belongs to the first host of its Ingress, and has the rules of all Ingresses for it.
fn share_host(ingress: &Object, all: &mut Vec<Rule<'_>>, app: &mut Application) {
    let (hosts, pool) = (hosts(ingress), pool(ingress, app));
    for alias in Annotations::of(ingress).aliases() {
        let own = all
            .iter()
            .filter(|it| Some(&it.matched.host) == hosts.first() && it.matched.pool == pool);
        for mut rule in Vec::from_iter(own.cloned()) {
            rule.matched.host.clone_from(&alias);
            if all.iter().all(|it| it.matched != rule.matched) {
                all.push(rule);
            }
        }
    }
}

fn restrict_hosts(ingress: &Object, all: &mut [Rule<'_>], app: &mut Application) {
    let Some(name) = Annotations::of(ingress).host_restriction() else {
        return;
    };
    let (hosts, pool) = (hosts(ingress), pool(ingress, app));
    for rule in all
        .iter_mut()
        .filter(|it| hosts.contains(&it.server) && it.matched.pool == pool)
    {
        rule.access.extend(&deny_all());
        rule.is_protected = true;
        app.action(
            &ingress.node,
            &format!(
                "{name} applies to all Ingresses of {}, so all of its rules reject all clients",
                rule.server
            ),
        );
    }
}

/// A Route protects whole segments, so a shorter rule would serve /admin.php beside /admin.
fn hold_if_exposed(rule: &Rule<'_>, all: &[Rule<'_>], app: &mut Application) {
    let (
        Some(at),
        Match {
            host, path, pool, ..
        },
    ) = (&rule.string_prefix, &rule.matched)
    else {
        return;
    };
    let shorter = all.iter().filter(|Rule { matched, .. }| {
        matched.host == *host
            && matched.pool == *pool
            && !matched.is_exact
            && path.starts_with(&format!("{}/", matched.path.trim_end_matches('/')))
    });
    let message = format!(
        "the Ingress also protects names that only start with {path}, such as {path}.php; add a protected rule for each that exists"
    );
    if shorter
        .max_by_key(|it| it.matched.path.len())
        .is_none_or(|it| it.access == rule.access)
    {
        return app.action(at, &message);
    }
    // Without its own Route, a host is served by the wildcards.
    let serves =
        |other: &str| other == host || other.strip_prefix('*').is_some_and(|it| host.ends_with(it));
    let routes = app
        .routes
        .iter()
        .filter(|it| it.pool == *pool && serves(&it.host));
    for (namespace, name) in
        Vec::from_iter(routes.map(|it| (it.namespace.clone(), it.name.clone())))
    {
        app.hold(&namespace, &name, at, &message);
    }
}

/// A canary has the annotations of its main rule. Returns its own rule, if it matches a header.
fn add_canary<'a>(main: &mut Rule<'a>, mut canary: Rule<'a>) -> Option<Rule<'a>> {
    let annotations = Annotations::of(canary.ingress);
    let by_header = annotations.get("canary-by-header").text().map(|name| {
        let value = annotations.get("canary-by-header-value").text();
        let mut rule = Rule {
            action: canary.action.clone(),
            ..main.clone()
        };
        rule.matched.headers = map! {&name => value.as_deref().unwrap_or("always")};
        rule
    });
    if let Some(weight @ 1..) = annotations.get("canary-weight").integer() {
        let total = annotations
            .get("canary-weight-total")
            .integer()
            .unwrap_or(100);
        main.action.set("weight", total.saturating_sub(weight));
        canary.action.set("weight", weight);
        main.action = map! {"backends" => vec![main.action.clone(), canary.action]};
    }
    by_header
}

fn pool(ingress: &Object, app: &mut Application) -> Option<String> {
    let classes = [
        ingress.node.get("spec.ingressClassName"),
        ingress
            .node
            .get("metadata.annotations")
            .key("kubernetes.io/ingress.class"),
    ];
    classes.iter().find_map(|node| {
        node.is(&["nginx"]);
        let pool = node.read(|name| {
            INTERNAL_CLASSES
                .iter()
                .any(|it| name.contains(it))
                .then(|| text::name(name))
        })?;
        app.action(
            node,
            &format!("declare an AgentPool {pool} that selects the internal ingress nodes"),
        );
        Some(pool)
    })
}

fn rules<'a>(
    ingress: &'a Object,
    objects: &Objects,
    backends: &[Backend<'_>],
    app: &mut Application,
) -> Vec<Rule<'a>> {
    let (spec, annotations) = (ingress.node.get("spec"), Annotations::of(ingress));
    let mut entries = Vec::new();
    for (entry, host) in spec.get("rules").items().iter().zip(hosts(ingress)) {
        entry.get("host").accept();
        entries.extend(
            entry
                .get("http.paths")
                .items()
                .iter()
                .map(|it| (host.clone(), it.clone(), it.get("backend"))),
        );
    }
    let default = spec.first(&["defaultBackend", "backend"]);
    entries.extend(
        default
            .exists()
            .then(|| ("*".to_owned(), default.clone(), default.clone())),
    );
    let (access, is_protected) = annotations.access(objects, backends, app);
    let (pool, mut rules) = (pool(ingress, app), Vec::new());
    for (host, entry, backend) in entries {
        let written = entry.get("path").text().unwrap_or_default();
        let tail = TAILS
            .iter()
            .find_map(|it| Some((written.strip_suffix(it.0)?, it.1)));
        let (literal, rest) = tail.unwrap_or((&written, ""));
        entry
            .get("pathType")
            .is(&["Prefix", "ImplementationSpecific"]);
        let is_exact = entry.get("pathType").is(&["Exact"]);
        let path = if is_exact {
            written.clone()
        } else {
            format!("/{}", literal.trim_matches('/'))
        };
        let is_pattern = !is_path(&path) || path.contains(".+");
        let is_regex =
            annotations.get("use-regex").is_true() || annotations.get("rewrite-target").exists();
        let is_segment = !is_regex && entry.get("pathType").is(&["Prefix", "Exact"])
            || tail.is_some_and(|it| !it.0.contains('?'))
            || path == "/"
            || written.ends_with('/');
        let (action, filters) = match annotations.redirect() {
            _ if is_pattern => {
                entry.reject("a Route matches paths and prefixes, not patterns");
                (None, Yaml::Null)
            }
            Some(redirect) => (Some(map! {"redirect" => redirect}), Yaml::Null),
            None => (
                target(&backend, &ingress.namespace, backends),
                annotations.filters(rest, objects),
            ),
        };
        let matched = Match {
            namespace: ingress.namespace.clone(),
            pool: pool.clone(),
            host,
            path,
            is_exact,
            headers: Yaml::Null,
        };
        let mut rule = Rule {
            ingress,
            server: matched.host.clone(),
            string_prefix: (!is_segment && !is_pattern).then(|| entry.clone()),
            matched,
            action: action.unwrap_or_default(),
            filters,
            access: access.clone(),
            is_protected,
        };
        if rule.action == Yaml::Null {
            if !is_protected && pool.is_none() {
                app.action(
                    &entry,
                    &format!(
                        "{}{written} is not routed; add a rule for it",
                        rule.matched.host
                    ),
                );
                continue;
            }
            close(&mut rule, &entry, app);
        } else if rule.matched.path == "/"
            && !is_exact
            && let Some(root) = annotations
                .get("app-root")
                .read(|it| is_path(it).then(|| it.to_owned()))
        {
            let mut redirect = Rule {
                action: map! {"redirect" => map! {"path" => root}},
                filters: Yaml::Null,
                ..rule.clone()
            };
            redirect.matched.is_exact = true;
            rules.push(redirect);
        }
        rules.push(rule);
    }
    if annotations.get("from-to-www-redirect").is_true() {
        for rule in rules
            .clone()
            .into_iter()
            .filter(|it| !it.matched.host.contains('*'))
        {
            let own = &rule.matched.host;
            let host = own
                .strip_prefix("www.")
                .map_or_else(|| format!("www.{own}"), str::to_owned);
            if rules.iter().all(|it| it.matched.host != host) {
                let action = map! {"redirect" => map! {"host" => own, "status" => 308_u16}};
                let matched = Match {
                    host,
                    path: "/".to_owned(),
                    is_exact: false,
                    ..rule.matched.clone()
                };
                rules.push(Rule {
                    matched,
                    action,
                    filters: Yaml::Null,
                    ..rule
                });
            }
        }
    }
    rules
}

/// Keeps the requests of an unconverted rule from reaching a shorter, open one.
fn close(rule: &mut Rule<'_>, at: &Node, app: &mut Application) {
    let is_literal = |it: &&str| is_path(&format!("/{it}")) && !it.contains('+');
    let segments = rule.matched.path.split('/').filter(|it| !it.is_empty());
    let prefix = format!(
        "/{}",
        Vec::from_iter(segments.take_while(is_literal)).join("/")
    );
    app.action(at, &format!("{prefix} rejects all clients, because a protected rule was not converted; rewrite that rule"));
    (rule.matched.path, rule.matched.is_exact) = (prefix, false);
    (rule.access, rule.filters, rule.is_protected) = (deny_all(), Yaml::Null, true);
    // A rule needs an action, although no client reaches it.
    rule.action = map! {"redirect" => map! {"path" => "/"}};
}

fn target(node: &Node, namespace: &str, backends: &[Backend<'_>]) -> Option<Yaml> {
    let name = node.first(&["service.name", "serviceName"]).text()?;
    let port = node
        .first(&["service.port.number", "service.port.name", "servicePort"])
        .text();
    service_port(node, (namespace, &name), &port, backends)
}

/// The workload and port behind a port of a Service.
pub(super) fn service_port(
    node: &Node,
    (namespace, name): (&str, &str),
    port: &Option<String>,
    backends: &[Backend<'_>],
) -> Option<Yaml> {
    let is_it = |it: &&Backend<'_>| {
        it.service.name == name && it.service.namespace == namespace && it.keys.contains(port)
    };
    let Some(backend) = backends.iter().find(is_it) else {
        node.reject(&format!(
            "Service {name}, its port or its workload is not in the input"
        ));
        return None;
    };
    Some(map! {"service" => &backend.workload, "port" => &backend.port})
}

fn tls(ingress: &Object, host: &str, objects: &Objects, app: &mut Application) -> Option<Yaml> {
    let all = ingress.node.get("spec.tls");
    let wildcard = format!("*.{}", host.split_once('.').unwrap_or_default().1);
    let listing = |name: &str| {
        all.items()
            .iter()
            .find(|it| it.get("hosts").items().iter().any(|it| it.is(&[name])))
    };
    let is_alias = Annotations::of(ingress)
        .aliases()
        .iter()
        .any(|it| it == host);
    let for_any = || {
        all.items()
            .iter()
            .find(|it| is_alias || it.get("hosts").items().is_empty())
    };
    let entry = listing(host)
        .or_else(|| listing(&wildcard))
        .or_else(for_any)?;
    // Without a name, the controller's default certificate applies.
    let name = entry.get("secretName").text().filter(|it| !it.is_empty());
    let name = name.unwrap_or_else(|| format!("{}-tls", ingress.name));
    let annotations = Annotations::of(ingress);
    let is_forced = annotations.get("force-ssl-redirect").is_true();
    let allows_http = annotations.get("ssl-redirect").boolean() == Some(false) && !is_forced;
    let secret = objects.take("Secret", &ingress.namespace, &name);
    let mut tls = certificate(
        ingress,
        (&ingress.namespace, &name),
        secret,
        host,
        entry,
        app,
    );
    tls.set("allowHttp", allows_http.then_some(true));
    Some(tls)
}

/// The source of a host's certificate: a secret with this namespace and name, or ACME if
/// cert-manager serves `owner`.
pub(super) fn certificate(
    owner: &Object,
    (namespace, name): (&str, &str),
    secret: Option<Node>,
    host: &str,
    entry: &Node,
    app: &mut Application,
) -> Yaml {
    let entries = secret.map(|it| data(&it)).unwrap_or_default();
    let part = |key: &str| {
        let (_, at, value) = entries.iter().find(|it| it.0 == key)?;
        at.accept();
        value.clone()
    };
    let pem = part("tls.crt")
        .zip(part("tls.key"))
        .map(|(chain, key)| [chain, b"\n".to_vec(), key].concat());
    let issuers = [
        "cert-manager.io/cluster-issuer",
        "cert-manager.io/issuer",
        "kubernetes.io/tls-acme",
    ];
    let is_issued = || {
        issuers
            .iter()
            .any(|it| owner.annotation(it).text().is_some_and(|it| it != "false"))
    };
    if pem.is_none() && !host.contains('*') && is_issued() {
        app.action(
            entry,
            "ACME replaces cert-manager; set ingress.acme in an AgentPool",
        );
        return map! {"acme" => true};
    }
    map! {"secretRef" => app.secret(namespace, name, pem, entry)}
}

/// Ingresses that share a host and a pool share a Route.
fn add(rule: Rule<'_>, objects: &Objects, app: &mut Application) {
    let Match {
        namespace,
        pool,
        host,
        path,
        is_exact,
        headers,
    } = rule.matched;
    let mut fields =
        map! {"path" => path, "pathType" => is_exact.then_some("exact"), "headers" => headers};
    fields.extend(&rule.action);
    fields.extend(&rule.filters);
    fields.set("access", rule.access);
    let tls = tls(rule.ingress, &host, objects, app);
    if let Some(route) = app
        .routes
        .iter_mut()
        .find(|it| it.namespace == namespace && it.host == host && it.pool == pool)
    {
        route.rules.push(fields);
        route.tls = route.tls.take().or(tls);
        return;
    }
    let name = text::unique(&text::name(&rule.ingress.name), |name| {
        app.routes
            .iter()
            .any(|it| it.name == name && it.namespace == namespace)
    });
    app.routes.push(Route {
        name,
        namespace,
        host,
        rules: vec![fields],
        tls,
        pool,
        fields: Yaml::Null,
    });
}
