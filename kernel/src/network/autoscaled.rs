//! The services whose requests the proxies measure and hold.

use std::collections::BTreeSet;

use kelson_model::load::{Autoscaled, Pacing};
use kelson_model::object::Health;
use kelson_model::policy::Policy;
use kelson_model::policy_check::TaskPort;
use kelson_model::template::Protocol;
use kelson_state::State;
use kelson_state::object::Object;

/// The lowest count of an object that scales with its traffic.
pub(super) fn minimum(object: &Object) -> Option<u32> {
    let policy = &object.scale.as_ref()?.policy;
    policy.uses_traffic().then_some(policy.min)
}

/// Without a concurrency target, a task gets the requests of one second.
pub(super) fn pacing(object: &Object) -> Option<Pacing> {
    let policy = &object.scale.as_ref()?.policy;
    let target = policy.concurrency.or(policy.requests_per_second)?;
    Some(Pacing {
        per_task: target.div_ceil(1000),
        max_tasks: policy.max,
    })
}

/// Whether it serves without a ready task, because a request starts one of a proven version.
pub(crate) fn serves_from_zero(object: &Object) -> bool {
    minimum(object) == Some(0)
        && object.good_generation > 0
        && (object.is_idle() || !matches!(object.status.health, Health::Degraded | Health::Missing))
}

/// Describes the task that a request would start.
pub(super) fn describe(state: &State, object: &Object) -> Option<Box<Autoscaled>> {
    let (minimum, generation) = (minimum(object)?, object.target_generation()?);
    let ports = generation.templates.iter().flat_map(|it| &it.ports);
    let ports = ports
        .filter(|it| it.protocol != Some(Protocol::Udp))
        .map(|it| {
            let bound = it
                .container_port
                .or(it.port)
                .or(it.virtual_port())
                .unwrap_or(0);
            TaskPort {
                name: it.name.clone(),
                protocol: Protocol::Tcp,
                bound,
                host: bound,
                service: it.virtual_port(),
            }
        });
    // The lists of templates without ports, such as actions, do not protect an endpoint.
    let templates = (0..).zip(
        generation
            .templates
            .iter()
            .zip(generation.template_ids.iter()),
    );
    let serving = templates.filter(|(index, (it, _))| *index == 0 || !it.ports.is_empty());
    let owners = BTreeSet::from_iter(
        serving.flat_map(|(index, (_, id))| state.policy_owners(object, index, *id)),
    );
    let policies = owners.into_iter().filter_map(|owner| {
        let allow_from = Some(state.policy_of(&owner)?.allow_from?);
        Some((
            owner,
            Policy {
                allow_from,
                allow_to: None,
            },
        ))
    });
    Some(Box::new(Autoscaled {
        scales_to_zero: minimum == 0,
        ports: ports.collect(),
        has_task_addresses: state.has_task_addresses()
            && generation.templates.first()?.has_private_network(),
        policies: policies.collect(),
        pacing: pacing(object)?,
    }))
}
