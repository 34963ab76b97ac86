//! Marathon apps and groups. A group's path becomes the namespace.

use super::names::Names;
use super::{pod, ports};
use crate::text::{self, duration};
use crate::tree::Node;
use crate::workload::{Application, Content, Dependency, Env, Task, Workload, literals};
use crate::yaml::{Fields, Yaml, map};

const ZONES: [&str; 5] = [
    "mesos",
    "slave.mesos",
    "agentip.dcos.thisdcos.directory",
    "autoip.dcos.thisdcos.directory",
    "containerip.dcos.thisdcos.directory",
];

/// An app or pod, with the dependencies of its groups.
struct Entry {
    path: Vec<String>,
    node: Node,
    dependencies: Vec<(Vec<String>, Node)>,
}

fn resolve(parent: &[String], id: &str) -> Vec<String> {
    let mut path = if id.starts_with('/') {
        Vec::new()
    } else {
        parent.to_vec()
    };
    for part in id.split('/').filter(|it| !["", "."].contains(it)) {
        if part == ".." {
            path.pop();
        } else {
            path.push(part.to_owned());
        }
    }
    path
}

fn collect(
    node: &Node,
    parent: &[String],
    inherited: &[(Vec<String>, Node)],
    entries: &mut Vec<Entry>,
) {
    if node.get("app").exists() {
        return collect(&node.get("app"), parent, inherited, entries);
    }
    let id = node.get("id").text();
    let is_group = node.first(&["apps", "groups", "pods"]).exists();
    let stem = || {
        text::base_name(node.file())
            .split('.')
            .next()
            .unwrap_or_default()
            .to_owned()
    };
    let path = resolve(
        parent,
        &id.unwrap_or_else(|| if is_group { String::new() } else { stem() }),
    );
    let base = path.split_last().map_or(&[] as &[String], |it| it.1);
    let mut dependencies = inherited.to_vec();
    for it in node.get("dependencies").items() {
        // A group's dependencies are relative to the group, and an app's to its parent.
        let id = it.text().unwrap_or_default();
        dependencies.push((
            resolve(
                if is_group && id.starts_with("..") {
                    &path
                } else {
                    base
                },
                &id,
            ),
            it.clone(),
        ));
    }
    node.get("version").accept();
    if !is_group {
        entries.push(Entry {
            path,
            node: node.clone(),
            dependencies,
        });
        return;
    }
    for key in ["apps", "pods", "groups"] {
        node.get(key)
            .children()
            .for_each(|it| collect(it, &path, &dependencies, entries));
    }
}

/// The namespace and name of a path.
fn identity(path: &[String], root: &str) -> (String, String) {
    let mut parts = Vec::from_iter(path.iter().map(|it| text::name(it)));
    let name = parts.pop().unwrap_or_else(|| "app".to_owned());
    if root != "default" || parts.is_empty() {
        parts.insert(0, root.to_owned());
    }
    (parts.join("/"), name)
}

/// Registers the secret that `reference` names among the definition's `secrets`.
pub(super) fn secret(
    reference: &Node,
    definition: &Node,
    namespace: &str,
    app: &mut Application,
) -> Option<String> {
    let name = reference.text()?;
    let source = definition.get("secrets").key(&name).get("source");
    Some(app.secret(namespace, &source.text().unwrap_or(name), None, &source))
}

pub(super) fn environment(
    env: &Node,
    definition: &Node,
    namespace: &str,
    task: &mut Task,
    app: &mut Application,
) {
    for (name, value) in env.entries() {
        if let Some(text) = value.text() {
            task.set_literal(name, &text, value);
        } else if let Some(secret) = secret(&value.get("secret"), definition, namespace, app) {
            task.set_variable(name, Env::Secret(secret), value);
        }
    }
}

/// The restart backoff and the update strategy, where they differ from the defaults.
pub(super) fn policies(backoff: [Node; 3], upgrade: &Node, workload: &mut Workload) {
    let [initial, factor, most] = backoff.map(|it| it.number());
    let backoff = map! {
        "initial" => initial.filter(|it| *it != 1.0).map(duration),
        "factor" => factor.filter(|it| *it != 1.15),
        "max" => most.filter(|it| *it != 300.0).map(duration),
    };
    workload.fields.set("restart", map! {"backoff" => backoff});
    let percent = |share: f64| Yaml::from(format!("{}%", (share.clamp(0.0, 1.0) * 100.0).round()));
    let unavailable = upgrade
        .get("minimumHealthCapacity")
        .number()
        .map(|it| 1.0 - it)
        .filter(|it| *it > 0.0);
    let surge = upgrade.get("maximumOverCapacity").number();
    let is_stuck = unavailable.is_none() && surge == Some(0.0);
    let unavailable = if is_stuck {
        Some(1u64.into())
    } else {
        unavailable.map(percent)
    };
    workload.fields.set(
        "update",
        map! {"maxSurge" => surge.map(percent), "maxUnavailable" => unavailable},
    );
}

fn network(node: &Node, task: &mut Task, aliases: &mut Vec<String>) {
    let container = node.get("container");
    let mappings = container.first(&["portMappings", "docker.portMappings"]);
    let modes = node.get("networks");
    let is_mode = |names: &[&str]| modes.items().iter().any(|it| it.get("mode").is(names));
    let is_private = container.get("docker.network").is(&["BRIDGE", "USER"])
        | is_mode(&["container", "container/bridge"]);
    let is_host = container.get("docker.network").is(&["HOST"]) | is_mode(&["host"]);
    task.has_host_network = is_host || (!is_private && mappings.items().is_empty());
    let definitions = if mappings.items().is_empty() {
        node.first(&["portDefinitions", "ports"])
    } else {
        mappings
    };
    let is_required = node.get("requirePorts").is_true();
    let is_overlay = container.get("docker.network").is(&["USER"]) || is_mode(&["container"]);
    for definition in definitions.items() {
        ports::add(definition, is_required, task, aliases);
        if let Some(port) = task.ports.last_mut() {
            port.is_unpublished = is_overlay && !definition.get("hostPort").exists();
        }
    }
    // An app has one port by default.
    let is_used = task
        .command
        .iter()
        .chain(&task.args)
        .any(|it| it.contains("PORT"))
        || !node.get("healthChecks").items().is_empty();
    if !definitions.exists() && is_used && !is_private {
        ports::add(&definitions, false, task, aliases);
    }
}

fn application(
    node: &Node,
    id: &str,
    workload: &mut Workload,
    aliases: &mut Vec<String>,
    app: &mut Application,
) {
    let (container, namespace) = (node.get("container"), workload.namespace.clone());
    let task = &mut workload.main;
    task.image = container.get("docker.image").text();
    container.get("type").is(&["DOCKER", "MESOS"]);
    if let Some(script) = node.get("cmd").text().filter(|it| !it.is_empty()) {
        task.run_script(&script);
    } else {
        task.args = literals(&node.get("args").texts());
    }
    if task.image.is_none() && task.command.is_empty() && task.args.is_empty() {
        app.error(node, &format!("{id} has no cmd, args or Docker image"));
    }
    super::task::resources(node, task);
    (task.cpus, task.memory) = (
        task.cpus.or(Some(1.0)),
        task.memory.or(Some(128 * text::MI)),
    );
    task.run
        .set("user", node.get("user").text().filter(|it| !it.is_empty()));
    task.fields.set(
        "stop",
        map! {"grace" => node.get("taskKillGracePeriodSeconds").number().map(duration)},
    );
    environment(&node.get("env"), node, &namespace, task, app);
    network(node, task, aliases);
    super::task::volumes(&container, task);
    for volume in container.get("volumes").items() {
        if let Some(name) = secret(&volume.get("secret"), node, &namespace, app) {
            let path = super::task::task_path(
                &volume.get("containerPath").text().unwrap_or_default(),
                task,
            );
            task.add_file(&path, Content::Secret(name), volume);
        }
    }
    let pull = secret(
        &container.get("docker.pullConfig.secret"),
        node,
        &namespace,
        app,
    );
    task.run.set("pullSecret", map! {"secretRef" => pull});
    if let Some((first, others)) = node.get("healthChecks").items().split_first() {
        let check = ports::check(first, task);
        ports::set_health(check, first, task);
        others
            .iter()
            .for_each(|it| it.reject("a task has one health check"));
    }
    if let Some(first) = node.get("readinessChecks").items().first() {
        match ports::check(first, task) {
            Some(check) => task.readiness = Some(check),
            None => first.reject("the check's port is unknown"),
        }
    }
    ports::variables(id, false, task);
    node.accept_defaults(&[
        ("container.docker.privileged", "false"),
        ("container.docker.forcePullImage", "false"),
        ("killSelection", "YOUNGEST_FIRST"),
    ]);
    workload.instances = node.get("instances").integer();
    workload.fields.set(
        "killSelection",
        node.get("killSelection")
            .is(&["OLDEST_FIRST"])
            .then_some("oldest"),
    );
    policies(
        ["backoffSeconds", "backoffFactor", "maxLaunchDelaySeconds"].map(|it| node.get(it)),
        &node.get("upgradeStrategy"),
        workload,
    );
    super::task::constraints(&node.get("constraints"), workload);
    let downloads = if node.get("fetch").items().is_empty() {
        node.get("uris")
    } else {
        node.get("fetch")
    };
    super::task::fetch(downloads.items(), workload, app);
}

pub(crate) fn convert(documents: &[Node], names: &mut Names, app: &mut Application) {
    let mut entries = Vec::new();
    documents
        .iter()
        .for_each(|it| collect(it, &[], &[], &mut entries));
    if !documents
        .first()
        .is_some_and(|it| app.has_capacity(entries.len(), it))
    {
        return;
    }
    let root = app.namespace.clone();
    for entry in &entries {
        let ((namespace, name), node) = (identity(&entry.path, &root), &entry.node);
        let id = format!("/{}", entry.path.join("/"));
        let mut workload = Workload::new("Service", &namespace, Task::new(node, &name));
        let label = Vec::from_iter(entry.path.iter().rev().map(String::as_str)).join("-");
        let mut aliases = Vec::from(ZONES.map(|it| format!("{label}.marathon.{it}")));
        if node.get("containers").exists() {
            pod::convert(node, &id, &mut workload, &mut aliases, app);
        } else {
            application(node, &id, &mut workload, &mut aliases, app);
        }
        let target = (namespace.clone(), name.clone());
        names.extend(
            aliases
                .iter()
                .map(|it| (it.to_ascii_lowercase(), target.clone())),
        );
        for (path, at) in &entry.dependencies {
            let below = entries
                .iter()
                .filter(|it| it.path.starts_with(path) && it.path != entry.path);
            let found = Vec::from_iter(below.map(|it| identity(&it.path, &root)));
            if found.is_empty() {
                at.reject("the dependency is not among the imported workloads");
            }
            for (namespace, name) in found {
                if workload
                    .dependencies
                    .iter()
                    .all(|it| it.name != name || it.namespace != namespace)
                {
                    workload.dependencies.push(Dependency {
                        namespace,
                        name,
                        needs_health: true,
                        at: at.clone(),
                    });
                }
            }
        }
        app.push(workload);
    }
}
