//! The resources, ports and constraints of a task template, for validation and calculations.

use serde_json::Value;

use crate::template::list;

/// What the tasks of a template request. Unknown fields are ignored.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Details {
    /// Thousandths of a cpu.
    pub cpus: u64,
    /// Bytes of memory.
    pub memory: u64,
    /// Their declared ports.
    pub ports: Vec<Port>,
    /// Their priority; 0 by default.
    pub priority: i64,
    /// Their placement constraints.
    pub constraints: Vec<Constraint>,
    /// The names in `run.env`.
    pub variables: Vec<String>,
}

/// A port of a task.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Port {
    /// Its name.
    pub name: String,
    /// Its number; absent if each task gets a dynamic one.
    pub number: Option<u64>,
}

/// The type of a constraint.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Constraint {
    /// An attribute of the agent: `is`, `like` or `unlike`.
    Agent,
    /// A limit on the tasks per value: `unique` or `maxPer`.
    Limit,
    /// Tasks are spread evenly over the values of this attribute.
    GroupBy(String),
    /// A constraint on other tasks, or one that is newer than this SDK.
    Other,
}

impl Details {
    /// Reads them from a normalized specification that is a task template.
    pub fn read(spec: &Value) -> Self {
        let (run, resources, placement) = (&spec["run"], &spec["resources"], &spec["placement"]);
        let port = |port: &Value| Port {
            name: text(&port["name"]).to_owned(),
            number: port["port"].as_u64(),
        };
        let variables = run["env"].as_object().into_iter().flatten();
        Self {
            cpus: thousandths(text(&resources["cpus"])).unwrap_or(0),
            memory: bytes(text(&resources["memory"])).unwrap_or(0),
            ports: list(&spec["ports"]).iter().map(port).collect(),
            priority: spec["priority"].as_i64().unwrap_or(0),
            constraints: list(&placement["constraints"])
                .iter()
                .map(constraint)
                .collect(),
            variables: variables.map(|(name, _)| name.clone()).collect(),
        }
    }
}

fn constraint(rule: &Value) -> Constraint {
    let has = |word: &str| rule.get(word).is_some();
    if has("is") || has("like") || has("unlike") {
        Constraint::Agent
    } else if has("unique") || has("maxPer") {
        Constraint::Limit
    } else if has("groupBy") {
        Constraint::GroupBy(text(&rule["attribute"]).to_owned())
    } else {
        Constraint::Other
    }
}

fn text(value: &Value) -> &str {
    value.as_str().unwrap_or_default()
}

fn thousandths(text: &str) -> Option<u64> {
    let (whole, part) = text.split_once('.').unwrap_or((text, ""));
    format!("{whole}{part:0<3}").parse().ok()
}

fn bytes(text: &str) -> Option<u64> {
    let mut units = ["Ki", "Mi", "Gi", "Ti"].iter().zip([10, 20, 30, 40]);
    let found = units.find_map(|(unit, bits)| Some((text.strip_suffix(unit)?, bits)));
    let (number, bits) = found.unwrap_or((text, 0));
    number.parse::<u64>().ok()?.checked_mul(1 << bits)
}
