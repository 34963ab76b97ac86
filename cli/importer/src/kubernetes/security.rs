//! Security contexts and service accounts.

use kelson_model::grants::{is_default_capability, is_safe_sysctl};

use super::container::Pod;
use super::selector::has_text;
use crate::tree::Node;
use crate::workload::{Application, Task, Workload};
use crate::yaml::{Fields, Yaml, map};

/// Reports a privileged init container that sets the node's sysctls, which would fail.
pub(super) fn tunes_node(node: &Node, workload: &str, app: &mut Application) -> bool {
    let is_tuning = node.get("securityContext.privileged").is_true()
        && has_text(node, &|it| it.contains("sysctl"));
    if is_tuning {
        node.accept();
        let name = node.get("name").text().unwrap_or_default();
        app.action(node, &format!("{workload}: the privileged init container {name} is left out; set its sysctls on the nodes"));
    }
    is_tuning
}

pub(super) fn container(pod: &Pod<'_>, node: &Node, task: &mut Task, app: &mut Application) {
    let (own, shared) = (node.get("securityContext"), pod.spec.get("securityContext"));
    let id = |key| own.get(key).integer().or(shared.get(key).integer());
    let user = id("runAsUser")
        .map(|user| id("runAsGroup").map_or(user.to_string(), |it| format!("{user}:{it}")));
    let mut groups = shared.get("supplementalGroups").texts();
    // `user` cannot name a group alone.
    groups.extend(
        id("runAsGroup")
            .filter(|_| user.is_none())
            .map(|it| it.to_string()),
    );
    let capabilities = |key| {
        let names = own.get("capabilities").get(key).texts().into_iter();
        Vec::from_iter(names.map(|it| {
            it.to_ascii_uppercase()
                .trim_start_matches("CAP_")
                .to_owned()
        }))
    };
    for name in capabilities("add")
        .iter()
        .filter(|it| !is_default_capability(it))
    {
        app.grant(&pod.object.namespace, "capabilities", name, &own);
    }
    for context in [&own, &shared] {
        context.accept_defaults(&[
            ("seccompProfile.type", "RuntimeDefault"),
            ("procMount", "Default"),
        ]);
        if context.get("runAsNonRoot").is_true() && user.is_none() {
            context.get("runAsNonRoot").reject(
                "the image's user applies; a Namespace forbids root with security.allowRoot",
            );
        }
    }
    shared.get("fsGroupChangePolicy").accept();
    task.run.extend(&map! {
        "user" => user,
        "groups" => groups,
        "fsGroup" => shared.get("fsGroup").integer(),
        "capabilities" => map! {"add" => capabilities("add"), "drop" => capabilities("drop")},
        "readOnlyRoot" => own.get("readOnlyRootFilesystem").is_true().then_some(true),
        "noNewPrivileges" => (own.get("allowPrivilegeEscalation").boolean() == Some(false)).then_some(true),
    });
    if own.get("privileged").is_true() {
        app.action(
            &own,
            &format!(
                "{}: {} is not privileged; add the capabilities and devices that it needs",
                pod.name, task.name
            ),
        );
    }
}

/// Whether a role with any rule is bound to a token that the pod has.
fn uses_api(pod: &Pod<'_>) -> bool {
    let mounts = [pod.spec, &pod.account_object()]
        .map(|it| it.get("automountServiceAccountToken").boolean());
    let mut bindings = ["RoleBinding", "ClusterRoleBinding"]
        .into_iter()
        .flat_map(|it| pod.objects.of_kind(it));
    mounts.into_iter().flatten().next() != Some(false)
        && bindings.any(|binding| {
            let [kind, name] = ["roleRef.kind", "roleRef.name"]
                .map(|it| binding.node.get(it).peek().unwrap_or_default());
            let role = pod.objects.of_kind(&kind).find(|it| it.name == name);
            role.is_none_or(|it| !it.node.get("rules").items().is_empty())
                && binding
                    .node
                    .get("subjects")
                    .items()
                    .iter()
                    .any(|it| it.get("name").is(&[&pod.account()]))
        })
}

pub(super) fn pod(pod: &Pod<'_>, workload: &mut Workload, app: &mut Application) {
    let (name, mut sysctls) = (pod.name, Yaml::Null);
    for entry in pod.spec.get("securityContext.sysctls").items() {
        let key = entry
            .get("name")
            .text()
            .unwrap_or_default()
            .replace('/', ".");
        if !is_safe_sysctl(&key) {
            app.grant(&pod.object.namespace, "sysctls", &key, entry);
        }
        sysctls.set(&key, entry.get("value").text());
    }
    workload.main.run.set("sysctls", sysctls);
    pod.spec.accept_defaults(&[("hostUsers", "true")]);
    for key in ["hostPID", "hostIPC", "shareProcessNamespace"] {
        if !pod.spec.get(key).is_true() {
            continue;
        }
        if key.starts_with("share") && workload.sidecars.is_empty() {
            workload.main.run.set("init", true);
        } else {
            app.action(&pod.spec.get(key), &format!("{name}: {key} has no counterpart; check that no container needs to see other processes"));
        }
    }
    let class = pod.spec.get("runtimeClassName");
    if class.exists() && !class.is(&["", "runc", "crun", "nvidia"]) {
        pod.hold(
            &class,
            "it would run as an ordinary container, without the sandbox of its runtime class",
            app,
        );
    }
    for (key, value) in pod.object.template().get("metadata.annotations").entries() {
        if key.ends_with("inject") && !value.is(&["false", "disabled"]) {
            app.action(
                value,
                &format!("{name}: nothing acts on {key}; add what it would inject"),
            );
        }
    }
    if uses_api(pod) {
        app.action(pod.spec, &format!("{name} has a role in the Kubernetes API, which Kelson does not serve; turn off the features that use it"));
    }
}
