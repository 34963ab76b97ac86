//! Explains which agents reserve capacity, and for which namespaces.

use std::collections::BTreeSet;
use std::sync::Arc;

use kelson_model::namespace::declared_namespace;
use kelson_model::object::{Namespace, ObjectKey};
use kelson_model::view::Explanation;
use kelson_state::State;
use kelson_state::record::Agent;
use kelson_state::report::{line, short_list};

/// Names the other namespaces for which these agents reserve capacity.
pub(super) fn explain_reserved(
    state: &State,
    agents: &[&Arc<Agent>],
    namespace: &Namespace,
) -> String {
    let all = agents.iter().flat_map(|agent| &agent.reservations);
    let others = all.filter(|one| !namespace.is_within(&one.namespace));
    let others = others.filter(|one| state.is_visible(&one.namespace));
    let others: BTreeSet<&str> = others.map(|one| one.namespace.as_str()).collect();
    let others: Vec<String> = others.into_iter().map(str::to_owned).collect();
    let ids: Vec<String> = agents.iter().map(|agent| agent.id.to_string()).collect();
    let (ids, others) = (short_list(&ids), short_list(&others));
    format!(
        "the capacity on {} is reserved for {}",
        ids.unwrap_or_default(),
        others.map_or_else(
            || "another namespace".to_owned(),
            |it| format!("namespace {it}")
        )
    )
}

/// One line for each reservation of a Namespace, with the agents that hold it.
pub(super) fn explain_reservation_holders(state: &State, object: &ObjectKey) -> Vec<Explanation> {
    let Some(namespace) = declared_namespace(object) else {
        return Vec::new();
    };
    let spec = state.declared(namespace.as_str());
    let requests = spec.into_iter().flat_map(|spec| &spec.reservations);
    let lines = requests.filter_map(|request| {
        let holders = state.reservation_holders(namespace.as_str());
        let holders = holders.filter(|agent| agent.has_reservation(&namespace, &request.name));
        let holders = holders.map(|agent| format!("{} ({})", agent.id, agent.description.name));
        let holders: Vec<String> = holders.collect();
        let (name, amount, holders) = (&request.name, &request.resources, short_list(&holders)?);
        let message = format!("reservation {name} has {amount} on {holders}");
        Some(line("Kept", message))
    });
    lines.collect()
}
