//! Node selectors, affinities and spread constraints.

use super::autoscalers::is_replicated;
use super::selector;
use super::workloads::Converted;
use crate::text;
use crate::tree::Node;
use crate::workload::Application;
use crate::yaml::{Fields, Yaml, map};

const REQUIRED: &str = "requiredDuringSchedulingIgnoredDuringExecution";
const PREFERRED: &str = "preferredDuringSchedulingIgnoredDuringExecution";

fn attribute(label: &str) -> &str {
    match label {
        "kubernetes.io/hostname" => "machine",
        other => text::base_name(other),
    }
}

fn node_rule(label: &str, operator: &str, value: &str) -> Option<Yaml> {
    let is_implied =
        label.ends_with("kubernetes.io/os") && value.contains("linux") != (operator == "unlike");
    (!is_implied).then(|| map! {"attribute" => attribute(label), operator => value})
}

fn node_rules(term: &Node) -> Vec<Yaml> {
    let rule = |it: &Node| {
        let values = || it.get("values").texts().join("|");
        let (operator, value) = it.get("operator").read(|operator| match operator {
            "In" => Some(("like", values())),
            "NotIn" => Some(("unlike", values())),
            "Exists" => Some(("like", "*".to_owned())),
            "DoesNotExist" => Some(("unlike", "*".to_owned())),
            _ => None,
        })?;
        node_rule(&it.get("key").text()?, operator, &value)
    };
    term.get("matchExpressions")
        .items()
        .iter()
        .filter_map(rule)
        .collect()
}

/// `own_operator` is for a term that selects the workload itself.
fn pod_rules(
    term: &Node,
    operator: &str,
    own_operator: Option<&str>,
    own: &Converted<'_>,
    all: &[Converted<'_>],
) -> Vec<Yaml> {
    let (key, labels) = (
        term.get("topologyKey").text().unwrap_or_default(),
        term.get("labelSelector"),
    );
    let namespaces = term.get("namespaces").texts();
    let is_local = namespaces.is_empty() || namespaces.contains(&own.0.namespace);
    let mut selected = all
        .iter()
        .filter(|it| {
            is_local
                && labels.exists()
                && it.0.namespace == own.0.namespace
                && selector::matches(&labels, &it.1.pod_labels())
        })
        .peekable();
    if selected.peek().is_none() {
        term.reject("it selects no imported workload of this namespace");
    }
    let rule = |(other, _): &Converted<'_>| {
        let mut rule = map! {"attribute" => attribute(&key)};
        if other.name == own.0.name {
            rule.set(own_operator.filter(|_| other.kind != "Daemon")?, true);
        } else if other.kind.ends_with("Job") {
            return None;
        } else {
            rule.set(operator, format!("{}/{}", other.kind, other.name));
        }
        Some(rule)
    };
    selected.filter_map(rule).collect()
}

/// The constraints and preferences of one workload. Kelson spreads its tasks by default.
fn rules(
    own: &Converted<'_>,
    all: &[Converted<'_>],
    app: &mut Application,
) -> (Vec<Yaml>, Vec<Yaml>) {
    let (pod, mut hard, mut soft) = (own.1.template().get("spec"), Vec::new(), Vec::new());
    for (label, value) in pod.get("nodeSelector").entries() {
        hard.extend(node_rule(label, "is", &value.text().unwrap_or_default()));
    }
    hard.extend(
        pod.get("nodeName")
            .text()
            .filter(|it| !it.is_empty())
            .and_then(|it| node_rule("machine", "is", &it)),
    );
    let nodes = pod.get("affinity.nodeAffinity");
    for (index, term) in nodes
        .get(REQUIRED)
        .get("nodeSelectorTerms")
        .items()
        .iter()
        .enumerate()
    {
        if index == 0 {
            hard.extend(node_rules(term));
        } else {
            term.reject("constraints have no alternatives, so the first term must hold");
        }
    }
    for it in nodes.get(PREFERRED).items() {
        soft.push((
            it.get("weight").integer(),
            node_rules(&it.get("preference")),
        ));
    }
    for (key, operator, own_operator) in [
        ("podAffinity", "with", "cluster"),
        ("podAntiAffinity", "without", "unique"),
    ] {
        let pods = pod.get("affinity").get(key);
        for term in pods.get(REQUIRED).items() {
            hard.extend(pod_rules(term, operator, Some(own_operator), own, all));
        }
        for it in pods.get(PREFERRED).items() {
            soft.push((
                it.get("weight").integer(),
                pod_rules(&it.get("podAffinityTerm"), operator, None, own, all),
            ));
        }
    }
    for term in pod.get("topologySpreadConstraints").items() {
        if term.get("whenUnsatisfiable").is(&["ScheduleAnyway"]) {
            term.reject(
                "tasks spread over nodes by default, but over zones only by a hard groupBy",
            );
        } else if selector::matches(&term.get("labelSelector"), &own.1.pod_labels()) {
            let key = term.get("topologyKey").text().unwrap_or_default();
            hard.push(map! {"attribute" => attribute(&key), "groupBy" => term.get("maxSkew").integer().unwrap_or(1)});
            term.accept();
        }
    }
    for rule in hard.iter().filter(|it| it.field("unlike") == Yaml::Null) {
        let names_values = ["is", "like"].iter().any(|it| rule.field(it) != Yaml::Null);
        if let Yaml::String(name) = rule.field("attribute")
            && (name != "machine" || names_values)
        {
            app.action(
                &pod,
                &format!(
                    "{} runs only on agents with a matching attribute {name}",
                    own.0.name
                ),
            );
        }
    }
    if !selector::has_text(&pod.get("affinity"), &|_| true) {
        pod.get("affinity").accept();
    }
    // Kelson has no taints.
    pod.get("tolerations").accept();
    soft.sort_by_key(|it| std::cmp::Reverse(it.0));
    (
        hard,
        soft.into_iter().flat_map(|it| it.1).take(16).collect(),
    )
}

pub(super) fn convert(all: &mut [Converted<'_>], app: &mut Application) {
    let found = Vec::from_iter(all.iter().map(|it| rules(it, all, app)));
    for ((workload, object), (constraints, preferences)) in all.iter_mut().zip(found) {
        let is_shared = workload.tasks().any(|it| {
            it.mounts
                .iter()
                .any(|it| it.field("sharedVolume") != Yaml::Null)
        });
        let is_apart = constraints.iter().any(|it| {
            ["unique", "groupBy"]
                .iter()
                .any(|key| it.field(key) != Yaml::Null)
        });
        if is_shared && (workload.kind == "Daemon" || (is_apart && is_replicated(workload))) {
            app.action(&object.node, &format!("{} must run on several nodes, but a Volume is on one; mount a network file system with hostPath", workload.name));
        }
        workload.constraints = constraints;
        if workload.kind != "Daemon" {
            workload
                .main
                .fields
                .set_in("placement", "preferences", preferences);
        }
    }
}
