//! Assigns the reservations of namespaces to agents.
//!
//! *Flow:* agents are chosen when the manifest is accepted, preferring those with free capacity,
//! and the choice is stored in their records. A shortfall is filled as agents join or other
//! reservations shrink. *Guarantees:* a choice is stable, whatever happens to tasks, members or the
//! agent, until the manifest changes or the agent is declared gone, when another is chosen. No
//! agent reserves more than it has.

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::sync::Arc;

use kelson_model::id::AgentId;
use kelson_model::namespace::{Reservation, ReservationSpec, declared_namespace};
use kelson_model::object::{Namespace, ObjectKey};
use kelson_model::quantity::{Bytes, MilliCpus};
use kelson_model::resources::Resources;
use kelson_model::text::pluralize;

use crate::context::Context;
use crate::placement::Matcher;
use crate::record::Agent;
use crate::state::State;

/// Makes the agents' reservations match a namespace's current manifest.
pub(crate) fn reconcile_reservations(state: &mut State, context: &Context, manifest: &ObjectKey) {
    let Some(namespace) = declared_namespace(manifest) else {
        return;
    };
    let spec = state.declared(namespace.as_str()).cloned();
    let requests = spec.as_deref().map(|spec| spec.reservations.as_slice());
    let requests = requests.unwrap_or_default();
    let left = requests
        .iter()
        .map(|request| (request.name.as_str(), request.agents));
    let mut left: BTreeMap<&str, u32> = left.collect();
    let holders: Vec<Arc<Agent>> = state
        .reservation_holders(namespace.as_str())
        .cloned()
        .collect();
    let mut has_changed = false;
    for agent in holders {
        let all = agent.reservations.iter().cloned();
        let (own, others): (Vec<Reservation>, Vec<Reservation>) =
            all.partition(|one| one.namespace == namespace);
        let mut next = Agent::clone(&agent);
        next.reservations = others;
        for one in own {
            let request = requests.iter().find(|request| request.name == one.name);
            let left = left.get_mut(one.name.as_str()).filter(|left| **left > 0);
            if let Some((request, left)) = request.zip(left)
                && is_eligible(state, &next, request)
            {
                *left -= 1;
                let resources = request.resources.to_resources();
                next.reserve(Reservation { resources, ..one });
            }
        }
        if next.reservations != agent.reservations {
            put(state, next);
            has_changed = true;
        }
    }
    assign_agents(state, context, &namespace, None);
    if has_changed {
        // The released capacity may satisfy other reservations.
        fill_reservations(state, context, None);
    }
}

/// Assigns agents to all unsatisfied reservations. If `only` is given, no other agent is
/// considered.
pub(crate) fn fill_reservations(state: &mut State, context: &Context, only: Option<AgentId>) {
    let reserving: Vec<Namespace> = state.reserving().cloned().collect();
    for namespace in reserving {
        assign_agents(state, context, &namespace, only);
    }
}

/// Moves the reservations of a gone agent to other agents.
pub(crate) fn move_reservations(state: &mut State, context: &Context, id: AgentId) {
    let agent = state.agents.get(&id).cloned();
    if let Some(agent) = agent.filter(|agent| !agent.reservations.is_empty()) {
        let mut agent = Arc::unwrap_or_clone(agent);
        agent.reservations = Vec::new();
        put(state, agent);
        fill_reservations(state, context, None);
    }
}

fn assign_agents(
    state: &mut State,
    context: &Context,
    namespace: &Namespace,
    only: Option<AgentId>,
) {
    let Some(spec) = state.declared(namespace.as_str()).cloned() else {
        return;
    };
    for request in &spec.reservations {
        let holders = state.reservation_holders(namespace.as_str());
        let known = holders.filter(|agent| agent.has_reservation(namespace, &request.name));
        let known = known.count();
        let missing = usize::try_from(request.agents).map_or(0, |all| all.saturating_sub(known));
        if missing == 0 {
            continue;
        }
        let amount = request.resources.to_resources();
        let mut candidates = candidates_for(state, namespace, request, &amount, only);
        candidates.sort_unstable();
        candidates.truncate(missing);
        let agents_label = match candidates.as_slice() {
            [] => continue,
            [(_, only)] => only.to_string(),
            all => {
                let count = u64::try_from(all.len()).unwrap_or(u64::MAX);
                format!("each of {}", pluralize(count, "agent"))
            }
        };
        for (_, id) in candidates {
            let used = state.usage_on(id, namespace);
            if let Some(agent) = state.agents.get(&id).cloned() {
                let mut agent = Arc::unwrap_or_clone(agent);
                agent.reserve(Reservation {
                    namespace: namespace.clone(),
                    name: request.name.clone(),
                    resources: amount.clone(),
                    used,
                });
                put(state, agent);
            }
        }
        let message = format!(
            "{} on {agents_label} reserved for namespace {namespace} ({})",
            request.resources, request.name
        );
        state.push_event(context.event("Reserved", None, message));
    }
}

/// A candidate's sort key: whether the amount is free, then its free capacity. The best sorts
/// first, and ties go to the oldest agent.
type Candidate = (Reverse<(bool, MilliCpus, Bytes)>, AgentId);

/// The eligible agents that do not hold this reservation yet.
fn candidates_for(
    state: &State,
    namespace: &Namespace,
    request: &ReservationSpec,
    amount: &Resources,
    only: Option<AgentId>,
) -> Vec<Candidate> {
    let named = only.and_then(|only| state.agents.get(&only));
    let all = state.agents.values().filter(|_| only.is_none());
    let agents = named.into_iter().chain(all).filter(|agent| {
        agent.is_schedulable()
            && !agent.has_reservation(namespace, &request.name)
            && is_eligible(state, agent, request)
    });
    let candidates = agents.map(|agent| {
        let free = agent.free_for(namespace);
        let rank = (free.fits(amount), free.cpus, free.memory);
        (Reverse(rank), agent.id)
    });
    candidates.collect()
}

/// Whether an agent meets the constraints and is large enough alongside its other reservations.
fn is_eligible(state: &State, agent: &Agent, request: &ReservationSpec) -> bool {
    let mut constraints = request.constraints.iter();
    let suits = constraints.all(|constraint| {
        let matcher = Matcher::new(state, None, constraint);
        matcher.is_none_or(|matcher| matcher.matches(agent))
    });
    suits && agent.can_reserve(&request.resources.to_resources())
}

/// Stores an agent whose reservations changed, which changes the capacity available to others.
fn put(state: &mut State, agent: Agent) {
    let capacity_version = state.next_capacity_version();
    state.put_agent(Agent {
        capacity_version,
        ..agent
    });
}
