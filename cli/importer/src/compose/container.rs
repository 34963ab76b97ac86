//! A service's resources, privileges and other settings of its container.

use kelson_model::grants::{is_default_capability, is_namespaced_sysctl, is_safe_sysctl};
use kelson_model::interpolation::escape;

use super::merge::pairs;
use crate::text::{self, docker_size};
use crate::tree::Node;
use crate::workload::{Application, Limits, Task};
use crate::yaml::{Fields, map};

const UNLIMITED: u64 = (1 << 53) - 1;

fn resources(service: &Node, task: &mut Task, app: &mut Application) {
    let period = service
        .get("cpu_period")
        .number()
        .filter(|it| *it > 0.0)
        .unwrap_or(100_000.0);
    let quota = service.get("cpu_quota").number().map(|it| it / period);
    let pids = service.first(&["deploy.resources.limits.pids", "pids_limit"]);
    // The agent's own limit is 16,384.
    let pids = pids.read(|it| it.parse().ok().filter(|it| (1..=16_384).contains(it)));
    task.limits = Some(Limits {
        pids,
        cpus: service
            .first(&["deploy.resources.limits.cpus", "cpus"])
            .number()
            .or(quota),
        memory: service
            .first(&["deploy.resources.limits.memory", "mem_limit"])
            .read(docker_size),
    });
    task.cpus = service.get("deploy.resources.reservations.cpus").number();
    task.memory = service
        .first(&["deploy.resources.reservations.memory", "mem_reservation"])
        .read(docker_size);
    let (devices, gpus) = (
        service.get("deploy.resources.reservations.devices"),
        service.get("gpus"),
    );
    let reserved = devices.items().iter().filter(|it| {
        it.get("capabilities")
            .items()
            .iter()
            .any(|it| it.is(&["gpu"]))
    });
    for device in reserved.chain(gpus.one_or_many()) {
        let named = device.get("device_ids").items().len() as u64;
        let count = device.get("count").integer().unwrap_or(named.max(1));
        task.resources.set("gpus", count);
        app.action(device, &format!("{} has {count} of its node's GPUs to itself; set a fraction in resources.gpus to share one", task.name));
        device.accept();
    }
    for (name, limit) in service.get("ulimits").entries() {
        let value = |node: &Node| {
            node.integer()
                .map(|it| it.min(UNLIMITED))
                .or(node.is(&["-1"]).then_some(UNLIMITED))
        };
        let hard = value(limit).or(value(&limit.get("hard")));
        if value(&limit.get("soft")).is_some_and(|it| Some(it) != hard) {
            app.note(
                limit,
                &format!("the soft limit of {name} is raised to its hard limit"),
            );
        }
        task.run.set_in("rlimits", name, hard);
    }
}

fn privileges(service: &Node, task: &mut Task, app: &mut Application) {
    let namespace = app.namespace.clone();
    let [add, drop] = ["cap_add", "cap_drop"].map(|key| {
        let mut names = Vec::from_iter(
            service
                .get(key)
                .texts()
                .iter()
                .map(|it| it.to_ascii_uppercase().replace("CAP_", "")),
        );
        names.sort();
        names.dedup();
        names
    });
    for name in add.iter().filter(|it| !is_default_capability(it)) {
        app.grant(&namespace, "capabilities", name, &service.get("cap_add"));
    }
    task.run
        .set("capabilities", map! {"add" => add, "drop" => drop});
    for (name, node) in pairs(&service.get("sysctls")) {
        let value = node.text();
        if !is_namespaced_sysctl(&name) || (task.has_host_network && name.starts_with("net.")) {
            app.action(
                &node,
                &format!("{name} applies to the whole node; set it there"),
            );
            continue;
        }
        if !is_safe_sysctl(&name) {
            app.grant(&namespace, "sysctls", &name, &node);
        }
        task.run.set_in("sysctls", &name, value);
    }
    let mut devices = Vec::new();
    for node in service.get("devices").items() {
        let parts = match node.text() {
            Some(short) => Vec::from_iter(short.split(':').map(str::to_owned)),
            None => Vec::from_iter(
                ["source", "target", "permissions"]
                    .iter()
                    .filter_map(|it| node.get(it).text()),
            ),
        };
        let (paths, others): (Vec<_>, Vec<_>) = parts
            .iter()
            .map(|it| it.trim_end_matches('/'))
            .partition(|it| it.starts_with('/'));
        let Some(&host) = paths.first() else {
            app.action(
                node,
                &format!(
                    "{} does not get this device; request it in resources",
                    task.name
                ),
            );
            continue;
        };
        app.grant(&namespace, "devices", host, node);
        devices.push(map! {"hostPath" => host, "path" => paths.get(1).copied().filter(|it| *it != host), "permissions" => others.first().copied().filter(|it| *it != "rwm")});
    }
    task.run.set("devices", devices);
    for node in service.get("security_opt").items() {
        let option = node.text().unwrap_or_default();
        match option.split_once([':', '=']).unwrap_or((&option, "true")) {
            ("no-new-privileges", value) => task
                .run
                .set("noNewPrivileges", (value != "false").then_some(true)),
            ("apparmor", "unconfined") | ("label", "disable") => {}
            (kind, "unconfined") => app.action(
                node,
                &format!("{} keeps the default {kind} restrictions", task.name),
            ),
            (kind, _) => app.hold(
                &namespace,
                &task.name,
                node,
                &format!("it runs without its {kind} profile"),
            ),
        }
    }
}

pub(super) fn convert(service: &Node, task: &mut Task, app: &mut Application) {
    let string = |key| service.get(key).text().filter(|it| !it.is_empty());
    let flag = |key| service.get(key).is_true().then_some(true);
    let hostname = match (string("hostname"), string("domainname")) {
        (host, Some(domain)) => Some(format!("{}.{domain}", host.as_ref().unwrap_or(&task.name))),
        (host, None) => host,
    };
    task.run.extend(&map! {
        "workdir" => string("working_dir"),
        "user" => string("user").map(|it| it.trim_end_matches(':').to_owned()).filter(|it| !it.is_empty()),
        "groups" => service.get("group_add").texts(),
        "hostname" => hostname.map(|it| escape(&it)),
        "readOnlyRoot" => flag("read_only"),
        "shmSize" => service.get("shm_size").read(docker_size).filter(|it| *it > 0).map(text::size),
        "init" => flag("init"),
        "stdin" => flag("stdin_open"),
        "tty" => flag("tty"),
    });
    resources(service, task, app);
    privileges(service, task, app);
}
