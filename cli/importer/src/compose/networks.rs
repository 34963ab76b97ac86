//! The names of services, who reaches whom, and shared network namespaces.

use std::collections::BTreeSet;

use kelson_model::task_network::is_valid_alias;
use kelson_model::template::Publish;

use super::merge::pairs;
use super::ports;
use super::project::Project;
use crate::text;
use crate::tree::Node;
use crate::workload::{Application, Workload};
use crate::yaml::{Fields, Yaml, map};

const MAX_SIDECARS: usize = 8;

fn mode_of(service: &Node) -> String {
    service.get("network_mode").text().unwrap_or_default()
}

fn networks_of(service: &Node) -> BTreeSet<String> {
    let listed = BTreeSet::from_iter(pairs(&service.get("networks")).into_iter().map(|it| it.0));
    match mode_of(service).as_str() {
        "host" | "none" => BTreeSet::new(),
        _ if listed.is_empty() => ["default".to_owned()].into(),
        _ => listed,
    }
}

fn is_internal(service: &Node, project: &Project<'_>) -> bool {
    networks_of(service).iter().all(|it| {
        project
            .root
            .get("networks")
            .key(it)
            .get("internal")
            .is_true()
    })
}

fn own_names(name: &str, service: &Node) -> Vec<String> {
    let mut names = vec![name.to_owned()];
    names.extend(
        ["container_name", "hostname"]
            .iter()
            .filter_map(|it| service.get(it).text()),
    );
    for network in service.get("networks").children() {
        names.extend(network.get("aliases").texts());
    }
    names.retain(|it| !it.is_empty());
    names
}

/// Whether a value contains one of these host names as a whole word.
fn has_host(node: &Node, names: &[String]) -> bool {
    let is_separator = |c: char| !c.is_ascii_alphanumeric() && !"-_.".contains(c);
    let text = node.peek().unwrap_or_default();
    text.split(is_separator)
        .any(|word| names.iter().any(|it| it == word))
        || node.children().any(|it| has_host(it, names))
}

/// Whether it is a member of a cluster: it and another service of its image name each other.
fn has_peer(name: &str, service: &Node, project: &Project<'_>) -> bool {
    let addresses = |from: &Node, name: &str, to: &Node| {
        let (keys, names) = (
            ["command", "entrypoint", "environment"],
            own_names(name, to),
        );
        keys.iter().any(|it| has_host(&from.get(it), &names))
    };
    let image = service.get("image").peek();
    project.services.iter().any(|(other_name, other)| {
        other_name != name
            && image.is_some()
            && other.get("image").peek() == image
            && addresses(service, other_name, other)
            && addresses(other, name, service)
    })
}

fn names(name: &str, service: &Node, project: &Project<'_>, workload: &mut Workload) {
    let mut names = own_names(name, service);
    service.get("networks").children().for_each(Node::accept);
    let mut hosts = Vec::new();
    let extra = service.get("extra_hosts");
    let listed = extra.texts().into_iter().filter_map(|it| {
        let (host, address) = it.split_once('=').or_else(|| it.split_once(':'))?;
        Some((host.to_owned(), vec![address.to_owned()]))
    });
    for (host, addresses) in listed.chain(extra.entries().map(|it| (it.0.clone(), it.1.texts()))) {
        hosts.extend(
            addresses
                .iter()
                .map(|it| map! {"name" => &host, "address" => it.trim_matches(['[', ']'])}),
        );
    }
    let mut implied = Vec::new();
    // Docker Desktop provides this name unasked.
    if mentions(service, "host.docker.internal") {
        implied.push(("host.docker.internal".to_owned(), "host-gateway"));
    }
    if !workload.main.has_host_network {
        // A server can bind to its own names, which a virtual IP would not allow. A check that uses
        // them must reach its own task, which gets no traffic before it has passed.
        if workload.instances.is_none_or(|it| it == 1)
            || has_host(&service.get("healthcheck.test"), &names)
        {
            implied.extend(
                names
                    .iter()
                    .map(|it| (it.to_ascii_lowercase(), "self"))
                    .filter(|it| is_valid_alias(&it.0)),
            );
        }
        for link in project
            .services
            .iter()
            .flat_map(|it| it.1.get("links").texts())
        {
            names.extend(
                link.split_once(':')
                    .filter(|it| it.0 == name)
                    .map(|it| it.1.to_owned()),
            );
        }
        names.iter().for_each(|it| workload.alias(it));
    }
    for (host, address) in implied {
        if !hosts.iter().any(|it| it.mentions("name", &host)) {
            hosts.push(map! {"name" => host, "address" => address});
        }
    }
    workload.main.run.set("extraHosts", hosts);
}

fn mentions(node: &Node, text: &str) -> bool {
    node.peek().is_some_and(|it| it.contains(text)) || node.children().any(|it| mentions(it, text))
}

fn report_addresses(name: &str, service: &Node, project: &Project<'_>, app: &mut Application) {
    for network in networks_of(service) {
        let definition = project.root.get("networks").key(&network);
        let (driver, external) = (definition.get("driver"), definition.get("external"));
        if driver.exists() && !driver.is(&["bridge", "overlay"]) {
            app.action(&driver, &format!("the network {network} is an ordinary task network; publish the ports that outside clients use"));
        }
        if external.exists() && external.boolean() != Some(false) {
            app.action(&external, &format!("import the other projects on the network {network} into this namespace, and add their services to any network.allowFrom"));
        }
        if definition.get("ipam.config").exists() || definition.get("enable_ipv6").is_true() {
            app.action(&definition, &format!("the network {network} has IPv4 task addresses; change any setting that names its subnet"));
        }
        let fixed = service.get("networks").key(&network).first(&[
            "ipv4_address",
            "ipv6_address",
            "mac_address",
            "link_local_ips",
            "interface_name",
        ]);
        if fixed.exists() {
            app.action(
                &fixed,
                &format!("{name} has no fixed address or interface; make its clients use its name"),
            );
        }
    }
}

/// Makes each service with `network_mode: service:NAME` a sidecar of that service.
fn merge_sidecars(project: &Project<'_>, workloads: &mut Vec<Workload>, app: &mut Application) {
    for (name, service) in project
        .services
        .iter()
        .filter(|it| mode_of(&it.1).contains(':'))
    {
        let name = text::name(name);
        let owner = project
            .referenced(&mode_of(service))
            .filter(|it| !mode_of(&it.1).contains(':'));
        let owner = owner.map(|it| text::name(&it.0)).unwrap_or_default();
        let find = |name: &str| {
            workloads.iter().position(|it| {
                it.name == name
                    && it.kind == "Service"
                    && it.instances.is_none_or(|it| it == 1)
                    && it.sidecars.len() < MAX_SIDECARS
            })
        };
        let Some(index) = find(&owner).and(find(&name)) else {
            let reason = format!(
                "it has its own network instead of that of {}, because only Services with one instance can share one",
                mode_of(service)
            );
            app.hold(
                &app.namespace.clone(),
                &name,
                &service.get("network_mode"),
                &reason,
            );
            continue;
        };
        // Its dependencies could close a cycle through the owner.
        let Workload {
            main: mut task,
            fields,
            ..
        } = workloads.remove(index);
        task.fields
            .set("restartPolicy", fields.field("restart").field("policy"));
        app.action(&service.get("network_mode"), &format!("{name} is a sidecar of {owner}: it starts with it whatever it depends on, and keeps only the volumes that the file lists"));
        app.holds
            .iter_mut()
            .filter(|it| it.object.1 == name)
            .for_each(|it| it.object.1.clone_from(&owner));
        if let Some(workload) = workloads.iter_mut().find(|it| it.name == owner) {
            task.volumes.clear();
            task.has_host_network = workload.main.has_host_network;
            workload.sidecars.push(task);
        }
        for workload in workloads.iter_mut() {
            workload
                .dependencies
                .iter_mut()
                .filter(|it| it.name == name)
                .for_each(|it| it.name.clone_from(&owner));
            workload
                .dependencies
                .sort_by_key(|it| (it.name.clone(), !it.needs_health));
            workload.dependencies.dedup_by_key(|it| it.name.clone());
            workload.dependencies.retain(|it| it.name != workload.name);
        }
    }
}

/// Services that share no network cannot connect, and internal networks have no way out.
fn isolate(project: &Project<'_>, workloads: &mut [Workload]) {
    let attached = workloads
        .iter()
        .map(|it| (format!("{}/{}", it.kind, it.name), networks_of(&it.main.at)));
    let attached = Vec::from_iter(attached.filter(|it| !it.1.is_empty()));
    for workload in workloads.iter_mut().filter(|it| !it.main.has_host_network) {
        let (own, key) = (
            networks_of(&workload.main.at),
            format!("{}/{}", workload.kind, workload.name),
        );
        let peers = attached
            .iter()
            .filter(|it| it.0 != key && !it.1.is_disjoint(&own));
        let mut rules = Vec::from_iter(peers.map(|it| map! {"workload" => &it.0}));
        if is_internal(&workload.main.at, project) {
            workload
                .network
                .set("allowTo", Yaml::Sequence(rules.clone()));
        }
        if own.is_empty() || rules.len() + 1 < attached.len() {
            let published = workload
                .ports()
                .filter(|it| it.publish != Some(Publish::Cluster));
            let published = Vec::from_iter(published.map(|it| &it.name));
            if !published.is_empty() {
                rules.push(map! {"cidr" => "0.0.0.0/0", "ports" => published});
            }
            workload.network.set("allowFrom", Yaml::Sequence(rules));
        }
    }
}

pub(super) fn convert(project: &Project<'_>, workloads: &mut Vec<Workload>, app: &mut Application) {
    for ((name, service), workload) in project.services.iter().zip(workloads.iter_mut()) {
        names(name, service, project, workload);
        report_addresses(name, service, project, app);
        if workload.main.has_host_network {
            // Docker ignores them too.
            service.get("ports").accept();
            service.get("expose").accept();
        } else {
            ports::convert(service, is_internal(service, project), workload, app);
            if has_peer(name, service, project) {
                workload.network.set("publishNotReady", true);
                app.note(service, &format!("{name} gets traffic before it is ready, so that it can form a cluster with its peers"));
            }
        }
    }
    merge_sidecars(project, workloads, app);
    isolate(project, workloads);
}
