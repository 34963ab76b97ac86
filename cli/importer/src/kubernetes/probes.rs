//! What only running containers have: ports, probes and lifecycle hooks.

use kelson_model::template::Publish;

use super::container::Pod;
use super::objects::Object;
use super::variables::references;
use crate::secrets::{check_path, is_secret_field};
use crate::text::{self, duration};
use crate::tree::Node;
use crate::workload::{Check, Port, Workload, literals};
use crate::yaml::{Fields, Yaml, map};

/// A port number, and whether it is UDP.
pub(super) type Listener = (u16, bool);

pub(super) fn listener(port: &Port) -> Listener {
    (
        port.container.or(port.host).unwrap_or_default(),
        port.is_udp,
    )
}

/// Whether an entry's protocol is UDP; `None` for one that Kelson lacks.
pub(super) fn is_udp(entry: &Node) -> Option<bool> {
    let protocol = entry.get("protocol");
    (!protocol.exists() || protocol.is(&["TCP", "UDP", ""])).then(|| protocol.is(&["UDP"]))
}

/// The number that a port's number or name stands for in a workload's pods.
pub(super) fn number(port: &Node, object: &Object) -> Option<u16> {
    let named = |name: &str| {
        let lists = ["spec.containers", "spec.initContainers"].map(|it| object.template().get(it));
        let mut ports = lists
            .iter()
            .flat_map(Node::items)
            .flat_map(|it| it.get("ports").items().to_vec());
        ports
            .find(|it| it.get("name").is(&[name]))?
            .get("containerPort")
            .port()
    };
    port.port().or_else(|| port.read(named))
}

/// The task that declares a port, as an index of [`Workload::tasks`].
pub(super) fn owner(workload: &mut Workload, wanted: Listener) -> Option<usize> {
    workload
        .tasks()
        .position(|it| it.ports.iter().any(|it| listener(it) == wanted))
}

/// Adds a private port under a name that is unique in the group.
pub(super) fn declare(
    workload: &mut Workload,
    task: usize,
    (number, is_udp): Listener,
    name: Option<String>,
) -> Option<&mut Port> {
    let name = name
        .filter(|it| !it.is_empty())
        .unwrap_or_else(|| format!("{}-{number}", if is_udp { "udp" } else { "tcp" }));
    let name = text::unique(&text::name(&name), |name| {
        workload.ports().any(|it| it.name == name)
    });
    let task = workload.tasks().nth(task)?;
    let is_private = task.has_private_network();
    task.ports.push(Port {
        name,
        container: is_private.then_some(number),
        host: (!is_private).then_some(number),
        is_udp,
        publish: Some(Publish::Cluster),
        ..Port::default()
    });
    task.ports.last_mut()
}

fn is_same(one: &Node, other: &Node) -> bool {
    one.peek() == other.peek()
        && one.children().count() == other.children().count()
        && one.entries().all(|(key, it)| is_same(it, &other.key(key)))
        && one
            .items()
            .iter()
            .zip(other.items())
            .all(|(a, b)| is_same(a, b))
}

struct Container<'a> {
    object: &'a Object,
    workload: &'a mut Workload,
    index: usize,
}

impl Container<'_> {
    fn ports(&mut self, node: &Node) {
        for entry in node.get("ports").items() {
            let Some(wanted) = entry.get("containerPort").port().zip(is_udp(entry)) else {
                entry.reject("not a TCP or UDP port");
                continue;
            };
            let name = entry.get("name").text();
            if owner(self.workload, wanted).is_none()
                && let Some(port) = declare(self.workload, self.index, wanted, name)
                && let Some(host) = entry.get("hostPort").port()
            {
                port.host = Some(host);
                match entry.get("hostIP").text().as_deref() {
                    None | Some("" | "0.0.0.0") => port.publish = Some(Publish::Node),
                    Some("127.0.0.1") => port.publish = Some(Publish::Loopback),
                    Some(_) => entry.get("hostIP").reject("the port stays inside the cluster; `publish: node` opens it on all addresses"),
                }
            }
        }
    }

    /// The name of the port that a handler dials.
    fn port(&mut self, node: &Node) -> Option<String> {
        let wanted = (number(node, self.object)?, false);
        match owner(self.workload, wanted) {
            None => Some(
                declare(self.workload, self.index, wanted, None)?
                    .name
                    .clone(),
            ),
            Some(index) if index == self.index => Some(
                self.workload
                    .ports()
                    .find(|it| listener(it) == wanted)?
                    .name
                    .clone(),
            ),
            Some(_) => {
                node.reject("a check cannot dial the port of another container; use a command");
                None
            }
        }
    }

    fn http(&mut self, http: &Node) -> Option<Yaml> {
        let port = self.port(&http.get("port"))?;
        let mut headers = Yaml::Null;
        for header in http.get("httpHeaders").items() {
            let field = |key| header.get(key).text().unwrap_or_default();
            if is_secret_field(&field("name"), &field("value")) {
                header.reject("headers are public, and this one may hold a secret");
            } else {
                headers.set(&field("name"), field("value"));
            }
        }
        let path = check_path(&http.get("path"));
        http.get("scheme").is(&["HTTP"]);
        let scheme = http.get("scheme").is(&["HTTPS"]).then_some("https");
        Some(map! {"port" => port, "path" => path, "scheme" => scheme, "headers" => headers})
    }

    /// `startup` is the time that the startup probe allows.
    fn probe(&mut self, node: &Node, startup: f64) -> Option<Check> {
        let task = self.workload.tasks().nth(self.index)?;
        let command = Vec::from_iter(
            node.get("exec.command")
                .texts()
                .iter()
                .map(|it| references(it, task)),
        );
        let service = node.get("grpc.service").text();
        let mut fields = map! {
            "http" => self.http(&node.get("httpGet")),
            "tcp" => map! {"port" => self.port(&node.get("tcpSocket.port"))},
            "grpc" => self.port(&node.get("grpc.port")).map(|it| map! {"port" => it, "service" => service}),
        };
        // Without its credentials, the request would always fail.
        let headers = node.get("httpGet.httpHeaders");
        if headers
            .items()
            .iter()
            .any(|it| it.get("name").is(&["Authorization"]))
        {
            headers.reject("headers are public, so this became a TCP check; use a command");
            fields = map! {"tcp" => map! {"port" => fields.field("http").field("port")}};
        }
        if command.is_empty() && fields == Yaml::Null {
            return None;
        }
        let time = |key| node.get(key).number().filter(|it| *it > 0.0);
        let grace = time("initialDelaySeconds").unwrap_or(0.0) + startup;
        node.accept_defaults(&[("successThreshold", "1")]);
        fields.extend(&map! {
            "interval" => time("periodSeconds").filter(|it| *it != 10.0).map(duration),
            "timeout" => time("timeoutSeconds").map(duration),
            "failures" => node.get("failureThreshold").integer().filter(|it| ![0, 3].contains(it)),
            "grace" => (grace > 30.0).then(|| duration(grace)),
        });
        Some(Check {
            command,
            fields,
            ..Check::default()
        })
    }

    fn hook(&mut self, node: &Node) -> Option<Check> {
        let command = literals(&node.get("exec.command").texts());
        let fields = map! {"http" => self.http(&node.get("httpGet")), "sleep" => node.get("sleep.seconds").number().map(duration)};
        (!command.is_empty() || fields != Yaml::Null).then(|| Check {
            command,
            fields,
            ..Check::default()
        })
    }

    fn checks(&mut self, node: &Node, grace: f64) {
        let startup = node.get("startupProbe");
        let number = |key, default| startup.get(key).number().unwrap_or(default);
        let allowance = number("initialDelaySeconds", 0.0)
            + number("periodSeconds", 10.0) * number("failureThreshold", 3.0);
        let allowance = if startup.exists() { allowance } else { 0.0 };
        let health = self.probe(&node.get("livenessProbe"), allowance);
        let mut readiness = self.probe(&node.get("readinessProbe"), allowance);
        readiness.take_if(|own| {
            health
                .as_ref()
                .is_some_and(|it| it.command == own.command && it.fields == own.fields)
        });
        // The health check's grace period lasts until the task is ready, so readiness can stand in.
        let differs_from = |probe: &str| {
            let handlers = ["exec", "httpGet", "tcpSocket", "grpc"];
            handlers
                .iter()
                .any(|it| !is_same(&startup.get(it), &node.get(probe).get(it)))
        };
        let differs = startup.exists() && differs_from("livenessProbe");
        if differs && readiness.is_none() {
            readiness = self.probe(&startup, allowance);
        } else if differs && health.is_some() && differs_from("readinessProbe") {
            startup.reject("the health check waits for the readiness check instead, for as long as this probe allows");
        } else {
            startup.accept();
        }
        let hooks = ["postStart", "preStop"]
            .map(|it| Some((it, self.hook(&node.get("lifecycle").get(it))?)));
        if let Some(task) = self.workload.tasks().nth(self.index) {
            (task.health, task.readiness) = (health, readiness);
            task.hooks.extend(hooks.into_iter().flatten());
            task.fields.set(
                "stop",
                map! {
                    "grace" => (grace != 10.0).then(|| duration(grace)),
                    "signal" => node.get("lifecycle.stopSignal").text(),
                },
            );
        }
    }
}

/// `nodes` are the main container and the sidecars.
pub(super) fn convert(pod: &Pod<'_>, nodes: &[Node], workload: &mut Workload) {
    let (object, grace) = (
        pod.object,
        pod.spec.get("terminationGracePeriodSeconds").number(),
    );
    for (index, node) in nodes.iter().enumerate() {
        Container {
            object,
            workload,
            index,
        }
        .ports(node);
    }
    for (index, node) in nodes.iter().enumerate() {
        Container {
            object,
            workload,
            index,
        }
        .checks(node, grace.unwrap_or(30.0));
    }
}
