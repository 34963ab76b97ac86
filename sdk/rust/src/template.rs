//! The parts of a task template that matter for starting tasks.

use serde::Deserialize;
use serde_json::Value;

pub use crate::details::{Constraint, Details, Port};
use crate::quantity::{Span, duration_ms};
use crate::turn::Placement;

/// An agent's lease, and the time to kill a task after its grace period; in ms.
const LEASE: u64 = 10_000;
const KILLING: u64 = 5000;

/// What a scheduler needs to know of a task template. Fields that came later are left alone.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Template {
    /// Whether its tasks are spread or packed. The kernel decides which agents are eligible.
    pub placement: Placement,
    /// Whether its slots have volumes. A slot then has one task at a time, always on the same
    /// agent.
    pub has_volumes: bool,
    /// Whether it has a static port. An agent then runs one such task at a time.
    pub has_fixed_port: bool,
    /// Whether the tasks of other workloads decide which agents are eligible.
    pub follows_others: bool,
    /// What one task requests, for messages: `0.5 cpus and 256Mi`.
    pub shape: String,
}

/// One of the templates that a kind [lists](crate::Spec::TEMPLATES). Put it in the items' type, as
/// a field with `#[serde(flatten)]` and `#[schemars(skip)]`.
#[derive(Debug, Clone, PartialEq, Eq, Deserialize)]
#[serde(from = "Value")]
pub struct Listed {
    /// The parts that every template has.
    pub template: Template,
    /// Identifies the template's content. A task with the same value need not be replaced. It
    /// differs from [`Task::template_id`](crate::Task::template_id).
    pub content: u64,
    /// The names of its ports, as they are written.
    pub ports: Vec<String>,
    /// The names of its volumes, sorted.
    pub volumes: Vec<String>,
    /// How long after its agent becomes unreachable a task is certain to have stopped; absent if it
    /// is not fenced.
    pub fenced_after: Option<Span>,
}

impl From<Value> for Listed {
    fn from(spec: Value) -> Self {
        let text = |pointer: &str| spec.pointer(pointer).and_then(Value::as_str);
        let names = |field: &str| -> Vec<String> {
            let items = spec.get(field).and_then(Value::as_array).into_iter();
            let names = items.flatten().filter_map(|it| it.get("name")?.as_str());
            names.map(str::to_owned).collect()
        };
        let mut volumes = names("volumes");
        volumes.sort();
        let is_fenced = text("/unreachable/tasks") == Some("fence");
        let grace = text("/stop/grace").and_then(duration_ms);
        // The clocks of nodes differ in rate by at most a tenth.
        let there = grace
            .filter(|_| is_fenced)
            .map(|it| it.saturating_add(LEASE));
        Self {
            template: read(&spec),
            ports: names("ports"),
            volumes,
            fenced_after: there.map(|it| Span(it.saturating_add(it / 10 + KILLING))),
            content: content(spec),
        }
    }
}

/// A hash (FNV-1a) of a template, without what changes under a running task.
fn content(mut spec: Value) -> u64 {
    let forget = |value: Option<&mut Value>, field: &str| {
        value.and_then(Value::as_object_mut)?.remove(field)
    };
    forget(Some(&mut spec), "priority");
    forget(spec.get_mut("placement"), "preferences");
    forget(spec.get_mut("placement"), "strategy");
    forget(spec.get_mut("unreachable"), "replaceAfter");
    let removed = ["aliases", "allowFrom", "allowTo", "headless"]
        .map(|field| forget(spec.get_mut("network"), field).is_some());
    let rest = spec.get("network").and_then(Value::as_object);
    if removed.contains(&true) && rest.is_some_and(serde_json::Map::is_empty) {
        forget(Some(&mut spec), "network");
    }
    let volumes = spec.get_mut("volumes").and_then(Value::as_array_mut);
    for volume in volumes.into_iter().flatten() {
        forget(Some(volume), "size");
        forget(Some(volume), "backup");
    }
    let mix = |hash: u64, byte: u8| (hash ^ u64::from(byte)).wrapping_mul(0x100_0000_01b3);
    spec.to_string().bytes().fold(0xcbf2_9ce4_8422_2325, mix)
}

/// Reads it from a normalized specification that is a task template.
pub fn read(spec: &Value) -> Template {
    let (placement, resources) = (&spec["placement"], &spec["resources"]);
    let part = |name: &str| match &resources[name] {
        Value::String(text) => text.clone(),
        Value::Null => "?".to_owned(),
        other => other.to_string(),
    };
    let numbers = list(&spec["ports"]).iter();
    let mut numbers: Vec<u64> = numbers.filter_map(|it| it.get("port")?.as_u64()).collect();
    numbers.sort_unstable();
    let numbers: Vec<String> = numbers.iter().map(u64::to_string).collect();
    let ports = match numbers.as_slice() {
        [] => String::new(),
        [one] => format!(" with port {one}"),
        _ => format!(" with ports {}", numbers.join(", ")),
    };
    let constraints = list(&placement["constraints"]);
    let is_about_others = |it: &Value| it.get("with").or(it.get("without")).is_some();
    let limits = match constraints {
        [] => "",
        _ => " where its constraints hold",
    };
    let has_volumes = !list(&spec["volumes"]).is_empty();
    let volumes = if has_volumes { " with its volumes" } else { "" };
    let others = resources.as_object().into_iter().flatten();
    let others = others.filter_map(|(name, amount)| {
        let is_common = matches!(name.as_str(), "cpus" | "memory" | "disk");
        let amount = amount.as_str().filter(|_| !is_common)?;
        Some(format!(", {amount} {name}"))
    });
    let others: String = others.collect();
    let (cpus, memory) = (part("cpus"), part("memory"));
    Template {
        placement: match placement["strategy"].as_str() {
            Some("pack") => Placement::Pack,
            _ => Placement::Spread,
        },
        has_volumes,
        follows_others: constraints.iter().any(is_about_others),
        has_fixed_port: !numbers.is_empty(),
        shape: format!("{cpus} cpus and {memory}{others}{ports}{limits}{volumes}"),
    }
}

/// The items of a list; none if it is absent.
pub(crate) fn list(value: &Value) -> &[Value] {
    value.as_array().map_or(&[], Vec::as_slice)
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn listed(command: &str, size: &str, priority: i32) -> Listed {
        Listed::from(json!({"run": {"command": command}, "priority": priority,
            "volumes": [{"name": "data", "size": size, "path": "data"}],
            "stop": {"grace": "10s"}, "unreachable": {"tasks": "fence"}}))
    }

    #[test]
    fn what_changes_under_a_running_task_is_no_other_content() {
        let content = listed("db", "1Gi", 0).content;
        assert_eq!(listed("db", "2Gi", 5).content, content);
        assert_ne!(listed("db2", "1Gi", 0).content, content);
    }

    #[test]
    fn of_the_network_fields_only_the_host_name_changes_the_content() {
        let plain = content(json!({"run": {}}));
        let with = |network: Value| content(json!({"run": {}, "network": network}));
        assert_eq!(with(json!({"allowFrom": [], "aliases": ["db"]})), plain);
        assert_ne!(with(json!({"resolvableHostname": true})), plain);
    }

    #[test]
    fn a_fence_has_closed_after_the_lease_and_the_grace_with_time_to_spare() {
        assert_eq!(listed("db", "1Gi", 0).fenced_after, Some(Span(27_000)));
        let kept = Listed::from(json!({"stop": {"grace": "10s"}}));
        assert_eq!(kept.fenced_after, None);
    }
}
