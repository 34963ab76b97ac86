//! Explains volumes that are missing, have the wrong size or block an object's tasks.

use std::collections::BTreeSet;

use kelson_model::agent::AgentState;
use kelson_model::id::AgentId;
use kelson_model::template::TaskTemplate;
use kelson_model::text::pluralize;
use kelson_model::view::Explanation;
use kelson_model::volume::VolumeState;
use kelson_scheduler_api::Demand;
use kelson_state::State;
use kelson_state::lifecycle::free_disk_on;
use kelson_state::object::Object;
use kelson_state::placement::{awaited_agent, requested_volumes};
use kelson_state::record::Volume;
use kelson_state::report::{describe_volume, line};

/// Maximum number of volumes listed.
const MAX_VOLUMES: usize = 10;

/// One line for each missing or wrongly sized volume, and for each slot whose volumes are on
/// several agents.
pub(super) fn explain_volumes(state: &State, object: &Object) -> Vec<Explanation> {
    let newest = object.generation_of(object.generation);
    let templates = || newest.into_iter().flat_map(|newest| &newest.templates);
    let requests: Vec<_> = templates().flat_map(|template| &template.volumes).collect();
    if requests.is_empty() {
        return Vec::new();
    }
    let lines = state.volumes_of(&object.key).filter_map(|volume| {
        let request = requests
            .iter()
            .find(|request| request.name == volume.name)?;
        let (agent, which) = (volume.agent, describe_volume(volume));
        if volume.state == VolumeState::Missing {
            let message = format!("{agent} no longer has {which}: {}", delete_hint(volume));
            return Some(line("VolumeMissing", message));
        }
        (request.size != volume.size && volume.orphaned.is_none()).then(|| {
            let (has, wanted) = (volume.size.humanize(), request.size.humanize());
            if request.size < volume.size {
                let message = format!("{which} stays at {has} although {wanted} is requested");
                return line("VolumeLarge", format!("{message}: a volume never shrinks"));
            }
            let left = free_disk_on(state, agent, &object.key.namespace).humanize();
            let message =
                format!("{which} has {has} but {wanted} is requested: {agent} has {left} left");
            line("VolumeSmall", message)
        })
    });
    let apart = templates().flat_map(|template| explain_split_volumes(state, object, template));
    lines.chain(apart).take(MAX_VOLUMES).collect()
}

/// One line for each slot that cannot start because its requested volumes are on several agents.
fn explain_split_volumes(
    state: &State,
    object: &Object,
    template: &TaskTemplate,
) -> Vec<Explanation> {
    let slots = state.volumes_of(&object.key).map(|volume| volume.slot);
    let slots: BTreeSet<u32> = slots.collect();
    let apart = slots.into_iter().filter_map(|slot| {
        let wanted = requested_volumes(state, &object.key, slot, &template.volumes);
        let (first, others) = wanted.split_first()?;
        let other = others.iter().find(|other| other.agent != first.agent)?;
        let message = format!(
            "{} is on {}, and {} on {}: no task can have both; `kelson volumes delete {}` (or {}) \
             deletes one and its data",
            describe_volume(first),
            first.agent,
            describe_volume(other),
            other.agent,
            first.id,
            other.id
        );
        Some(line("VolumesApart", message))
    });
    apart.collect()
}

/// Explains a pinned demand whose agent is unschedulable.
pub(super) fn explain_pinned(state: &State, demand: &Demand) -> Option<Explanation> {
    let id = demand.agent?;
    let agent = state.agents.get(&id)?;
    let why = match (agent.state, &agent.drain) {
        (AgentState::Ready, None) => format!("which {} cordoned", agent.cordon.as_ref()?.by),
        (AgentState::Ready, Some(drain)) => format!("which {} drains", drain.by),
        (AgentState::Unreachable, _) => "which cannot be reached".to_owned(),
        (AgentState::Gone, _) => "which is gone".to_owned(),
    };
    let tasks = pluralize(demand.count, "task");
    let wait = if demand.count == 1 { "waits" } else { "wait" };
    let there = waited_for(state, demand, id);
    let there = there.map(|volume| {
        let keep = match agent.state {
            AgentState::Ready => format!("; `kelson volumes move {}` keeps the data", volume.id),
            AgentState::Unreachable | AgentState::Gone => String::new(),
        };
        format!(
            ": {} is there; {}{keep}",
            describe_volume(volume),
            delete_hint(volume)
        )
    });
    let message = format!(
        "{tasks} {wait} for {id}, {why}{}",
        there.unwrap_or_default()
    );
    Some(line("AgentAwaited", message))
}

/// Explains that tasks wait for an agent that may already have their volumes.
pub(super) fn explain_awaited(
    state: &State,
    demand: &Demand,
    template: &TaskTemplate,
) -> Option<Explanation> {
    let id = awaited_agent(state, demand, template)?;
    let tasks = pluralize(demand.count, "task");
    let wait = if demand.count == 1 { "waits" } else { "wait" };
    let has_joined = state.agents.get(&id)?.state == AgentState::Ready;
    let until = if has_joined {
        "it reports its volumes".to_owned()
    } else {
        format!(
            "it returns (to a new cluster, by `kelson agent join` with --take-over) or you run `kelson agents gone {id}`"
        )
    };
    let message = format!(
        "{tasks} {wait} for {id}, which was in the cluster before and may have their volumes, until {until}"
    );
    Some(line("AgentAwaited", message))
}

/// An unused volume of the demand's workload on an agent.
fn waited_for<'a>(state: &'a State, demand: &Demand, agent: AgentId) -> Option<&'a Volume> {
    let key = &state.object_of(demand.workload)?.key;
    let mut there = state.volumes_on(agent).map(AsRef::as_ref);
    there.find(|volume: &&Volume| {
        volume.object == *key && volume.is_current() && state.users_of(volume).next().is_none()
    })
}

/// The hint for restarting a slot without its volume.
pub(super) fn delete_hint(volume: &Volume) -> String {
    let id = volume.id;
    format!("`kelson volumes delete {id}` deletes it and its data, and its slot restarts empty")
}
