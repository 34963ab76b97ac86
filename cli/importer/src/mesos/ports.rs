//! Marathon's ports, virtual IPs, port variables and health checks.

use crate::secrets::check_path;
use crate::text::{duration, is_identifier};
use crate::tree::Node;
use crate::workload::{Check, Env, Port, Task, shell};
use crate::yaml::{Fields, map};

/// Adds one port definition, mapping or endpoint, and the host names of its virtual IPs.
pub(super) fn add(
    node: &Node,
    is_required: bool,
    task: &mut Task,
    aliases: &mut Vec<String>,
) -> String {
    let declared = node.port().or_else(|| node.get("port").port());
    let host = node
        .get("hostPort")
        .port()
        .or(declared.filter(|_| is_required));
    let container = if task.has_private_network() {
        node.get("containerPort").port()
    } else {
        None
    };
    let mut service = None;
    for (label, value) in node.get("labels").entries() {
        let vip = value
            .peek()
            .filter(|_| label.starts_with("VIP_"))
            .unwrap_or_default();
        let Some((name, number)) = vip
            .rsplit_once(':')
            .and_then(|it| Some((it.0, it.1.parse::<u16>().ok()?)))
        else {
            continue;
        };
        if *service.get_or_insert(number) == number {
            value.accept();
            let is_address = name.parse::<std::net::Ipv4Addr>().is_ok();
            aliases.push(if is_address {
                name.to_owned()
            } else {
                format!("{}.marathon.l4lb.thisdcos.directory", name.replace('/', ""))
            });
        }
    }
    // Without a virtual IP, peers dial the host port at a Mesos-DNS name, or the service port.
    let service = service
        .or(host)
        .or(declared)
        .or_else(|| node.get("servicePort").port());
    node.accept_defaults(&[("servicePort", "0"), ("containerPort", "0")]);
    let protocols = node.get("protocol").texts().join(",");
    let port = Port {
        name: node.get("name").text().unwrap_or_default(),
        container,
        host,
        service,
        is_udp: protocols == "udp",
        is_unpublished: false,
        publish: None,
    };
    if protocols.contains("tcp") && protocols.contains("udp") {
        node.get("protocol")
            .reject("only TCP; add a second port for UDP");
    }
    task.add_port(port)
}

fn variable(port: &Port) -> String {
    let name = port.name.to_ascii_uppercase().replace('-', "_");
    // Marathon's variables hold the host port, if there is one.
    let prefix = if port.container.is_some() && !port.is_unpublished {
        "KELSON_HOST_PORT"
    } else {
        "PORT"
    };
    format!("${{{prefix}_{name}}}")
}

/// Sets `PORT0`, `PORT1` and so on, and those other Marathon variables that the task mentions.
pub(super) fn variables(id: &str, is_pod: bool, task: &mut Task) {
    let script = [task.command.clone(), task.args.clone()].concat().join(" ");
    let checks = task.health.iter().flat_map(|it| &it.command);
    let script = checks.fold(script, |all, it| all + " " + it);
    let all = Vec::from_iter(task.ports.iter().map(variable));
    let mut always = Vec::new();
    let mut mentioned = vec![
        ("MARATHON_APP_ID".to_owned(), id.replace('$', "$$")),
        ("MESOS_TASK_ID".to_owned(), "${KELSON_TASK_ID}".to_owned()),
        (
            "MESOS_SANDBOX".to_owned(),
            if task.image.is_some() {
                "/mnt/mesos/sandbox"
            } else {
                "${HOME}"
            }
            .to_owned(),
        ),
        ("PORTS".to_owned(), all.join(",")),
    ];
    for (index, (port, value)) in task.ports.iter().zip(&all).enumerate() {
        if is_pod {
            let name = port.name.to_ascii_uppercase().replace('-', "_");
            let listens = format!("${{PORT_{name}}}");
            always.push((format!("ENDPOINT_{name}"), listens.clone()));
            mentioned.push((format!("EP_CONTAINER_{name}"), listens));
            mentioned.push((format!("EP_HOST_{name}"), value.clone()));
            continue;
        }
        always.push((format!("PORT{index}"), value.clone()));
        if index == 0 && all.len() > 1 {
            always.push(("PORT".to_owned(), value.clone()));
        }
        mentioned.extend(
            port.container
                .or(port.service)
                .map(|it| (format!("PORT_{it}"), value.clone())),
        );
    }
    always.extend(mentioned.into_iter().filter(|it| script.contains(&it.0)));
    // Marathon's HOST is the node's address, and Kelson's is 0.0.0.0 in a container.
    let uses = |start: &str| {
        script
            .split(start)
            .skip(1)
            .any(|it| !it.starts_with(is_identifier))
    };
    if task.has_private_network() && (uses("$HOST") || uses("${HOST")) {
        always.push(("HOST".to_owned(), "${KELSON_HOST_ADDRESS}".to_owned()));
    }
    let at = task.at.clone();
    for (name, value) in always {
        if task.variable(&name).is_none() {
            task.set_variable(&name, Env::Template(value), &at);
        }
    }
}

/// Adds the timing, with Marathon's defaults.
pub(super) fn timed(mut check: Check, node: &Node) -> Check {
    let time = |key, default| {
        duration(
            node.get(key)
                .number()
                .filter(|it| *it > 0.0)
                .unwrap_or(default),
        )
    };
    check.fields.extend(&map! {
        "interval" => time("intervalSeconds", 60.0),
        "timeout" => time("timeoutSeconds", 20.0),
        "grace" => time("gracePeriodSeconds", 300.0),
        "failures" => node.get("maxConsecutiveFailures").integer().filter(|it| ![0, 3].contains(it)),
    });
    check
}

pub(super) fn http(port: &str, node: &Node, is_secure: bool) -> Check {
    let path = check_path(&node.get("path"));
    let fields = map! {"http" => map! {"port" => port, "path" => path, "scheme" => is_secure.then_some("https")}};
    Check {
        fields,
        ..Check::default()
    }
}

/// An app's health or readiness check.
pub(super) fn check(node: &Node, task: &mut Task) -> Option<Check> {
    let protocol = node
        .get("protocol")
        .text()
        .unwrap_or_else(|| "HTTP".to_owned());
    let protocol = protocol.trim_start_matches("MESOS_");
    if protocol == "COMMAND" {
        let command = shell(&node.get("command.value").text()?);
        return Some(timed(
            Check {
                command,
                ..Check::default()
            },
            node,
        ));
    }
    let port = if let Some(number) = node.get("port").port() {
        task.listen(number, false, "")?.name.clone()
    } else if let Some(name) = node.get("portName").text() {
        task.ports
            .iter()
            .find(|it| it.name == crate::text::name(&name))?
            .name
            .clone()
    } else {
        task.ports
            .get(usize::try_from(node.get("portIndex").integer().unwrap_or(0)).ok()?)?
            .name
            .clone()
    };
    node.accept_defaults(&[("ignoreHttp1xx", "false"), ("ipProtocol", "IPv4")]);
    let check = match protocol {
        "TCP" => Check {
            fields: map! {"tcp" => map! {"port" => port}},
            ..Check::default()
        },
        "HTTP" | "HTTPS" => http(&port, node, protocol == "HTTPS"),
        _ => return None,
    };
    Some(timed(check, node))
}

/// Sets a health check. One that never kills its task gates readiness instead.
pub(super) fn set_health(check: Option<Check>, node: &Node, task: &mut Task) {
    if check.is_none() {
        node.reject("the check's protocol, port or command is missing or unknown");
    } else if node.get("maxConsecutiveFailures").is(&["0"]) {
        task.readiness = check;
    } else {
        task.health = check;
    }
}
