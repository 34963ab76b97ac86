//! What a specification says of its tasks, as far as it matters to whoever starts them.

use serde_json::Value;

use crate::turn::Placement;

/// What a scheduler needs to know of a task template. Fields that came later are left alone.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Template {
    /// How its tasks are laid over agents. Which agents will do is the kernel's to know.
    pub placement: Placement,
    /// Whether its slots have volumes: a slot has one task at a time then, always on one agent.
    pub has_volumes: bool,
    /// Whether it asks for a port by its number: an agent has one such task at a time.
    pub has_fixed_port: bool,
    /// What one task asks for, in messages: `0.5 cpus and 256Mi`.
    pub shape: String,
}

/// Reads the template that a normalised specification is.
pub fn read(spec: &Value) -> Template {
    let list = |pointer: &str| {
        let list = spec.pointer(pointer).and_then(Value::as_array);
        list.map_or(&[][..], Vec::as_slice)
    };
    let part = |pointer: &str| match spec.pointer(pointer) {
        Some(Value::String(text)) => text.clone(),
        Some(other) => other.to_string(),
        None => "?".to_owned(),
    };
    let numbers = list("/ports").iter();
    let mut numbers: Vec<u64> = numbers.filter_map(|it| it.get("port")?.as_u64()).collect();
    numbers.sort_unstable();
    let numbers: Vec<String> = numbers.iter().map(u64::to_string).collect();
    let ports = match numbers.as_slice() {
        [] => String::new(),
        [one] => format!(" with port {one}"),
        _ => format!(" with ports {}", numbers.join(", ")),
    };
    let limits = match list("/placement/constraints") {
        [] => "",
        _ => " where its constraints hold",
    };
    let has_volumes = !list("/volumes").is_empty();
    let volumes = if has_volumes { " with its volumes" } else { "" };
    let resources = spec.get("resources").and_then(Value::as_object);
    let others = resources.into_iter().flatten();
    let others = others.filter_map(|(name, amount)| {
        let is_common = matches!(name.as_str(), "cpus" | "memory" | "disk");
        let amount = amount.as_str().filter(|_| !is_common)?;
        Some(format!(", {amount} {name}"))
    });
    let others: String = others.collect();
    let (cpus, memory) = (part("/resources/cpus"), part("/resources/memory"));
    Template {
        placement: match spec.pointer("/placement/strategy").and_then(Value::as_str) {
            Some("pack") => Placement::Pack,
            _ => Placement::Spread,
        },
        has_volumes,
        has_fixed_port: !numbers.is_empty(),
        shape: format!("{cpus} cpus and {memory}{others}{ports}{limits}{volumes}"),
    }
}
