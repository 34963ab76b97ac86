//! What is reserved: for whom room is kept, and what of it a namespace does not have yet.

use std::collections::BTreeSet;
use std::sync::Arc;

use kelson_model::namespace::{ReservationWish, declared};
use kelson_model::object::{Health, Namespace, ObjectKey};
use kelson_model::resources::Resources;
use kelson_model::text::number;

use super::claims::few;
use super::{Explanation, line};
use crate::allocator::{Matcher, attribute};
use crate::record::Agent;
use crate::state::{State, kept_from};

/// For whom these agents keep room that a namespace may not have.
pub(super) fn explain_kept(state: &State, agents: &[&Arc<Agent>], namespace: &Namespace) -> String {
    let all = agents.iter().flat_map(|agent| &agent.reservations);
    let others = all.filter(|one| !namespace.is_within(&one.namespace));
    let others = others.filter(|one| state.may_name(&one.namespace));
    let others: BTreeSet<&str> = others.map(|one| one.namespace.as_str()).collect();
    let others: Vec<String> = others.into_iter().map(str::to_owned).collect();
    let ids: Vec<String> = agents.iter().map(|agent| agent.id.to_string()).collect();
    let (ids, others) = (few(&ids), few(&others));
    format!(
        "the room on {} is held for {} by a reservation",
        ids.unwrap_or_default(),
        others.map_or_else(
            || "another namespace".to_owned(),
            |it| format!("namespace {it}")
        )
    )
}

/// Which agents keep room for the namespace that an object declares, a line for each reservation.
pub(super) fn explain_keepers(state: &State, object: &ObjectKey) -> Vec<Explanation> {
    let Some(namespace) = declared(object) else {
        return Vec::new();
    };
    let spec = state.declared(namespace.as_str());
    let wishes = spec.into_iter().flat_map(|spec| &spec.reservations);
    let lines = wishes.filter_map(|wish| {
        let keepers = state.keepers_of(namespace.as_str());
        let keepers = keepers.filter(|agent| agent.keeps(&namespace, &wish.name));
        let keepers = keepers.map(|agent| format!("{} ({})", agent.id, agent.description.name));
        let keepers: Vec<String> = keepers.collect();
        let (name, amount, keepers) = (&wish.name, &wish.resources, few(&keepers)?);
        let message = format!("reservation {name} has {amount} on {keepers}");
        Some(line("Kept", message))
    });
    lines.collect()
}

/// That too few agents keep a reservation, and what the others lack.
fn unmet(state: &State, namespace: &Namespace, wish: &ReservationWish) -> Option<String> {
    let (name, amount) = (&wish.name, &wish.resources);
    let keepers = state.keepers_of(namespace.as_str());
    let count = keepers.filter(|it| it.keeps(namespace, name)).count();
    if u32::try_from(count).unwrap_or(u32::MAX) >= wish.agents {
        return None;
    }
    let wanted = number(wish.agents, "agent");
    let other = if count == 0 { "" } else { " other" };
    let lack = lack_of_others(state, namespace, wish);
    Some(format!(
        "{count} of {wanted} keep {amount} for it ({name}): no{other} agent {lack}"
    ))
}

/// What none of the agents does that do not keep a reservation.
fn lack_of_others(state: &State, namespace: &Namespace, wish: &ReservationWish) -> String {
    let mut left: Vec<&Arc<Agent>> = state.agents.values().collect();
    left.retain(|agent| agent.takes_tasks() && !agent.keeps(namespace, &wish.name));
    if left.is_empty() {
        return "takes tasks".to_owned();
    }
    let mut asked: Vec<String> = Vec::new();
    for constraint in &wish.constraints {
        if let Some(matcher) = Matcher::of(state, None, constraint) {
            left.retain(|agent| matcher.suits(|name| attribute(agent, name)));
        }
        asked.push(format!("`{constraint}`"));
        if left.is_empty() {
            return format!("that takes tasks meets {}", asked.join(" and "));
        }
    }
    let which = if asked.is_empty() {
        "takes tasks"
    } else {
        "meets the constraints"
    };
    format!("that {which} is large enough, beside what it keeps already")
}

/// What a namespace has reserved and does not have: agents that would keep it, what one has not
/// that does, or what others hold there.
pub(crate) fn explain_reservations(
    state: &State,
    namespace: &Namespace,
) -> Option<(Health, Explanation)> {
    let spec = state.declared(namespace.as_str())?;
    let wishes = spec.reservations.iter();
    let all: Vec<String> = wishes
        .filter_map(|it| unmet(state, namespace, it))
        .collect();
    if !all.is_empty() {
        return Some((Health::Degraded, line("Reservation", all.join("; "))));
    }
    let mut keepers = state.keepers_of(namespace.as_str());
    if let Some(small) = keepers.find(|agent| !agent.description.resources.fits(&agent.kept())) {
        let (id, has) = (small.id, &small.description.resources);
        let message = format!(
            "{id} has come back with {has}, which is less than it keeps: another one is chosen once the manifest changes"
        );
        return Some((Health::Degraded, line("Reservation", message)));
    }
    let mut keepers = state.keepers_of(namespace.as_str());
    if let Some(away) = keepers.find(|agent| !agent.takes_tasks()) {
        let id = away.id;
        let message = format!(
            "{id} keeps room for it and takes no tasks now: another one is chosen once it is gone (`kelson agents gone {id}`)"
        );
        return Some((Health::Degraded, line("Reservation", message)));
    }
    let mut keepers = state.keepers_of(namespace.as_str());
    let waiting = keepers.find(|agent| {
        // What is kept for it alone, where so much is free.
        let own = |free: &Resources| {
            let kept = |from| kept_from(&agent.reservations, free, from);
            kept(None).minus(&kept(Some(namespace)))
        };
        !own(&agent.free()).fits(&own(&agent.description.resources))
    })?;
    let message = format!(
        "{} keeps room for it as it comes free: others had it before, and go on until they end",
        waiting.id
    );
    Some((Health::Progressing, line("Reservation", message)))
}
