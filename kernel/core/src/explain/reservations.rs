//! What is reserved: for whom room is kept, and what of it a namespace does not have yet.

use std::collections::BTreeSet;
use std::sync::Arc;

use kelson_model::object::{Health, Namespace};
use kelson_model::resources::Resources;
use kelson_model::text::number;

use super::claims::few;
use super::{Explanation, line};
use crate::record::Agent;
use crate::state::{State, kept_from};

/// For whom these agents keep room that a namespace may not have.
pub(super) fn explain_kept(agents: &[&Arc<Agent>], namespace: &Namespace) -> String {
    let all = agents.iter().flat_map(|agent| &agent.reservations);
    let others = all.filter(|one| !namespace.is_within(&one.namespace));
    let others: BTreeSet<&str> = others.map(|one| one.namespace.as_str()).collect();
    let others: Vec<String> = others.into_iter().map(str::to_owned).collect();
    let ids: Vec<String> = agents.iter().map(|agent| agent.id.to_string()).collect();
    let (ids, others) = (few(&ids), few(&others));
    format!(
        "the room on {} is held for namespace {} by a reservation",
        ids.unwrap_or_default(),
        others.unwrap_or_default()
    )
}

/// What a namespace has reserved and does not have: agents that would keep it, what one has not
/// that does, or what others hold there.
pub(crate) fn explain_reservations(
    state: &State,
    namespace: &Namespace,
) -> Option<(Health, Explanation)> {
    let spec = state.declared(namespace.as_str())?;
    for wish in &spec.reservations {
        let keepers = state.keepers_of(namespace.as_str());
        let keepers = keepers.filter(|agent| agent.keeps(namespace, &wish.name));
        let count = u64::try_from(keepers.count()).unwrap_or(u64::MAX);
        if count < u64::from(wish.agents) {
            let (name, amount) = (&wish.name, &wish.resources);
            let wanted = number(wish.agents, "agent");
            let message = format!(
                "{count} of {wanted} keep {amount} for it ({name}): no other that takes tasks will do and is large enough"
            );
            return Some((Health::Degraded, line("Reservation", message)));
        }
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
