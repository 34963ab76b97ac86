//! The routes of Gateway API, which become one Route for each host or TCP port.
//!
//! *Guarantees*: a protected path never becomes an open one. A rule with an unknown filter rejects
//! all clients, and a Route to which a policy may apply is pending.

use kelson_model::route_validation::is_path;

use super::annotations::deny_all;
use super::ingress::{INTERNAL_CLASSES, certificate, service_port};
use super::objects::{Object, Objects};
use super::services::Backend;
use crate::text;
use crate::tree::Node;
use crate::workload::{Application, Route};
use crate::yaml::{Fields, Yaml, map};

const GROUP: &str = "gateway.networking.k8s.io";
const ROUTES: [&str; 3] = ["HTTPRoute", "GRPCRoute", "TCPRoute"];

/// Whether [`routes`] accounts for an object.
pub(super) fn is_converted(object: &Object) -> bool {
    let kind = object.kind.as_str();
    let is_frame = ["Gateway", "GatewayClass", "ReferenceGrant"].contains(&kind);
    object.group() == GROUP && (is_frame || ROUTES.contains(&kind))
}

/// A Gateway that a route attaches to.
struct Parent<'a> {
    name: String,
    /// Absent if it is not in the input.
    gateway: Option<&'a Object>,
    listeners: Vec<Node>,
    pool: Option<String>,
}

pub(super) fn routes(objects: &Objects, backends: &[Backend<'_>], app: &mut Application) {
    let is_route = |it: &&Object| it.group() == GROUP && ROUTES.contains(&it.kind.as_str());
    for route in objects.0.iter().filter(is_route) {
        let parents = parents(route, objects, app);
        if parents.is_empty() {
            let (kind, name) = (&route.kind, &route.name);
            app.action(
                &route.node,
                &format!("{kind} {name} attaches to no Gateway, so it is not converted"),
            );
            continue;
        }
        route.node.reject("");
        let mut holds = policies(route, &parents, objects);
        let names = match route.kind.as_str() {
            "TCPRoute" => tcp(route, &parents, backends, app),
            _ => {
                let rules = rules(route, backends, &mut holds, app);
                http(route, &parents, &rules, objects, app)
            }
        };
        for name in &names {
            for (at, reason) in &holds {
                app.hold(&route.namespace, name, at, reason);
            }
        }
    }
}

fn namespace_of(reference: &Node, default: &str) -> String {
    let namespace = reference.get("namespace").text();
    namespace.map_or_else(|| default.to_owned(), |it| text::name(&it))
}

fn is_kind(reference: &Node, kind: &str) -> bool {
    reference.get("group").is(&["", GROUP]);
    !reference.get("kind").exists() || reference.get("kind").is(&[kind])
}

/// A route of a service mesh has a Service as its parent, and must not become public.
fn parents<'a>(route: &Object, objects: &'a Objects, app: &mut Application) -> Vec<Parent<'a>> {
    let (references, mut parents) = (route.node.get("spec.parentRefs"), Vec::new());
    for reference in references
        .items()
        .iter()
        .filter(|it| is_kind(it, "Gateway"))
    {
        let name = reference.get("name").text().unwrap_or_default();
        let namespace = namespace_of(reference, &route.namespace);
        let gateway = objects.0.iter().find(|it| {
            it.kind == "Gateway"
                && it.group() == GROUP
                && it.name == name
                && it.namespace == namespace
        });
        let (section, port) = (
            reference.get("sectionName").text(),
            reference.get("port").port(),
        );
        let (mut listeners, mut class) = (Vec::new(), None);
        if let Some(gateway) = gateway {
            gateway.node.reject("");
            class = gateway.node.get("spec.gatewayClassName").text();
            listeners = gateway.node.get("spec.listeners").items().to_vec();
            listeners.retain(|it| {
                it.get("allowedRoutes").accept();
                let own = (it.get("name").text(), it.get("port").port());
                (section.is_none() || section == own.0) && (port.is_none() || port == own.1)
            });
        } else {
            let message = format!(
                "Gateway {name} is not in the input; add its TLS and its restrictions to the Route"
            );
            app.action(reference, &message);
        }
        let is_internal = |it: &String| INTERNAL_CLASSES.iter().any(|part| it.contains(part));
        let pool = [Some(name.clone()), class]
            .into_iter()
            .flatten()
            .find(is_internal);
        let pool = pool.map(|it| text::name(&it));
        if let Some(pool) = &pool {
            app.action(
                reference,
                &format!("declare an AgentPool {pool} that selects the internal ingress nodes"),
            );
        }
        parents.push(Parent {
            name,
            gateway,
            listeners,
            pool,
        });
    }
    parents
}

/// Implementations attach authentication and address filters as policies of their own kinds.
fn policies(route: &Object, parents: &[Parent<'_>], objects: &Objects) -> Vec<(Node, String)> {
    let is_target = |target: &Node| {
        let (kind, name) = (target.get("kind").peek(), target.get("name").peek());
        let is = |own_kind: &str, own: &String| {
            kind.as_deref() == Some(own_kind) && name.as_ref().is_none_or(|it| it == own)
        };
        is(&route.kind, &route.name) || parents.iter().any(|it| is("Gateway", &it.name))
    };
    let applies = |policy: &&Object| {
        let lists = ["spec.targetRef", "spec.targetRefs", "spec.targetSelectors"]
            .map(|it| policy.node.get(it));
        lists.iter().flat_map(Node::one_or_many).any(is_target)
    };
    let hold = |Object {
                    kind, name, node, ..
                }: &Object| {
        (
            node.clone(),
            format!(
                "{kind} {name} may protect it, and is not converted; add `access` to the Route"
            ),
        )
    };
    objects.0.iter().filter(applies).map(hold).collect()
}

/// The `service` and `port` of a rule, or its `backends`.
fn targets(rule: &Node, namespace: &str, backends: &[Backend<'_>]) -> Option<Yaml> {
    let mut all = Vec::new();
    for reference in rule.get("backendRefs").items() {
        if !is_kind(reference, "Service")
            || namespace_of(reference, namespace) != namespace
            || reference.get("filters").exists()
        {
            reference.reject("a backend is a Service of the Route's namespace, and has no filters");
            return None;
        }
        let weight = reference.get("weight").integer().unwrap_or(1);
        let (name, port) = (reference.get("name").text()?, reference.get("port").text());
        all.push((
            service_port(reference, (namespace, &name), &port, backends)?,
            weight,
        ));
    }
    let heaviest = all.iter().map(|it| it.1).max().filter(|it| *it > 0)?;
    if let [(only, _)] = all.as_slice() {
        return Some(only.clone());
    }
    // A Route's weights end at 10,000, and those of Gateway API at a million.
    let weighted = all.into_iter().map(|(mut target, weight)| {
        target.set("weight", weight.div_ceil(heaviest.div_ceil(10_000)));
        target
    });
    Some(map! {"backends" => Vec::from_iter(weighted)})
}

fn header_values(list: &Node) -> Yaml {
    let mut headers = Yaml::Null;
    for header in list.items() {
        let name = header.get("name").text().unwrap_or_default();
        headers.set(&name, header.get("value").text());
    }
    headers
}

/// The fields of a rule for one of its matches; `None` if a Route cannot express it.
fn conditions(entry: &Node, is_grpc: bool) -> Option<Yaml> {
    let is_exact = |it: &Node| !it.get("type").exists() || it.get("type").is(&["Exact"]);
    let (path, method) = (entry.get("path"), entry.get("method"));
    let (value, is_whole) = if is_grpc {
        is_exact(&method).then_some(())?;
        match (method.get("service").text(), method.get("method").text()) {
            (Some(service), Some(method)) => (format!("/{service}/{method}"), true),
            (service, None) => (format!("/{}", service.unwrap_or_default()), false),
            (None, Some(_)) => return None,
        }
    } else {
        let value = path.get("value").text().unwrap_or_else(|| "/".to_owned());
        match path.get("type").text().as_deref() {
            Some("Exact") => (value, true),
            Some("PathPrefix") | None => (format!("/{}", value.trim_matches('/')), false),
            Some(_) => return None,
        }
    };
    let headers = entry.get("headers");
    let is_plain =
        headers.items().iter().all(is_exact) && entry.get("queryParams").items().is_empty();
    (is_plain && is_path(&value)).then(|| {
        map! {
            "path" => value,
            "pathType" => is_whole.then_some("exact"),
            "methods" => Vec::from_iter(method.text()),
            "headers" => header_values(&headers),
        }
    })
}

/// The fields for a rule's filters; `None` if one of them may keep clients out.
fn filters(rule: &Node) -> Option<Yaml> {
    let changes = |it: Node| {
        map! {"set" => header_values(&it.get("set")), "add" => header_values(&it.get("add")), "remove" => it.get("remove").texts()}
    };
    let target = |it: &Node| {
        it.get("path.type").accept();
        map! {"host" => it.get("hostname").text(), "path" => it.get("path.replaceFullPath").text(), "prefix" => it.get("path.replacePrefixMatch").text().map(|it| if it.is_empty() { "/".to_owned() } else { it })}
    };
    let mut fields = Yaml::Null;
    for filter in rule.get("filters").items() {
        match filter.get("type").text()?.as_str() {
            "RequestHeaderModifier" => fields.set(
                "requestHeaders",
                changes(filter.get("requestHeaderModifier")),
            ),
            "ResponseHeaderModifier" => fields.set(
                "responseHeaders",
                changes(filter.get("responseHeaderModifier")),
            ),
            "URLRewrite" => fields.set("rewrite", target(&filter.get("urlRewrite"))),
            "RequestRedirect" => {
                let node = filter.get("requestRedirect");
                let mut redirect = target(&node);
                redirect.extend(&map! {"scheme" => node.get("scheme").text(), "port" => node.get("port").port(), "status" => node.get("statusCode").integer()});
                fields.set("redirect", redirect);
            }
            "RequestMirror" | "CORS" => filter.reject("a Route has no such filter"),
            _ => {
                filter.reject("a Route has no such filter");
                return None;
            }
        }
    }
    Some(fields)
}

/// Whether a rule only moves its clients to HTTPS, as a Route with `tls` does by itself.
fn is_https_redirect(fields: &Yaml) -> bool {
    let redirect = fields.field("redirect");
    redirect.field("scheme") == "https"
        && ["host", "path", "prefix"]
            .iter()
            .all(|it| redirect.field(it) == Yaml::Null)
}

fn rules(
    route: &Object,
    backends: &[Backend<'_>],
    holds: &mut Vec<(Node, String)>,
    app: &mut Application,
) -> Vec<Yaml> {
    let mut rules = Vec::new();
    for rule in route.node.get("spec.rules").items() {
        rule.get("name").accept();
        let filters = filters(rule);
        let is_protected = filters.is_none();
        let action = filters.and_then(|filters| {
            if filters.field("redirect") != Yaml::Null {
                return Some(filters);
            }
            let mut action = targets(rule, &route.namespace, backends)?;
            action.extend(&filters);
            // Without a limit, the Route's default applies.
            let timeout = rule.first(&["timeouts.backendRequest", "timeouts.request"]);
            action.set(
                "timeout",
                timeout.read(|it| (it != "0s").then(|| it.to_owned())),
            );
            Some(action)
        });
        let is_closed = action.is_none();
        // Its requests must not reach a shorter rule. A rule needs an action that none reaches.
        let action = action.unwrap_or_else(|| {
            app.action(rule, "this rule rejects all clients, because its filters or backends were not converted; rewrite it");
            map! {"redirect" => map! {"path" => "/"}, "access" => deny_all()}
        });
        if is_https_redirect(&action) {
            app.note(rule, "a Route with `tls` redirects to HTTPS without a rule");
            rule.get("matches").accept();
            continue;
        }
        let mut matches = rule.get("matches").items().to_vec();
        if matches.is_empty() {
            matches.push(rule.get("matches"));
        }
        for entry in &matches {
            if let Some(mut fields) = conditions(entry, route.kind == "GRPCRoute") {
                fields.extend(&action);
                rules.push(fields);
                continue;
            }
            entry.reject("a Route matches paths, methods and headers, not patterns or queries");
            match is_protected || is_closed {
                true => holds.push((
                    entry.clone(),
                    "another rule may serve what this match protects; add a rule with `access`"
                        .to_owned(),
                )),
                false => app.action(entry, "this match is not routed; add a rule for it"),
            }
        }
    }
    rules
}

/// The more specific of two host names, if they overlap.
fn common_host<'a>(one: &'a str, other: &'a str) -> Option<&'a str> {
    let covers = |wide: &str, host: &str| {
        wide == host || wide.strip_prefix('*').is_some_and(|it| host.ends_with(it))
    };
    covers(one, other)
        .then_some(other)
        .or_else(|| covers(other, one).then_some(one))
}

fn free_name(route: &Object, app: &Application) -> String {
    text::unique(&text::name(&route.name), |name| {
        app.routes
            .iter()
            .any(|it| it.name == name && it.namespace == route.namespace)
    })
}

/// Adds the rules to the Route of each host, and returns the names of those Routes.
fn http(
    route: &Object,
    parents: &[Parent<'_>],
    rules: &[Yaml],
    objects: &Objects,
    app: &mut Application,
) -> Vec<String> {
    let mut wanted = route.node.get("spec.hostnames").texts();
    if wanted.is_empty() {
        wanted.push("*".to_owned());
    }
    // Each host and pool, its HTTPS listener, and whether it also has a plain one.
    let mut served: Vec<((String, Option<String>), _, bool)> = Vec::new();
    for parent in parents {
        let known = parent
            .listeners
            .iter()
            .filter(|it| it.get("protocol").is(&["HTTP", "HTTPS"]));
        for listener in known
            .map(Some)
            .chain(parent.gateway.is_none().then_some(None))
        {
            let own = listener.and_then(|it| it.get("hostname").text());
            let own = own.unwrap_or_else(|| "*".to_owned());
            let secure = parent
                .gateway
                .zip(listener.filter(|it| it.get("protocol").is(&["HTTPS"])));
            for host in wanted.iter().filter_map(|it| common_host(it, &own)) {
                let key = (host.to_owned(), parent.pool.clone());
                match served.iter_mut().find(|it| it.0 == key) {
                    Some(it) => (it.1, it.2) = (secure.or(it.1), it.2 || secure.is_none()),
                    None => served.push((key, secure, secure.is_none())),
                }
            }
        }
    }
    if served.is_empty() {
        app.action(
            &route.node,
            "no listener of its Gateway has one of its hosts, so it is not routed",
        );
    }
    let mut names = Vec::new();
    for ((host, pool), secure, allows_http) in served.into_iter().filter(|_| !rules.is_empty()) {
        let tls = secure.map(|(gateway, listener): (&Object, &Node)| {
            listener.get("tls.mode").is(&["Terminate"]);
            let references = listener.get("tls.certificateRefs");
            let reference = references.items().first().unwrap_or(&references);
            is_kind(reference, "Secret");
            let name = reference
                .get("name")
                .text()
                .unwrap_or_else(|| format!("{}-tls", gateway.name));
            let secret = objects.take(
                "Secret",
                &namespace_of(reference, &gateway.namespace),
                &name,
            );
            let mut tls = certificate(
                gateway,
                (&route.namespace, &name),
                secret,
                &host,
                listener,
                app,
            );
            tls.set("allowHttp", allows_http.then_some(true));
            tls
        });
        let name = free_name(route, app);
        let shared = app
            .routes
            .iter_mut()
            .find(|it| it.namespace == route.namespace && it.host == host && it.pool == pool);
        if let Some(shared) = shared {
            shared.rules.extend_from_slice(rules);
            shared.tls = shared.tls.take().or(tls);
            if let Some(tls) = shared.tls.as_mut().filter(|_| !allows_http) {
                tls.remove("allowHttp");
            }
            names.push(shared.name.clone());
        } else {
            names.push(name.clone());
            let (namespace, rules) = (route.namespace.clone(), rules.to_vec());
            app.routes.push(Route {
                name,
                namespace,
                host,
                rules,
                tls,
                pool,
                fields: Yaml::Null,
            });
        }
    }
    names
}

fn tcp(
    route: &Object,
    parents: &[Parent<'_>],
    backends: &[Backend<'_>],
    app: &mut Application,
) -> Vec<String> {
    let rules = route.node.get("spec.rules");
    let target = rules
        .items()
        .first()
        .and_then(|it| targets(it, &route.namespace, backends));
    let mut names = Vec::new();
    for parent in parents {
        let listeners = parent
            .listeners
            .iter()
            .filter(|it| it.get("protocol").is(&["TCP"]));
        let entries = Vec::from_iter(listeners.filter_map(|it| {
            let mut entry = target.clone()?;
            entry.set("listen", it.get("port").port()?);
            Some(entry)
        }));
        if entries.is_empty() {
            app.action(
                &route.node,
                "its port or its backend is not in the input; add a Route with `tcp`",
            );
            continue;
        }
        let name = free_name(route, app);
        names.push(name.clone());
        app.routes.push(Route {
            name,
            namespace: route.namespace.clone(),
            host: String::new(),
            rules: Vec::new(),
            tls: None,
            pool: parent.pool.clone(),
            fields: map! {"tcp" => entries},
        });
    }
    names
}
