//! Marathon pods: the first container is the main task, and the others are sidecars.

use super::marathon::{environment, policies, secret};
use super::ports;
use crate::text::{self, duration};
use crate::tree::Node;
use crate::workload::{Application, Check, Content, Task, Workload, literals, shell};
use crate::yaml::{Fields, map};

fn command(node: &Node) -> Vec<String> {
    node.get("shell")
        .text()
        .map_or_else(|| literals(&node.get("argv").texts()), |it| shell(&it))
}

fn health(node: &Node, task: &Task) -> Option<Check> {
    let endpoint = |key| {
        let name = text::name(&node.get(key).text()?);
        task.ports.iter().any(|it| it.name == name).then_some(name)
    };
    let check = if let Some(port) = endpoint("http.endpoint") {
        node.get("http.scheme").is(&["HTTP"]);
        ports::http(
            &port,
            &node.get("http"),
            node.get("http.scheme").is(&["HTTPS"]),
        )
    } else if let Some(port) = endpoint("tcp.endpoint") {
        Check {
            fields: map! {"tcp" => map! {"port" => port}},
            ..Check::default()
        }
    } else {
        let command = Some(command(&node.get("exec.command"))).filter(|it| !it.is_empty())?;
        Check {
            command,
            ..Check::default()
        }
    };
    Some(ports::timed(check, node))
}

fn mounts(
    pod: &Node,
    container: &Node,
    index: usize,
    workload: &mut Workload,
    app: &mut Application,
) {
    let (volumes, namespace) = (pod.get("volumes"), workload.namespace.clone());
    for mount in container.get("volumeMounts").items() {
        let field = |key| mount.get(key).text().unwrap_or_default();
        let Some(volume) = volumes
            .items()
            .iter()
            .find(|it| it.get("name").is(&[&field("name")]))
        else {
            mount.reject("the pod has no such volume");
            continue;
        };
        let (name, main_is_container) = (text::name(&field("name")), workload.main.image.is_some());
        let is_new = workload.main.volumes.iter().all(|it| it.name != name);
        let Some(task) = workload.tasks().nth(index) else {
            continue;
        };
        let (path, is_read_only) = (
            super::task::task_path(&field("mountPath"), task),
            mount.get("readOnly").is_true(),
        );
        let size = super::task::mebibytes(&volume.get("persistent.size"));
        if let Some(host) = volume.get("host").text() {
            super::task::host_mount(&host, &path, is_read_only, mount, task);
        } else if let Some(name) = secret(&volume.get("secret"), pod, &namespace, app) {
            task.add_file(&path, Content::Secret(name), mount);
        } else if task.image.is_some() && main_is_container {
            let is_persistent = volume.get("persistent").exists();
            let source = if is_persistent { "volume" } else { "scratch" };
            task.mounts.push(
                map! {source => &name, "path" => path, "readOnly" => is_read_only.then_some(true)},
            );
            if is_new && is_persistent {
                workload.main.add_volume(&name, "", size, volume);
            }
        } else if index == 0 && is_new {
            task.add_volume(&name, &path, size, volume);
            if is_read_only {
                mount
                    .get("readOnly")
                    .reject("a process cannot mount its volume read-only");
            }
        } else {
            mount.reject("only containers with images can share a volume");
        }
        let is_added = is_new && workload.main.volumes.iter().any(|it| it.name == name);
        if is_added && !volume.get("persistent").exists() {
            app.note(
                volume,
                "an ephemeral volume became persistent, so its content outlives the task",
            );
        }
    }
}

pub(super) fn convert(
    pod: &Node,
    id: &str,
    workload: &mut Workload,
    aliases: &mut Vec<String>,
    app: &mut Application,
) {
    let (networks, containers) = (pod.get("networks"), pod.get("containers"));
    let is_private = networks.items().iter().any(|it| {
        !it.get("mode").is(&["host"])
            && (it.get("mode").is(&["container", "container/bridge"]) || !it.get("mode").exists())
    });
    if containers.items().is_empty() {
        app.error(pod, &format!("{id} has no containers"));
    }
    for (index, node) in containers.items().iter().enumerate() {
        let mut task = Task::new(node, &node.get("name").text().unwrap_or_default());
        task.image = node.get("image.id").text();
        task.has_host_network = !is_private;
        node.accept_defaults(&[("image.kind", "DOCKER"), ("image.forcePull", "false")]);
        let words = command(&node.get("exec.command"));
        if node.get("exec.overrideEntrypoint").is_true() || node.get("exec.command.shell").exists()
        {
            task.command = words;
        } else {
            task.args = words;
        }
        if task.image.is_none() && task.command.is_empty() && task.args.is_empty() {
            app.error(
                node,
                &format!("a container of {id} has no command or image"),
            );
        }
        super::task::resources(&node.get("resources"), &mut task);
        let user = pod.get("user").text();
        task.run.set("user", node.get("user").text().or(user));
        task.fields.set(
            "stop",
            map! {"grace" => node.get("lifecycle.killGracePeriodSeconds").number().map(duration)},
        );
        for scope in [pod, node] {
            environment(
                &scope.get("environment"),
                pod,
                &workload.namespace,
                &mut task,
                app,
            );
        }
        for endpoint in node.get("endpoints").items() {
            ports::add(endpoint, false, &mut task, aliases);
        }
        let check = node.get("healthCheck");
        if check.exists() {
            ports::set_health(health(&check, &task), &check, &mut task);
        }
        ports::variables(id, true, &mut task);
        if index == 0 {
            workload.main = task;
            super::task::fetch(node.get("artifacts").items(), workload, app);
        } else {
            workload.sidecars.push(task);
        }
        mounts(pod, node, index, workload, app);
    }
    pod.get("scaling.kind").is(&["fixed"]);
    workload.instances = pod.get("scaling.instances").integer();
    let backoff = ["backoff", "backoffFactor", "maxLaunchDelay"]
        .map(|it| pod.get("scheduling.backoff").get(it));
    policies(backoff, &pod.get("scheduling.upgrade"), workload);
    super::task::constraints(&pod.get("scheduling.placement.constraints"), workload);
}
