//! Services, which name workloads and their ports.

use serde_yaml::Mapping;

use super::objects::{Object, Objects};
use super::probes::{declare, is_udp, listener, number, owner};
use super::selector::{has_text, selects};
use super::workloads::Converted;
use super::{exposure, ingress};
use crate::text;
use crate::tree::Node;
use crate::workload::{Application, Port, Workload};
use crate::yaml::{Fields, Yaml, map};

/// One port of a Service, and where it leads.
pub(super) struct Backend<'a> {
    pub(super) service: &'a Object,
    pub(super) entry: Node,
    pub(super) keys: [Option<String>; 2],
    pub(super) workload: String,
    pub(super) port: String,
}

fn is_headless(service: &Object) -> bool {
    service.node.get("spec.clusterIP").is(&["None"])
}

fn target(entry: &Node, object: &Object) -> Option<u16> {
    number(&entry.first(&["targetPort", "port"]), object)
}

/// Serves one port of a Service, and returns the port's name. The clients of a headless one dial
/// the container's own number.
fn serve(
    entry: &Node,
    is_headless: bool,
    (workload, object): &mut Converted<'_>,
    app: &mut Application,
) -> Option<String> {
    let (served, wanted) = (
        entry.get("port").port()?,
        target(entry, object).zip(is_udp(entry))?,
    );
    let name = entry.get("name").text();
    entry.get("appProtocol").accept();
    let has_number = |it: &&Port| it.service == Some(served) && it.is_udp == wanted.1;
    let mut service = Some(served).filter(|_| !is_headless);
    if let Some(port) = workload.ports().find(has_number).filter(|_| !is_headless) {
        if listener(port) == wanted {
            return Some(port.name.clone());
        }
        app.action(entry, &format!("the Services of {} share one address, where port {served} is taken; make these clients dial {}", workload.name, wanted.0));
        service = None;
    }
    let (task, is_private) = (
        owner(workload, wanted).unwrap_or(0),
        workload.main.has_private_network(),
    );
    let mut ports = workload.tasks().nth(task)?.ports.iter_mut();
    if let Some(port) = ports
        .find(|it| listener(it) == wanted && (it.service.and(service).is_none() || !is_private))
    {
        if port.service.and(service).is_some() {
            entry.reject("a port on the node's network has only one service port");
        }
        port.service = port.service.or(service);
        return Some(port.name.clone());
    }
    let port = declare(workload, task, wanted, name)?;
    port.service = service;
    Some(port.name.clone())
}

fn subdomain(object: &Object) -> Option<String> {
    object
        .node
        .get("spec.serviceName")
        .read(|it| Some(text::name(it)).filter(|valid| valid == it))
}

/// Whether a headless Service may be dialed by its own name, and not only through its pods' names.
fn is_dialed(service: &Object, objects: &Objects) -> bool {
    let dials = |text: &str| {
        text.match_indices(&service.name)
            .any(|it| !text.split_at(it.0).0.ends_with('.'))
    };
    objects.0.iter().any(|it| {
        has_text(&it.template().get("spec"), &dials) || has_text(&it.node.get("data"), &dials)
    })
}

/// The workload that a Service leads to.
fn backend_of<'a, 'b>(
    service: &Object,
    objects: &Objects,
    all: &'a mut [Converted<'b>],
    app: &mut Application,
) -> Option<&'a mut Converted<'b>> {
    let (spec, name) = (service.node.get("spec"), &service.name);
    let (selector, ports) = (spec.get("selector"), spec.get("ports"));
    if !selector.has_entries() {
        app.action(&service.node, &format!("Service {name} has no selector, so its name does not resolve; give its clients the external address"));
    } else if selector
        .entries()
        .any(|it| it.0.contains("kubernetes.io/pod-"))
    {
        app.action(&service.node, &format!("Service {name} selects one pod, and does not resolve; give its clients that pod's name"));
    }
    let mut selected = Vec::from_iter(all.iter_mut().filter(|it| {
        service.namespace == it.0.namespace && selects(&selector, &it.1.pod_labels())
    }));
    // Jobs and workers often share the labels, but do not listen.
    let rank = |(workload, object): &Converted<'_>| {
        let listens = |entry| {
            workload
                .ports()
                .any(|it| Some(listener(it).0) == target(entry, object))
        };
        (
            workload.kind.ends_with("Job"),
            !ports.items().iter().any(listens),
        )
    };
    let best = selected.iter().map(|it| rank(it)).min()?;
    selected.retain(|it| rank(it) == best);
    let is_split = selected.len() > 1 && (!is_headless(service) || is_dialed(service, objects));
    let chosen = selected.into_iter().min_by_key(|it| it.0.name != *name)?;
    if is_split {
        app.action(&service.node, &format!("Service {name} selects several workloads, but leads only to {}; give its clients the others' names too", chosen.0.name));
    }
    Some(chosen)
}

/// Gives a workload its names. Sidecars have their own resolver settings and host names.
fn name(workload: &mut Workload, object: &Object, headless: Vec<&String>) {
    let has_host_name = object.kind == "StatefulSet" && workload.main.has_private_network();
    let mut names = Yaml::Mapping(Mapping::new());
    names.set(
        "subdomain",
        has_host_name.then(|| subdomain(object)).flatten(),
    );
    names.set("headless", headless);
    workload.network.extend(
        &map! {"kubernetes" => names, "resolvableHostname" => has_host_name.then_some(true)},
    );
    for sidecar in &mut workload.sidecars {
        sidecar.fields.set("network", workload.network.clone());
    }
}

pub(super) fn connect(objects: &Objects, all: &mut [Converted<'_>], app: &mut Application) {
    let (mut backends, mut served) = (Vec::new(), Vec::new());
    for service in objects.of_kind("Service") {
        let Some(converted) = backend_of(service, objects, all, app) else {
            continue;
        };
        let spec = service.node.get("spec");
        service.node.reject("");
        spec.get("selector").accept();
        spec.accept_defaults(&[
            ("sessionAffinity", "None"),
            ("type", "ClusterIP"),
            ("internalTrafficPolicy", "Cluster"),
            ("ipFamilyPolicy", "SingleStack"),
        ]);
        converted.0.alias(&service.name);
        served.push((converted.0.name.clone(), service));
        for entry in spec.get("ports").items() {
            let Some(port) = serve(entry, is_headless(service), converted, app) else {
                entry.reject("the pod has no such TCP or UDP port");
                continue;
            };
            let keys = ["port", "name"].map(|it| entry.get(it).peek());
            backends.push(Backend {
                service,
                entry: entry.clone(),
                keys,
                workload: converted.0.name.clone(),
                port,
            });
        }
    }
    ingress::routes(objects, &backends, app);
    super::gateway::routes(objects, &backends, app);
    for (workload, object) in all {
        let own_name = workload.name.clone();
        let is_own = |name: &String, service: &Object| {
            *name == own_name && service.namespace == object.namespace
        };
        let own = || {
            served
                .iter()
                .filter(|it| is_own(&it.0, it.1))
                .map(|it| it.1)
        };
        let mut headless = Vec::from_iter(own().filter(|it| is_headless(it)).map(|it| &it.name));
        for service in own() {
            let field = service.node.get("spec.publishNotReadyAddresses");
            let annotation =
                service.annotation("service.alpha.kubernetes.io/tolerate-unready-endpoints");
            if ![field.is_true(), annotation.is_true()].contains(&true) {
                continue;
            }
            if is_headless(service) || headless.is_empty() {
                workload.network.set("publishNotReady", true);
            } else if service
                .node
                .get("spec.ports")
                .items()
                .iter()
                .all(|it| target(it, object) == it.get("port").port())
            {
                // Beside a headless name, the virtual IP leads only to ready tasks.
                workload.network.set("publishNotReady", true);
                headless.push(&service.name);
            } else {
                app.action(
                    &field,
                    &format!(
                        "Service {} leads only to ready tasks; reach the others by a headless name",
                        service.name
                    ),
                );
            }
        }
        name(workload, object, headless);
        for backend in backends
            .iter()
            .filter(|it| is_own(&it.workload, it.service))
        {
            exposure::publish(backend, workload, app);
        }
    }
}
