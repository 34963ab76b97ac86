//! NodePort and LoadBalancer Services.
//!
//! *Guarantees*: the port of an internal load balancer, or of one with source ranges, is never
//! published on the node.

use kelson_model::template::Publish;

use super::autoscalers::is_replicated;
use super::services::Backend;
use crate::text;
use crate::workload::{Application, Route, Workload};
use crate::yaml::{Fields, Yaml, map};

/// Adds a Route that listens on a port of the ingress nodes, unless that port is in use.
fn route(
    backend: &Backend<'_>,
    listen: u16,
    ranges: Vec<String>,
    app: &mut Application,
) -> Option<String> {
    let namespace = backend.service.namespace.clone();
    let is_taken = |route: &Route| match route.fields.field("tcp") {
        Yaml::Sequence(all) => all.iter().any(|it| it.field("listen") == listen),
        _ => listen == 80 && route.host == "*",
    };
    // The ingress itself listens on 80 and 443.
    if listen == 443 || app.routes.iter().any(is_taken) {
        return None;
    }
    let name = text::name(&format!("{:.50}-{listen}", backend.service.name));
    let name = text::unique(&name, |name| app.routes.iter().any(|it| it.name == name));
    let mut target = map! {"service" => &backend.workload, "port" => &backend.port};
    let mut fields = map! {"access" => map! {"sourceRanges" => ranges}};
    let (host, rules) = if listen == 80 {
        ("*".to_owned(), vec![target])
    } else {
        target.set("listen", listen);
        fields.set("tcp", vec![target]);
        (String::new(), Vec::new())
    };
    app.routes.push(Route {
        name: name.clone(),
        namespace,
        host,
        rules,
        tls: None,
        pool: None,
        fields,
    });
    Some(name)
}

pub(super) fn publish(backend: &Backend<'_>, workload: &mut Workload, app: &mut Application) {
    let (service, entry, spec) = (
        backend.service,
        &backend.entry,
        backend.service.node.get("spec"),
    );
    let is_balancer = spec.get("type").is(&["LoadBalancer"]);
    if !is_balancer && !spec.get("type").is(&["NodePort"]) {
        return;
    }
    spec.accept_defaults(&[("externalTrafficPolicy", "Cluster")]);
    let mut ranges = spec.get("loadBalancerSourceRanges").texts();
    let listed = service
        .annotation("service.beta.kubernetes.io/load-balancer-source-ranges")
        .text();
    if let Some(listed) = listed.filter(|_| ranges.is_empty()) {
        ranges.extend(listed.split(',').map(|it| it.trim().to_owned()));
    }
    // Each provider has its own annotations for private addresses, firewalls and TLS.
    let is_restricted = spec.get("loadBalancerClass").exists()
        || service
            .node
            .get("metadata.annotations")
            .entries()
            .any(|(key, value)| {
                let text =
                    format!("{key}={}", value.peek().unwrap_or_default()).to_ascii_lowercase();
                let parts = [
                    "internal",
                    "intranet",
                    "private",
                    "security-group",
                    "firewall",
                    "allow",
                    "acl",
                    "ssl",
                    "cert",
                    "pool",
                ];
                !text.ends_with("=false") && parts.iter().any(|it| text.contains(it))
            });
    let is_alone = !is_replicated(workload)
        || workload
            .constraints
            .iter()
            .any(|it| it.field("unique") != Yaml::Null);
    let Some(port) = workload
        .tasks()
        .flat_map(|it| &mut it.ports)
        .find(|it| it.name == backend.port)
    else {
        return;
    };
    let fixed = entry
        .get(if is_balancer { "port" } else { "nodePort" })
        .port();
    let subject = format!("port {} of Service {}", backend.port, service.name);
    let is_open = ranges.is_empty() && !is_restricted;
    if is_open
        && is_alone
        && fixed.is_some()
        && port.host.is_none()
        && (!is_balancer || port.is_udp)
    {
        (port.host, port.publish) = (fixed, Some(Publish::Node));
        app.note(
            entry,
            &format!("{subject} is open only on the nodes that run it"),
        );
    } else if let Some(name) = fixed
        .filter(|_| !is_restricted && !port.is_udp)
        .and_then(|it| route(backend, it, ranges, app))
    {
        app.note(
            entry,
            &format!("{subject} is served by the ingress nodes, as Route {name}"),
        );
        if let Some(number) = fixed.filter(|it| *it < 1024 && *it != 80) {
            app.action(entry, &format!("check that the ingress nodes can bind port {number}, or change `listen` in Route {name}"));
        }
    } else if is_open {
        port.publish = Some(Publish::Node);
        let message = format!("{subject} is open at the host port that `kelson endpoints` shows");
        match fixed {
            Some(number) => app.action(
                entry,
                &format!("{message}, not at {number}; add a Route or a static port"),
            ),
            None => app.note(entry, &message),
        }
    } else {
        app.action(entry, &format!("{subject} stays inside the cluster, because its load balancer restricts access; add a Route with `access`, `tls` or `ingressPool`"));
    }
}
