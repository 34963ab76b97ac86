//! Reservations: which agents keep the room that a namespace has reserved.
//!
//! *Flow:* agents are chosen when the manifest is accepted, those first that have the room free;
//! from then on it stands in their rows. Where there are too few, those that come are taken, and
//! those that keep less for others from then on. *Guarantees:* what was chosen stays chosen,
//! whatever becomes of tasks, members and the agent itself, until the manifest says otherwise or a
//! person says that the agent is gone: then another one is chosen. No agent is chosen for more than
//! it has.

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::sync::Arc;

use kelson_model::id::AgentId;
use kelson_model::namespace::{Reservation, ReservationWish, declared};
use kelson_model::object::{Namespace, ObjectKey};
use kelson_model::quantity::{Bytes, MilliCpus};
use kelson_model::resources::Resources;
use kelson_model::text::number;

use crate::context::Context;
use crate::placement::{Matcher, attribute};
use crate::record::Agent;
use crate::state::State;

/// Has agents keep what the manifest of a namespace says now, and nothing that it does not say.
pub(crate) fn settle_reservations(state: &mut State, context: &Context, manifest: &ObjectKey) {
    let Some(namespace) = declared(manifest) else {
        return;
    };
    let spec = state.declared(namespace.as_str()).cloned();
    let wishes = spec.as_deref().map(|spec| spec.reservations.as_slice());
    let wishes = wishes.unwrap_or_default();
    let left = wishes.iter().map(|wish| (wish.name.as_str(), wish.agents));
    let mut left: BTreeMap<&str, u32> = left.collect();
    let keepers: Vec<Arc<Agent>> = state.keepers_of(namespace.as_str()).cloned().collect();
    let mut has_changed = false;
    for agent in keepers {
        let all = agent.reservations.iter().cloned();
        let (own, others): (Vec<Reservation>, Vec<Reservation>) =
            all.partition(|one| one.namespace == namespace);
        let mut next = Agent::clone(&agent);
        next.reservations = others;
        for one in own {
            let wish = wishes.iter().find(|wish| wish.name == one.name);
            let left = left.get_mut(one.name.as_str()).filter(|left| **left > 0);
            if let Some((wish, left)) = wish.zip(left)
                && will_do(state, &next, wish)
            {
                *left -= 1;
                let resources = wish.resources.to_resources();
                next.keep(Reservation { resources, ..one });
            }
        }
        if next.reservations != agent.reservations {
            put(state, next);
            has_changed = true;
        }
    }
    find_keepers(state, context, &namespace, None);
    if has_changed {
        // What they keep no more may be enough for others that lack some.
        fill_reservations(state, context, None);
    }
}

/// Looks for agents for all that is reserved and that too few keep; where one is named, it is that
/// one or none.
pub(crate) fn fill_reservations(state: &mut State, context: &Context, only: Option<AgentId>) {
    let reserving: Vec<Namespace> = state.reserving().cloned().collect();
    for namespace in reserving {
        find_keepers(state, context, &namespace, only);
    }
}

/// Has others keep what an agent has kept that will not come back.
pub(crate) fn move_reservations(state: &mut State, context: &Context, id: AgentId) {
    let agent = state.agents.get(&id).cloned();
    if let Some(agent) = agent.filter(|agent| !agent.reservations.is_empty()) {
        let mut agent = Arc::unwrap_or_clone(agent);
        agent.reservations = Vec::new();
        put(state, agent);
        fill_reservations(state, context, None);
    }
}

fn find_keepers(
    state: &mut State,
    context: &Context,
    namespace: &Namespace,
    only: Option<AgentId>,
) {
    let Some(spec) = state.declared(namespace.as_str()).cloned() else {
        return;
    };
    for wish in &spec.reservations {
        let keepers = state.keepers_of(namespace.as_str());
        let known = keepers.filter(|agent| agent.keeps(namespace, &wish.name));
        let known = known.count();
        let missing = usize::try_from(wish.agents).map_or(0, |all| all.saturating_sub(known));
        if missing == 0 {
            continue;
        }
        let amount = wish.resources.to_resources();
        let mut places = places_for(state, namespace, wish, &amount, only);
        places.sort_unstable();
        places.truncate(missing);
        let whom = match places.as_slice() {
            [] => continue,
            [(_, only)] => only.to_string(),
            all => {
                let count = u64::try_from(all.len()).unwrap_or(u64::MAX);
                format!("each of {}", number(count, "agent"))
            }
        };
        for (_, id) in places {
            let used = state.held_on(id, namespace);
            if let Some(agent) = state.agents.get(&id).cloned() {
                let mut agent = Arc::unwrap_or_clone(agent);
                agent.keep(Reservation {
                    namespace: namespace.clone(),
                    name: wish.name.clone(),
                    resources: amount.clone(),
                    used,
                });
                put(state, agent);
            }
        }
        let message = format!(
            "{} on {whom} reserved for namespace {namespace} ({})",
            wish.resources, wish.name
        );
        state.push_event(context.event("Reserved", None, message));
    }
}

/// An agent among those that could keep something: whether it has that free, and how much it has.
/// The best comes first, and of equal ones the oldest.
type Place = (Reverse<(bool, MilliCpus, Bytes)>, AgentId);

/// The agents that could keep what is wished, and do not yet.
fn places_for(
    state: &State,
    namespace: &Namespace,
    wish: &ReservationWish,
    amount: &Resources,
    only: Option<AgentId>,
) -> Vec<Place> {
    let named = only.and_then(|only| state.agents.get(&only));
    let all = state.agents.values().filter(|_| only.is_none());
    let agents = named.into_iter().chain(all).filter(|agent| {
        agent.takes_tasks() && !agent.keeps(namespace, &wish.name) && will_do(state, agent, wish)
    });
    let places = agents.map(|agent| {
        let free = agent.free_for(namespace);
        let rank = (free.fits(amount), free.cpus, free.memory);
        (Reverse(rank), agent.id)
    });
    places.collect()
}

/// Whether an agent meets the constraints, and is large enough beside all that it keeps.
fn will_do(state: &State, agent: &Agent, wish: &ReservationWish) -> bool {
    let mut constraints = wish.constraints.iter();
    let suits = constraints.all(|constraint| {
        let asked = Matcher::of(state, None, constraint);
        asked.is_none_or(|asked| asked.suits(|name| attribute(agent, name)))
    });
    suits && agent.could_keep(&wish.resources.to_resources())
}

/// Writes an agent that keeps more or less than before: there is other room for others.
fn put(state: &mut State, agent: Agent) {
    let room_version = state.next_room_version();
    state.put_agent(Agent {
        room_version,
        ..agent
    });
}
