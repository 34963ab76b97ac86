//! A container: its image, command and resources.

use super::objects::{Object, Objects, data};
use super::security;
use super::variables::references;
use crate::text::{self, quantity};
use crate::tree::Node;
use crate::workload::{Application, Limits, Task};
use crate::yaml::{Fields, map};

pub(super) struct Pod<'a> {
    pub(super) object: &'a Object,
    pub(super) objects: &'a Objects,
    pub(super) spec: &'a Node,
    /// The name and kind of the workload that it becomes.
    pub(super) name: &'a str,
    pub(super) kind: &'static str,
    /// A template for the number of its instance.
    pub(super) slot: &'static str,
}

/// A request defaults to its limit.
fn resources(node: &Node, task: &mut Task) {
    let amount = |path| node.get(path).read(quantity);
    let bytes = |path| amount(path).map(|it| it as u64);
    let limits = Limits {
        pids: None,
        cpus: amount("limits.cpu"),
        memory: bytes("limits.memory"),
    };
    task.cpus = amount("requests.cpu").or(limits.cpus);
    task.memory = bytes("requests.memory").or(limits.memory);
    task.limits = Some(limits);
    let disk = bytes("limits.ephemeral-storage").or(bytes("requests.ephemeral-storage"));
    task.resources.set("disk", disk.map(text::size));
    for amounts in node.children() {
        for (_, count) in amounts.entries().filter(|it| it.0.ends_with("/gpu")) {
            task.resources
                .set("gpus", count.integer().filter(|it| *it > 0));
        }
    }
}

impl Pod<'_> {
    pub(super) fn hold(&self, at: &Node, reason: &str, app: &mut Application) {
        at.accept();
        app.hold(&self.object.namespace, self.name, at, reason);
    }

    /// Kubernetes does not start a pod without it, and it may be what turns on authentication.
    pub(super) fn lacks(&self, what: &str, reference: &Node, app: &mut Application) {
        if !reference.get("optional").is_true() {
            self.hold(
                reference,
                &format!("{what} is not in the input; import it too"),
                app,
            );
        }
    }

    pub(super) fn account(&self) -> String {
        let name = self
            .spec
            .get("serviceAccountName")
            .text()
            .or(self.spec.get("serviceAccount").text());
        name.filter(|it| !it.is_empty())
            .unwrap_or_else(|| "default".to_owned())
    }

    /// The ServiceAccount, which has defaults for some fields of the pod.
    pub(super) fn account_object(&self) -> Node {
        let account = self
            .objects
            .take("ServiceAccount", &self.object.namespace, &self.account());
        account.unwrap_or_default()
    }

    /// Registers one key of a Secret, which need not be in the input.
    pub(super) fn secret(&self, name: &str, key: &str, at: &Node, app: &mut Application) -> String {
        let object = self.objects.take("Secret", &self.object.namespace, name);
        let found = object.iter().flat_map(data).find(|it| it.0 == key);
        let (at, value) = found.map_or((at.clone(), None), |it| (it.1, it.2));
        if value.is_some() {
            at.accept();
        }
        app.secret(&self.object.namespace, &format!("{name}-{key}"), value, &at)
    }

    pub(super) fn task(&self, node: &Node, app: &mut Application) -> Task {
        let mut task = Task::new(node, &node.get("name").text().unwrap_or_default());
        task.image = node.get("image").text();
        if task
            .image
            .as_ref()
            .is_none_or(|it| it.is_empty() || it.contains(['<', '{', '$', ' ']))
        {
            app.error(
                &node.get("image"),
                "the container's image is missing or a placeholder; fill it in",
            );
        }
        task.has_host_network = self.spec.get("hostNetwork").is_true();
        resources(&node.get("resources"), &mut task);
        self.environment(node, &mut task, app);
        let words = |key, task: &Task| {
            Vec::from_iter(node.get(key).texts().iter().map(|it| references(it, task)))
        };
        (task.command, task.args) = (words("command", &task), words("args", &task));
        let mut hosts = Vec::new();
        for entry in self.spec.get("hostAliases").items() {
            let names = entry.get("hostnames").texts().into_iter();
            hosts.extend(names.map(|it| map! {"name" => it, "address" => entry.get("ip").text()}));
        }
        task.run.extend(&map! {
            "workdir" => node.get("workingDir").text().filter(|it| !it.is_empty()),
            "hostname" => self.spec.get("hostname").text().filter(|it| !it.is_empty() && self.object.kind != "StatefulSet"),
            "extraHosts" => hosts,
            "stdin" => node.get("stdin").is_true().then_some(true),
            "tty" => node.get("tty").is_true().then_some(true),
            "dns" => self.spec.get("dnsPolicy").is(&["Default"]).then_some("host"),
        });
        security::container(self, node, &mut task, app);
        if !node.get("imagePullPolicy").is(&["IfNotPresent"]) {
            node.get("imagePullPolicy")
                .reject("the registry resolves the tag when the manifest changes");
        }
        node.get("terminationMessagePath").accept();
        node.get("terminationMessagePolicy").accept();
        let lists = [self.spec, &self.account_object()].map(|it| it.get("imagePullSecrets"));
        if let Some(entry) = lists.iter().find_map(|it| it.items().first())
            && let Some(name) = entry.get("name").text().filter(|it| !it.is_empty())
        {
            task.run.set(
                "pullSecret",
                map! {"secretRef" => self.secret(&name, ".dockerconfigjson", entry, app)},
            );
        }
        task
    }
}
