//! Chooses the node of new Volumes.
//!
//! The choice binds every user until a move, so it considers all workloads that Volumes
//! connect, and not only the one that starts first. Ties are broken by a hash, so that first users
//! agree and unrelated applications spread.

use std::collections::BTreeSet;

use kelson_model::capability::Capability;
use kelson_model::id::{AgentId, Digest};
use kelson_model::object::{Namespace, ObjectKey};
use kelson_model::resources::Resources;
use kelson_model::template::TaskTemplate;
use kelson_model::volume::VOLUMES_ATTRIBUTE;

use super::capacity::scalar_size;
use super::matchers::{Matchers, attribute};
use super::shared_volumes::SharedVolumes;
use crate::object::Object;
use crate::record::{Agent, Volume};
use crate::state::{State, desired_count};

/// Whether an agent supports volumes and has this much disk.
pub(super) fn can_store(agent: &Agent, namespace: &Namespace, disk: &Resources) -> bool {
    attribute(agent, VOLUMES_ATTRIBUTE).is_some() && agent.free_for(namespace).fits(disk)
}

/// Whether an agent can create volumes with `enforceSize`.
pub(crate) fn can_enforce(agent: &Agent) -> bool {
    Capability::is_advertised(attribute(agent, Capability::ENFORCED_SIZES.attribute))
}

/// The best agent for a task whose Volumes are all new.
pub(super) fn choose_node(
    state: &State,
    volumes: &SharedVolumes<'_>,
    template: &TaskTemplate,
    disk: &Resources,
) -> Option<AgentId> {
    let namespace = volumes.namespace;
    let all = users_in(state, namespace);
    let (names, users) = connected(volumes.names.clone(), all.clone());
    let home_of = |name: &str| state.shared_volume(namespace, name).map(|it| it.agent);
    if let Some(home) = names.iter().find_map(|it| home_of(it)) {
        return Some(home);
    }
    let slots: BTreeSet<_> = users
        .iter()
        .flat_map(|it| state.volumes_of(&it.key))
        .map(|it| it.agent)
        .collect();
    let siblings: BTreeSet<_> = all
        .iter()
        .flat_map(|it| it.shared_volumes())
        .filter_map(home_of)
        .collect();
    let own = Matchers::new(state, Some(namespace), &template.placement);
    let others = users.iter().flat_map(|it| templates(it));
    let others: Vec<_> = others
        .map(|it| (it, Matchers::new(state, Some(namespace), &it.placement)))
        .collect();
    let (of_users, of_all) = (unmet(state, &users), unmet(state, &all));
    let needs_enforcement = SharedVolumes {
        namespace,
        names: names.clone(),
    }
    .needs_enforcement(state);
    let needs_permanence = state.avoids_ephemeral_agents(template);
    let agents = state
        .agents
        .values()
        .filter(|it| !needs_permanence || !it.is_ephemeral())
        .filter(|it| !needs_enforcement || can_enforce(it));
    let eligible = agents
        .filter(|it| it.is_schedulable() && own.matches(it) && can_store(it, namespace, disk));
    let best = eligible.max_by_key(|agent| {
        let (free, total) = (agent.free_for(namespace), &agent.description.resources);
        let has_ports = |it: &TaskTemplate| {
            it.ports
                .iter()
                .filter_map(|it| it.port)
                .all(|it| !agent.used_ports.contains_key(&it))
        };
        // A workload of a later wave may connect any two Volumes of the namespace.
        let holds_all = free.fits(&of_all);
        let seed = names.first().filter(|_| !holds_all).unwrap_or(&"");
        (
            total.fits(&template.resources),
            slots.contains(&agent.id),
            agent.pressure().is_none() && free.fits(&template.resources) && has_ports(template),
            others
                .iter()
                .filter(|(it, rules)| rules.matches(agent) && has_ports(it))
                .count(),
            free.fits(&of_users),
            own.score(agent),
            scalar_size(&free) >= scalar_size(total) / 4,
            holds_all,
            holds_all && siblings.contains(&agent.id),
            scalar_size(&free) >= scalar_size(total) / 2,
            Digest::of(format!("{namespace} {seed} {}", agent.id).as_bytes()).number(),
        )
    });
    best.map(|it| it.id)
}

/// The workloads of a namespace that mount any Volume.
pub(super) fn users_in<'a>(state: &'a State, namespace: &Namespace) -> Vec<&'a Object> {
    let described = state
        .frameworks
        .values()
        .filter_map(|it| it.description.as_deref());
    let kinds: BTreeSet<_> = described
        .flat_map(|it| &it.kinds)
        .map(|it| it.kind.as_str())
        .collect();
    let objects = kinds.into_iter().flat_map(|kind| {
        let from = state
            .objects
            .range(ObjectKey::new(kind, namespace.clone(), "")..);
        from.take_while(move |(key, _)| key.kind == kind && key.namespace == *namespace)
    });
    objects
        .map(|(_, it)| &**it)
        .filter(|it| !it.is_removed && it.shared_volumes().next().is_some())
        .collect()
}

/// The Volumes and workloads that must share a node with these Volumes.
fn connected<'a>(
    mut names: BTreeSet<&'a str>,
    mut rest: Vec<&'a Object>,
) -> (BTreeSet<&'a str>, Vec<&'a Object>) {
    let mut users = Vec::new();
    while let Some(index) = rest
        .iter()
        .position(|it| it.shared_volumes().any(|it| names.contains(it)))
    {
        let user = rest.swap_remove(index);
        names.extend(user.shared_volumes());
        users.push(user);
    }
    (names, users)
}

fn templates(object: &Object) -> impl Iterator<Item = &TaskTemplate> {
    let newest = object.generation_of(object.generation).into_iter();
    newest.flat_map(|it| &it.templates).map(AsRef::as_ref)
}

/// The resources of the workloads that still lack a Volume, and of those Volumes.
fn unmet(state: &State, users: &[&Object]) -> Resources {
    let (mut sum, mut new) = (Resources::default(), BTreeSet::new());
    for user in users {
        let namespace = &user.key.namespace;
        let names = user
            .shared_volumes()
            .filter(|it| state.shared_volume(namespace, it).is_none())
            .collect();
        let volumes = SharedVolumes { namespace, names };
        if !volumes.names.is_empty() {
            let count = desired_count(state, user)
                .filter(|_| !user.is_idle())
                .unwrap_or(1);
            sum = templates(user).fold(sum, |sum, it| sum.plus(&it.resources.times(count)));
            new.extend(volumes.keys());
        }
    }
    let requests = new.iter().filter_map(|it| state.shared_volume_request(it));
    requests.fold(sum, |sum, it| sum.plus(&Volume::disk(it.size)))
}
