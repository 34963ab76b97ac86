//! Validates a launch and creates its task. No other code creates tasks.

use std::collections::BTreeMap;
use std::sync::Arc;

use kelson_model::agent::AgentState;
use kelson_model::feature::Feature;
use kelson_model::id::{AgentId, TaskId, WorkloadId};
use kelson_model::task_network::GROUP;
use kelson_scheduler_api::refusal::{OpRejection, RefusalCode};
use kelson_scheduler_api::{MAX_SLOT, MAX_VARIABLE_BYTES, MAX_VARIABLES, NOT_OFFERED, SeatId};

use super::eviction::fill_claim;
use super::failures::count_replacement;
use super::volumes::{
    SlotPlacement, attach_shared_volume, attach_volumes, check_volumes, grow_volumes,
    remember_ports, remembered_ports,
};
use crate::context::Context;
use crate::placement::{FreeDevices, Matcher, SharedVolumes};
use crate::port_allocation::allocate_ports;
use crate::state::{State, next_attempt};
use crate::tasks::{Draft, Shape};

/// One page, the minimum in a manifest. The node rounds a lower limit down to 0.
const MIN_MEMORY: u64 = 4096;

/// A task that is to be started.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Launch<'a> {
    pub(crate) workload: WorkloadId,
    pub(crate) generation: u64,
    pub(crate) template: u32,
    pub(crate) slot: u32,
    pub(crate) agent: AgentId,
    /// Variables that override those of the template.
    pub(crate) environment: &'a BTreeMap<String, String>,
    /// The resources of which it takes less than the template requests.
    pub(crate) resources: &'a BTreeMap<String, u64>,
}

/// Validates a launch, allocates an ID, ports and devices, and accounts for its resources. Returns
/// the ID if the launch should get an event.
///
/// # Errors
/// The reason why the launch is rejected.
pub(crate) fn launch(
    state: &mut State,
    context: &Context,
    seat: &SeatId,
    wanted: Launch<'_>,
) -> Result<Option<TaskId>, OpRejection> {
    let Launch {
        workload,
        generation,
        template,
        slot,
        agent,
        environment,
        resources,
    } = wanted;
    let object = state.own_object(seat, workload)?;
    if object.is_removed {
        return Err(RefusalCode::Over.because("the workload was removed"));
    }
    if object.quarantined_generation() == generation && generation != 0 {
        return Err(RefusalCode::Quarantined.because("the generation is quarantined"));
    }
    if slot > MAX_SLOT {
        return Err(
            RefusalCode::Beyond.because(format!("a slot number must be at most {MAX_SLOT}"))
        );
    }
    check_environment(environment).map_err(|reason| RefusalCode::Beyond.because(reason))?;
    let stale = || RefusalCode::Unknown.because("stale generation: it is no longer retained");
    let known = object.generation_of(generation).ok_or_else(stale)?;
    let place = usize::try_from(template).unwrap_or(usize::MAX);
    let (Some(spec), Some(template_id)) =
        (known.templates.get(place), known.template_ids.get(place))
    else {
        return Err(RefusalCode::Unknown.because("the generation has no such template"));
    };
    if let Some(violation) = state.violations(&object.key.namespace, spec).first() {
        return Err(RefusalCode::Beyond.because(violation.to_string()));
    }
    let owners = state.policy_owners(object, template, *template_id);
    if !owners.is_empty()
        && let Some(why) = state.explain_unenforceable(object, generation, template)
    {
        return Err(RefusalCode::Beyond.because(why.message));
    }
    let spec = state.with_policy_placement(object, Arc::clone(spec), &owners);
    let exceeds_request =
        |(name, amount): &(&String, &u64)| **amount > spec.resources.amount_of(name);
    if let Some((name, _)) = resources.iter().find(exceeds_request) {
        let reason = format!("the task would use more {name} than its template requests");
        return Err(RefusalCode::Beyond.because(reason));
    }
    if resources.get("memory").is_some_and(|it| *it < MIN_MEMORY) {
        let reason = format!("a task needs at least {MIN_MEMORY} bytes of memory");
        return Err(RefusalCode::Beyond.because(reason));
    }
    let taken = spec.resources.capped_at(resources);
    if agent == NOT_OFFERED && state.has(Feature::NotOffered) {
        return Err(RefusalCode::NotOffered.because(format!(
            "slot {slot}: its offer is for another generation or template, or for fewer tasks"
        )));
    }
    let no_place = |reason: String| RefusalCode::NoPlace.because(reason);
    let host = state.agents.get(&agent);
    let host = host.ok_or_else(|| no_place("no such agent".to_owned()))?;
    if host.state != AgentState::Ready {
        return Err(no_place("the agent cannot be reached".to_owned()));
    }
    if host.drain.is_some() {
        return Err(no_place("the agent is drained".to_owned()));
    }
    if host.cordon.is_some() {
        return Err(no_place("the agent is cordoned".to_owned()));
    }
    if let Some(pressure) = host.pressure()
        && !state.is_bound_to(workload, host)
    {
        return Err(no_place(format!("the agent has {}", pressure.kind)));
    }
    // A task that this one must avoid may have been placed since the offer.
    for constraint in &spec.placement.constraints {
        let matcher = Matcher::new(state, Some(&object.key.namespace), constraint);
        if matcher.is_some_and(|matcher| !matcher.matches(host)) {
            return Err(no_place(format!("{constraint} rules out {agent}")));
        }
    }
    let place = SlotPlacement {
        object: &object.key,
        slot,
        agent,
    };
    let disk = check_volumes(state, place, &spec.volumes).map_err(no_place)?;
    let (mut needed, mut shared) = (taken.plus(&disk), Vec::new());
    if let Some(volumes) = SharedVolumes::of(state, object, generation, template) {
        let placed = volumes.place(state, &spec, Some(agent));
        needed = needed.plus(&placed.map_err(|it| no_place(it.message))?.1);
        shared.extend(volumes.keys());
    }
    if !host.free_for(&object.key.namespace).fits(&needed) {
        return Err(no_place("not enough free capacity on the agent".to_owned()));
    }
    if let Some(reached) = state.exceeded_quota(&object.key.namespace, &needed) {
        return Err(RefusalCode::NamespaceLimit.because(reached.to_string()));
    }
    let remembered = remembered_ports(state, workload, place, &spec);
    let (ports, last_port) =
        allocate_ports(host, &spec, &remembered, context.now).map_err(no_place)?;
    let devices = FreeDevices::available_to(host, Some(&object.key.namespace)).pick(&taken);
    let devices = devices.map_err(no_place)?;
    let template_id = *template_id;
    let (attempts, refusals) = next_attempt(state, workload, slot, template_id);
    let known = state.find_shape(workload, |shape| {
        (shape.generation, shape.template, shape.template_id) == (generation, template, template_id)
            && *shape.seat == *seat
            && *shape.object == object.key
            && shape.resources == taken
            && shape.ports.iter().eq(ports.keys().copied())
    });
    let shape = known.ok_or_else(|| Shape {
        workload,
        object: Arc::new(object.key.clone()),
        seat: Arc::new(seat.clone()),
        generation,
        template,
        template_id,
        resources: taken,
        ports: ports.keys().map(|name| (*name).to_owned()).collect(),
    });
    let address = match spec.has_private_network() {
        true => state
            .pick_task_address(agent, workload, environment.get(GROUP))
            .map_err(no_place)?,
        false => None,
    };
    let shape = shape.unwrap_or_else(|new| state.share_shape(new));
    let numbers: Vec<u16> = ports.values().copied().collect();
    let id = state.next_task();
    let mut draft = Draft::staged(id, shape, agent, slot, &numbers, context.now);
    draft.set_attempts(attempts, refusals);
    draft.set_inherited_restarts(count_replacement(state, workload, slot, template_id));
    draft.set_environment(environment);
    let task = draft.as_ref();
    state.allocate_resources(task, last_port, devices);
    let place = SlotPlacement {
        object: task.object(),
        slot,
        agent,
    };
    for key in &shared {
        attach_shared_volume(state, context, key, agent);
    }
    attach_volumes(state, context, place, &spec.volumes);
    for key in &shared {
        grow_volumes(state, context, key);
    }
    remember_ports(state, task, &spec.volumes);
    if let Some(address) = address {
        state.hold_address(agent, id, address);
    }
    state.put_task(draft);
    fill_claim(state, agent, id);
    // Consecutive refused attempts produce only one event.
    Ok((refusals == 0).then_some(id))
}

/// Validates the environment of a launch.
///
/// # Errors
/// It exceeds the limits, or no process could be started with it.
fn check_environment(environment: &BTreeMap<String, String>) -> Result<(), String> {
    let variables = || environment.iter();
    let bytes: usize = variables()
        .map(|(name, value)| name.len() + value.len())
        .sum();
    if environment.len() > MAX_VARIABLES || bytes > MAX_VARIABLE_BYTES {
        return Err(format!(
            "a launch has at most {MAX_VARIABLES} variables, of {MAX_VARIABLE_BYTES} bytes together"
        ));
    }
    let is_valid = |name: &str, value: &str| {
        !name.is_empty() && !name.contains(['=', '\0']) && !value.contains('\0')
    };
    match variables().find(|(name, value)| !is_valid(name, value)) {
        Some((name, _)) => Err(format!("'{name}' is not a valid environment variable")),
        None => Ok(()),
    }
}
