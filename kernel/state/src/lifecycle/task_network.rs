//! Applies `spec.network` of the Cluster, and raises the node conditions that follow from it.

use core::net::IpAddr;

use kelson_model::address_range::AddressRange;
use kelson_model::agent::AgentState;
use kelson_model::cluster::CLUSTER;
use kelson_model::code::Code;
use kelson_model::feature::Feature;
use kelson_model::node_health::{ConditionKind, NodeCondition};
use kelson_model::request::Refusal;
use kelson_model::task_network::{Block, NetworkSettings, PUBLIC_KEY, ROUTED};

use super::node_health::update_health;
use crate::context::Context;
use crate::endpoints::ip_of;
use crate::record::{Agent, TaskNetwork};
use crate::reply::refusal;
use crate::state::State;

const OTHER_RANGE: &str = "set `network.range` of the Cluster to an unused private network";
const WIDEN: &str = "widen `network.range` of the Cluster, or free the blocks of dead nodes with `kelson agents gone`";
const ENCRYPT: &str = "run a current agent as root, with nftables, the wireguard kernel module and an IPv4 --address of the node itself";

/// Turns task addresses on in a cluster that has nothing to stay compatible with.
pub(crate) fn enable_by_default(state: &mut State) {
    if state.has(Feature::TaskNetwork) && state.agents.is_empty() && state.objects.is_empty() {
        state.put_task_network(TaskNetwork {
            settings: NetworkSettings::default(),

            ..state.task_network()
        });
    }
}

/// Moves a task range that nobody chose out of the way of the virtual IPs, unless a task has one
/// of their addresses.
pub(crate) fn default_range_beside(
    state: &State,
    virtual_ips: AddressRange,
) -> Option<TaskNetwork> {
    let mut network = state.task_network();
    let mut clusters = state.objects_of_kind(CLUSTER);
    if network.settings.range != AddressRange::TASKS
        || clusters.any(|(_, it)| it.spec.pointer("/network").is_some())
        || state.has_tasks_in(virtual_ips)
    {
        return None;
    }
    // Its halves come first, since firewalls already admit them.
    let candidates = ["10.216.0.0/14", "10.220.0.0/14", "10.184.0.0/13"].iter();
    network.settings.range = candidates
        .filter_map(|it| it.parse().ok())
        .find(|it| !virtual_ips.overlaps(*it))?;
    Some(network)
}

/// Updates the settings and the leases that an entry has touched.
///
/// # Errors
/// The entry declares settings that would break the cluster.
pub(super) fn settle_task_network(state: &mut State, context: &Context) -> Result<(), Refusal> {
    if state.take_stale_settings() && state.has(Feature::TaskNetwork) {
        let (old, settings) = (state.task_network(), wanted_settings(state)?);
        if settings != old.settings {
            state.put_task_network(TaskNetwork { settings, ..old });
        }
    }
    while let Some(id) = state.take_stale_lease() {
        let Some(agent) = state.agents.get(&id).cloned() else {
            continue;
        };
        let is_exhausted = state.renew_lease(&agent);
        let wanted = condition(&state.network_settings(), &agent, is_exhausted);
        if wanted.as_ref().map(|it| it.kind) != agent.admission().map(|it| it.kind) {
            update_health(state, context, id, |it| it.admission = wanted);
        }
    }
    Ok(())
}

fn wanted_settings(state: &State) -> Result<NetworkSettings, Refusal> {
    let mut declared = None;
    for (key, object) in state.objects_of_kind(CLUSTER) {
        let refuse =
            |why: String, hint: &str| refusal(Code::BadNetwork, format!("{key}: {why}"), hint);
        let Some(settings) = NetworkSettings::from_spec(&object.spec)
            .map_err(|why| refuse(why, "see `kelson explain Cluster`"))?
        else {
            continue;
        };
        if let Some((other, _)) = declared.replace((key, settings)) {
            return Err(refuse(
                format!("{other} also sets `network`"),
                "remove one of them",
            ));
        }
        if let Some((why, hint)) = conflict(state, &settings) {
            return Err(refuse(why, hint));
        }
    }
    // Deleting a file must not turn off encryption, or the addresses that policies need.
    Ok(declared.map_or_else(|| state.network_settings(), |it| it.1))
}

/// Why the current settings cannot change to these, with the fix.
fn conflict(state: &State, new: &NetworkSettings) -> Option<(String, &'static str)> {
    let (old, range) = (state.network_settings(), new.range);
    let agents = || {
        state
            .agents
            .values()
            .filter(|it| it.state != AgentState::Gone && !it.is_simulated())
    };
    let name = |it: &Agent| format!("{} ({})", it.id, it.description.name);
    if new.task_addresses && (!old.task_addresses || range != old.range) {
        let virtual_ips = state.virtual_ip_range();
        if range.overlaps(virtual_ips) {
            return Some((
                format!("the task range {range} overlaps the virtual IP range {virtual_ips}"),
                OTHER_RANGE,
            ));
        }
        if let Some(agent) = agents().find(|it| ip_of(it).is_some_and(|ip| range.contains(ip))) {
            return Some((
                format!(
                    "the task range {range} contains the address of {}",
                    name(agent)
                ),
                OTHER_RANGE,
            ));
        }
        let (blocks, needed) = (
            Block::count_in(range) as usize,
            agents().filter(|it| it.takes_blocks()).count(),
        );
        if blocks < needed && (!old.task_addresses || blocks < state.block_leases.len()) {
            return Some((
                format!("the task range {range} has a /24 for only {blocks} of {needed} nodes"),
                WIDEN,
            ));
        }
    }
    let unable =
        agents().find(|it| new.is_encrypted() && !old.is_encrypted() && cannot_encrypt(it))?;
    Some((
        format!(
            "{} cannot encrypt, so its tasks would be cut off",
            name(unable)
        ),
        ENCRYPT,
    ))
}

/// An agent on loopback has no traffic with other nodes, nor has one that never attached.
fn cannot_encrypt(agent: &Agent) -> bool {
    agent.incarnation > 0
        && !agent.description.attributes.contains_key(PUBLIC_KEY)
        && !ip_of(agent).as_ref().is_some_and(IpAddr::is_loopback)
        && !agent.is_simulated()
}

fn condition(
    settings: &NetworkSettings,
    agent: &Agent,
    is_exhausted: bool,
) -> Option<NodeCondition> {
    let (kind, reason, message, remedy) = if settings.is_encrypted() && cannot_encrypt(agent) {
        let message = "the cluster requires WireGuard, so its tasks are cut off from other nodes";
        (
            ConditionKind::EncryptionUnavailable,
            "NoWireGuard",
            message,
            ENCRYPT,
        )
    } else if is_exhausted {
        let message = "it has no free task address and the range no free block, so no new container starts there";
        (
            ConditionKind::AddressesExhausted,
            "RangeFull",
            message,
            WIDEN,
        )
    } else if settings.task_addresses
        && ip_of(agent).is_some_and(|it| settings.range.contains(it))
        && !agent.description.attributes.contains_key(ROUTED)
        && !agent.is_simulated()
    {
        // The proxy of a root agent reports this from its routes.
        (
            ConditionKind::TunnelUnavailable,
            "RangeOverlap",
            "the task range contains its address",
            OTHER_RANGE,
        )
    } else {
        return None;
    };
    Some(NodeCondition {
        kind,
        reason: reason.to_owned(),
        message: message.to_owned(),
        remedy: remedy.to_owned(),
    })
}
