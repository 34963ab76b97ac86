//! A service's `ports` and `expose`.

use std::net::IpAddr;

use kelson_model::template::Publish;

use crate::tree::Node;
use crate::workload::{Application, Port, Workload};

const MAX_PORTS: usize = 32;

fn range(text: &str) -> Option<Vec<u16>> {
    let (first, last) = text.split_once('-').unwrap_or((text, text));
    let ports = Vec::from_iter(first.parse::<u16>().ok()?..=last.parse().ok()?);
    (!ports.is_empty() && !ports.contains(&0)).then_some(ports)
}

/// Spells an entry as `[[ADDRESS:]PUBLISHED:]TARGET[/PROTOCOL]`.
fn short_form(node: &Node) -> String {
    node.get("mode").is(&["host", "ingress"]);
    node.get("app_protocol").accept();
    let [address, published, target, protocol] = ["host_ip", "published", "target", "protocol"]
        .map(|it| node.get(it).text().unwrap_or_default());
    node.text()
        .unwrap_or_else(|| format!("{address}:{published}:{target}/{protocol}"))
        .to_ascii_lowercase()
}

fn add(
    node: &Node,
    is_published: bool,
    workload: &mut Workload,
    app: &mut Application,
) -> Result<(), &'static str> {
    let short = short_form(node);
    let (short, protocol) = short.split_once('/').unwrap_or((&short, ""));
    let mut parts = short.rsplitn(3, ':');
    let targets = parts
        .next()
        .and_then(range)
        .ok_or("it is not a port or a range of ports")?;
    if workload.main.ports.len() + targets.len() > MAX_PORTS
        || !["", "tcp", "udp"].contains(&protocol)
    {
        return Err("a task has at most 32 ports, each TCP or UDP; use `network_mode: host`");
    }
    let mut hosts = match parts
        .next()
        .filter(|it| is_published && !["", "0"].contains(it))
    {
        Some(text) => range(text).ok_or("its host port is not a port or a range of ports")?,
        None => Vec::new(),
    };
    if !hosts.is_empty() && workload.instances.is_some_and(|it| it > 1) {
        app.action(
            node,
            &format!(
                "each instance of {} gets a dynamic host port; add a Route",
                workload.name
            ),
        );
        hosts.clear();
    }
    if let Some(low) = hosts.first().filter(|it| **it < 1024) {
        app.note(node, &format!("an unprivileged agent can publish port {low} only if net.ipv4.ip_unprivileged_port_start allows it"));
    }
    let address = parts.next().unwrap_or_default().trim_matches(['[', ']']);
    let is = |test: fn(&IpAddr) -> bool| address.parse().is_ok_and(|it| test(&it));
    let publish = if !is_published {
        Some(Publish::Cluster)
    } else if is(IpAddr::is_loopback) {
        Some(Publish::Loopback)
    } else if hosts.is_empty() {
        app.note(
            node,
            &format!(
                "only the cluster reaches a dynamic host port of {}; `publish: node` opens it",
                workload.name
            ),
        );
        None
    } else {
        if !address.is_empty() && !is(IpAddr::is_unspecified) {
            let reason = format!(
                "a port that was published only on {address} is open to every client of its node"
            );
            app.hold(&workload.namespace, &workload.name, node, &reason);
        }
        Some(Publish::Node)
    };
    let (task, name, is_udp) = (
        &mut workload.main,
        node.get("name").text().unwrap_or_default(),
        protocol == "udp",
    );
    for (index, target) in targets.into_iter().enumerate() {
        let (container, host) = (Some(target), hosts.get(index).copied());
        let is_same = |it: &&mut Port| {
            it.container == container && it.is_udp == is_udp && (it.host == host || !is_published)
        };
        if let Some(port) = task.ports.iter_mut().find(is_same) {
            port.publish = match is_published {
                true => publish.max(port.publish.filter(|it| *it != Publish::Cluster)),
                false => port.publish,
            };
        } else {
            task.add_port(Port {
                name: name.clone(),
                container,
                host,
                is_udp,
                publish,
                ..Port::default()
            });
        }
    }
    Ok(())
}

/// Docker publishes nothing for a service that is only on internal networks.
pub(super) fn convert(
    service: &Node,
    is_internal: bool,
    workload: &mut Workload,
    app: &mut Application,
) {
    for node in service.get("ports").items() {
        if let Err(reason) = add(node, !is_internal, workload, app) {
            app.action(
                node,
                &format!("a port of {} is not published: {reason}", workload.name),
            );
        }
    }
    for node in service.get("expose").items() {
        if add(node, false, workload, app).is_err() {
            node.reject("peers on the same node reach these ports without a declaration");
        }
    }
}
