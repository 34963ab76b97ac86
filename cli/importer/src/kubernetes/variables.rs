//! A container's variables, and the downward API.

use kelson_model::interpolation::escape;

use super::container::Pod;
use super::objects::data;
use super::selector::has_text;
use crate::secrets::is_secret_variable;
use crate::text::{self, quantity};
use crate::tree::Node;
use crate::workload::{Application, Env, Task};

const MAX_VALUE_BYTES: usize = 1 << 20;

/// Whether a variable with a literal value will become a secret that templates can refer to.
fn becomes_secret(name: &str, template: &str) -> bool {
    name.chars().all(text::is_identifier)
        && text::constant(template).is_some_and(|it| it != "$" && is_secret_variable(name, &it))
}

/// Turns `$(NAME)` into a template. As in Kubernetes, an unknown name stays as it is.
pub(super) fn references(text: &str, task: &Task) -> String {
    let (mut out, mut rest) = (String::new(), text);
    while let Some((before, after)) = rest.split_once('$').filter(|_| out.len() < MAX_VALUE_BYTES) {
        out.push_str(before);
        let reference = after.strip_prefix('(').and_then(|it| it.split_once(')'));
        rest = match reference.and_then(|(name, rest)| Some((name, task.variable(name)?, rest))) {
            Some((name, Env::Template(value), rest)) if !becomes_secret(name, value) => {
                out.push_str(value);
                rest
            }
            Some((name, _, rest)) => {
                out.push_str(&format!("${{{name}}}"));
                rest
            }
            None => {
                out.push_str("$$");
                after.strip_prefix('$').unwrap_or(after)
            }
        };
    }
    out + &escape(rest)
}

impl Pod<'_> {
    /// The template for a `fieldRef` or `resourceFieldRef`.
    pub(super) fn downward(&self, source: &Node, task: &Task) -> Option<String> {
        source.get("fieldRef.apiVersion").accept();
        let metadata = self.object.template().get("metadata");
        let field = source.get("fieldRef.fieldPath").read(|path| {
            Some(match path {
                "metadata.name" if self.object.kind == "Pod" => escape(&self.object.name),
                "metadata.name" | "metadata.labels['statefulset.kubernetes.io/pod-name']" => {
                    format!("{}-{}", self.name, self.slot)
                }
                "metadata.labels['apps.kubernetes.io/pod-index']" => self.slot.to_owned(),
                "metadata.uid" => "${KELSON_TASK_ID}".to_owned(),
                "metadata.namespace" => "${KELSON_NAMESPACE}".to_owned(),
                "spec.serviceAccountName" => escape(&self.account()),
                "status.hostIP" | "status.hostIPs" | "spec.nodeName" => {
                    "${KELSON_HOST_ADDRESS}".to_owned()
                }
                "status.podIP" | "status.podIPs" => "${KELSON_TASK_ADDRESS}".to_owned(),
                "metadata.labels" | "metadata.annotations" => {
                    let all = metadata.get(path.strip_prefix("metadata.")?);
                    let lines = all
                        .entries()
                        .map(|(key, it)| format!("{key}={:?}", it.peek().unwrap_or_default()));
                    escape(&Vec::from_iter(lines).join("\n"))
                }
                _ if path.ends_with("/job-completion-index']") => "${KELSON_INDEX}".to_owned(),
                _ => {
                    let (list, key) = path
                        .strip_prefix("metadata.")?
                        .strip_suffix("']")?
                        .split_once("['")?;
                    escape(&metadata.key(list).key(key).text().unwrap_or_default())
                }
            })
        });
        field.or_else(|| self.resource(&source.get("resourceFieldRef"), task))
    }

    fn resource(&self, source: &Node, task: &Task) -> Option<String> {
        let (name, containers) = (
            source.get("containerName").text(),
            self.spec.get("containers"),
        );
        let named = containers
            .items()
            .iter()
            .find(|it| name.is_some() && it.get("name").peek() == name);
        let (resources, path) = (
            named.unwrap_or(&task.at).get("resources"),
            source.get("resource").text()?,
        );
        let amount = resources
            .first(&[&path, &path.replace("requests", "limits")])
            .read(quantity);
        let amount = amount.or(path.starts_with("requests").then_some(0.0))?;
        let divisor = source
            .get("divisor")
            .read(quantity)
            .filter(|it| *it > 0.0)
            .unwrap_or(1.0);
        // Whole thousandths keep 0.7 / 0.001 from rounding up.
        Some(
            ((amount * 1000.0).round() / (divisor * 1000.0).round())
                .ceil()
                .to_string(),
        )
    }

    /// One key of a Secret or ConfigMap that is in the input.
    fn entry(
        &self,
        is_secret: bool,
        name: &str,
        key: &str,
        at: &Node,
        app: &mut Application,
    ) -> Env {
        let value = at.text().unwrap_or_default();
        if is_secret && !value.is_empty() {
            Env::Secret(self.secret(name, key, at, app))
        } else if is_secret_variable(key, &value) {
            Env::Secret(app.secret(
                &self.object.namespace,
                &format!("{name}-{key}"),
                Some(value.into_bytes()),
                at,
            ))
        } else {
            Env::Template(escape(&value))
        }
    }

    fn value_from(&self, source: &Node, task: &Task, app: &mut Application) -> Option<Env> {
        let reference = source.first(&["secretKeyRef", "configMapKeyRef"]);
        if !reference.exists() {
            let value = self.downward(source, task).map(Env::Template);
            if value.is_none() {
                source.reject("Kelson has no such variable, so it is not set");
            }
            return value;
        }
        let (name, key) = (reference.get("name").text()?, reference.get("key").text()?);
        let (is_secret, is_optional) = (
            source.get("secretKeyRef").exists(),
            reference.get("optional").is_true(),
        );
        let kind = if is_secret { "Secret" } else { "ConfigMap" };
        let object = self.objects.take(kind, &self.object.namespace, &name);
        match object.iter().flat_map(data).find(|it| it.0 == key) {
            Some((_, at, _)) => Some(self.entry(is_secret, &name, &key, &at, app)),
            None if is_secret && !is_optional => {
                Some(Env::Secret(self.secret(&name, &key, source, app)))
            }
            None => {
                self.lacks(&format!("the key {key} of {kind} {name}"), &reference, app);
                None
            }
        }
    }

    /// Sets the variables of Services that the container or a ConfigMap mentions.
    fn service_links(&self, node: &Node, task: &mut Task) {
        let local = |kind| {
            self.objects
                .of_kind(kind)
                .filter(|it| it.namespace == self.object.namespace)
        };
        let is_link = |it: &str| it.contains("_SERVICE_HOST") || it.contains("_SERVICE_PORT");
        let users = local("ConfigMap").map(|it| &it.node).chain([node]);
        let users = Vec::from_iter(users.filter(|it| has_text(it, &is_link)));
        if users.is_empty() || self.spec.get("enableServiceLinks").boolean() == Some(false) {
            return;
        }
        for service in local("Service") {
            let mut links = vec![("HOST".to_owned(), service.name.clone())];
            for (index, port) in service.node.get("spec.ports").items().iter().enumerate() {
                let names = [
                    (index == 0).then(|| "PORT".to_owned()),
                    port.get("name").peek().map(|it| format!("PORT_{it}")),
                ];
                links.extend(
                    names
                        .into_iter()
                        .filter_map(|it| it.zip(port.get("port").peek())),
                );
            }
            for (suffix, value) in links {
                let name = format!("{}_SERVICE_{suffix}", service.name)
                    .to_ascii_uppercase()
                    .replace('-', "_");
                if users
                    .iter()
                    .any(|it| has_text(it, &|it| it.contains(&name)))
                {
                    task.set_literal(&name, &value, node);
                }
            }
        }
    }

    pub(super) fn environment(&self, node: &Node, task: &mut Task, app: &mut Application) {
        self.service_links(node, task);
        for source in node.get("envFrom").items() {
            let is_secret = source.get("secretRef").exists();
            let reference = source.first(&["secretRef", "configMapRef"]);
            let name = reference.get("name").text().unwrap_or_default();
            reference.get("optional").accept();
            let kind = if is_secret { "Secret" } else { "ConfigMap" };
            let Some(object) = self.objects.take(kind, &self.object.namespace, &name) else {
                self.lacks(&format!("{kind} {name}"), &reference, app);
                continue;
            };
            let prefix = source.get("prefix").text().unwrap_or_default();
            for (key, at, _) in data(&object) {
                let value = self.entry(is_secret, &name, &key, &at, app);
                task.set_variable(&format!("{prefix}{key}"), value, &at);
            }
        }
        if self
            .object
            .node
            .first(&[
                "spec.completionMode",
                "spec.jobTemplate.spec.completionMode",
            ])
            .is(&["Indexed"])
        {
            task.set_variable(
                "JOB_COMPLETION_INDEX",
                Env::Template("${KELSON_INDEX}".to_owned()),
                node,
            );
        }
        for entry in node.get("env").items() {
            let Some(name) = entry.get("name").text() else {
                continue;
            };
            let value = if entry.get("valueFrom").exists() {
                self.value_from(&entry.get("valueFrom"), task, app)
            } else {
                Some(Env::Template(references(
                    &entry.get("value").text().unwrap_or_default(),
                    task,
                )))
            };
            if let Some(value) = value {
                task.set_variable(&name, value, entry);
            }
        }
    }
}
