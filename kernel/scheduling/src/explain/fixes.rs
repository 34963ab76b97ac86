//! Suggests fixes for tasks that cannot be placed. Each starts with `; ` and follows the reason.

use std::collections::BTreeSet;
use std::sync::Arc;

use kelson_model::namespace::describe_amount;
use kelson_model::object::Namespace;
use kelson_model::placement::{Constraint, Rule};
use kelson_model::resources::Resources;
use kelson_model::template::TaskTemplate;
use kelson_state::placement::attribute;
use kelson_state::record::Agent;
use kelson_state::report::short_list;

/// The resources missing on the agent that comes closest to fitting a task.
pub(super) fn for_capacity(
    agents: &[&Arc<Agent>],
    namespace: &Namespace,
    wanted: &Resources,
) -> String {
    let large = agents
        .iter()
        .filter(|it| it.max_for(namespace).fits(wanted));
    let nearest = large.min_by_key(|agent| {
        let missing = wanted.minus(&agent.free_for(namespace));
        let parts = missing.paired_with(wanted);
        let parts =
            parts.filter_map(|(missing, all)| missing.saturating_mul(1000).checked_div(all));
        parts.fold(0_u64, u64::saturating_add)
    });
    let Some(agent) = nearest else {
        let is_nowhere = |name: &str| {
            let mut all = agents.iter().map(|agent| &agent.description.resources);
            all.all(|has| has.amount_of(name) == 0)
        };
        return match wanted.custom.iter().find(|(name, _)| is_nowhere(name)) {
            Some((name, _)) => format!("; add an agent that has {name}, or remove the request"),
            None => "; request less, or add an agent that has that much".to_owned(),
        };
    };
    let scarce = agent.free_for(namespace).reductions_from(wanted);
    let missing: Vec<String> = scarce
        .iter()
        .map(|(name, free)| describe_amount(name, wanted.amount_of(name).saturating_sub(*free)))
        .collect();
    let missing = missing.join(" and ");
    format!("; one would start with {missing} more free on {}", agent.id)
}

/// For when no agent with capacity has the template's ports.
pub(super) fn for_ports(template: &TaskTemplate) -> &'static str {
    if template.ports.iter().any(|request| request.port.is_some()) {
        "; omit the port numbers to get free ports, or add an agent"
    } else {
        "; start agents with a wider --port-range, or add one"
    }
}

/// For when a per-agent constraint excludes all these agents.
pub(super) fn for_constraint(agents: &[&Arc<Agent>], constraint: &Constraint) -> String {
    let name = &constraint.attribute;
    match constraint.rule() {
        Some(Rule::With(other)) => {
            format!("; start a task of {other} on an agent that is eligible for these tasks")
        }
        Some(Rule::Without(other)) => format!("; add an agent whose {name} has no {other}"),
        Some(Rule::Is(_) | Rule::Like(_) | Rule::Unlike(_)) => {
            let values = agents.iter().filter_map(|agent| attribute(agent, name));
            let values: BTreeSet<&str> = values.collect();
            let values: Vec<String> = values.iter().map(|it| format!("{name}={it}")).collect();
            let there = match short_list(&values) {
                Some(values) => format!("there are agents with {values}"),
                None => format!("no agent has the attribute {name}"),
            };
            format!("; add one that does, or change the constraint: {there}")
        }
        Some(Rule::MaxPer(_) | Rule::Cluster | Rule::GroupBy(_)) | None => String::new(),
    }
}

/// For when topology constraints exclude every agent, and no domain merely lacks capacity.
pub(super) fn for_topology(template: &TaskTemplate) -> String {
    let all = template.placement.constraints.iter();
    let counted = all.filter(|one| one.is_collective());
    let names: BTreeSet<&str> = counted.map(|one| one.attribute.as_str()).collect();
    let names = Vec::from_iter(names).join(" and ");
    format!("; add an agent with another {names}, or allow more")
}
