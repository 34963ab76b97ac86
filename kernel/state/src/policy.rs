//! Tasks as network policy sees them, and the problems of policies that status reports.

use core::net::IpAddr;
use std::collections::BTreeSet;

use kelson_model::id::{AgentId, TaskId};
use kelson_model::namespace::declared_namespace;
use kelson_model::node_health::{ConditionKind, NodeCondition};
use kelson_model::object::Namespace;
use kelson_model::policy::{ENFORCEMENT_PROBLEM, Peer};
use kelson_model::policy_check::{Identity, Owner, TaskPort};
use kelson_model::task_network::{Block, ROUTED};
use kelson_model::template::{Port, TaskTemplate};
use kelson_model::view::Explanation;

use crate::endpoints::{ip_of, main_of, ports_of};
use crate::object::Object;
use crate::record::Agent;
use crate::state::{State, parse_task_name};
use crate::tasks::TaskRef;

/// The identity of a live task.
pub fn identity_of(state: &State, task: TaskRef<'_>) -> Option<Identity> {
    let object = state
        .object_of(task.workload())
        .filter(|_| !task.state().is_terminal())?;
    let address = state.task_address(task.id());
    let owners = owners_of_task(state, object, task, Some(&group_templates(state, task)));
    let ports = ports_of(object, task).into_iter().map(|it| TaskPort {
        name: it.name,
        protocol: it.protocol,
        bound: it.container_port.unwrap_or(it.host_port),
        host: it.host_port,
        service: it.service_port,
    });
    let mut ports = Vec::from_iter(ports);
    if address.is_some()
        && let Some(index) = state.successor_of(object, task.template(), task.template_id())
        && let Some(successor) = object.newest_templates().nth(index)
    {
        ports.extend(Vec::from_iter(
            ports.iter().flat_map(|it| renamed(it, successor)),
        ));
    }
    Some(Identity {
        task: task.id(),
        workload: object.key.clone(),
        agent: task.agent(),
        node: ip_of(state.agents.get(&task.agent())?),
        address,
        ports,
        is_protected: state.restricts_inbound(&owners),
        owners,
    })
}

/// The IDs of the templates of a task, its main task and its sidecars.
fn group_templates(state: &State, task: TaskRef<'_>) -> Vec<u64> {
    let address = state.task_address(task.id());
    let group = address.into_iter().flat_map(|it| state.tasks_at(it));
    let group = group.filter_map(|it| state.tasks.get(it));
    let main = address.and_then(|_| main_of(state, task));
    group
        .map(TaskRef::template_id)
        .chain(main.map(TaskRef::template_id))
        .collect()
}

fn owners_of_task(
    state: &State,
    object: &Object,
    task: TaskRef<'_>,
    group: Option<&[u64]>,
) -> BTreeSet<Owner> {
    let address = state.task_address(task.id());
    // A sidecar stays protected after its main task has terminated.
    address
        .into_iter()
        .flat_map(|_| main_of(state, task).into_iter().chain([task]))
        .flat_map(|it| state.owners_in_group(object, (it.template(), it.template_id()), group))
        .chain(address.and_then(|_| state.preview_owner(object)))
        .collect()
}

/// The identity of a live task, with the lists of the task that will replace it.
pub fn identity_after_rollout(state: &State, task: TaskRef<'_>) -> Option<Identity> {
    let owners = owners_of_task(state, state.object_of(task.workload())?, task, None);
    Some(Identity {
        is_protected: state.restricts_inbound(&owners),
        owners,
        ..identity_of(state, task)?
    })
}

/// The identity of an unmanaged task for its peers. Only its node knows its own lists and its host
/// ports. It has none if its address could be another task's.
pub fn unmanaged_identity(state: &State, task: TaskId) -> Option<Identity> {
    let address = state.task_address(task)?;
    let (agent, reported) = state
        .unknown_tasks
        .iter()
        .find(|it| it.1.contains_key(&task))?;
    let workload_of = |id: TaskId| Some(parse_task_name(reported.get(&id)?)?.0);
    let workload = workload_of(task)?;
    if !state.blocks_of(*agent).contains(&Block::of(address))
        || state
            .tasks_at(address)
            .any(|it| workload_of(it).as_ref() != Some(&workload))
    {
        return None;
    }
    let object = state.objects.get(&workload);
    let templates = object.into_iter().flat_map(|it| it.newest_templates());
    let ports = Vec::from_iter(templates.flat_map(|it| &it.ports).filter_map(|it| {
        Some(TaskPort {
            name: it.name.clone(),
            protocol: it.protocol.unwrap_or_default(),
            bound: it.container_port?,
            host: 0,
            service: it.virtual_port(),
        })
    }));
    let owners = state.namespace_owners(&workload.namespace).collect();
    Some(Identity {
        task,
        workload,
        agent: *agent,
        node: None,
        address: Some(address),
        ports,
        owners,
        is_protected: false,
    })
}

/// A port under the name and numbers that the next version gives it. Rules follow that version
/// immediately, and must keep matching the tasks that it replaces.
fn renamed(port: &TaskPort, successor: &TaskTemplate) -> Vec<TaskPort> {
    let all = successor
        .ports
        .iter()
        .filter(|it| it.protocol.unwrap_or_default() == port.protocol);
    let has_number = |it: &&Port| {
        it.container_port == Some(port.bound)
            || port.service.is_some() && it.virtual_port() == port.service
    };
    let Some(new) = all
        .clone()
        .find(|it| it.name == port.name)
        .or_else(|| all.clone().find(has_number))
    else {
        return Vec::new();
    };
    let bound = new.container_port.filter(|it| *it != port.bound);
    let numbers = BTreeSet::from([new.virtual_port(), bound.or(new.virtual_port())]);
    numbers
        .into_iter()
        .map(|service| TaskPort {
            name: new.name.clone(),
            service,
            ..port.clone()
        })
        .filter(|it| it != port)
        .collect()
}

/// The value of `Flow::tasks_behind` for a destination.
pub fn tasks_behind(state: &State, destination: IpAddr) -> Option<IpAddr> {
    let is_node = state
        .agents
        .values()
        .any(|it| ip_of(it) == Some(destination));
    is_node.then(|| state.network_settings().range.parts().0.into())
}

/// Whether an agent's containers keep their source address on the way to other such agents.
pub fn is_on_tunnel(state: &State, agent: AgentId) -> bool {
    let is_routed = state
        .agents
        .get(&agent)
        .is_some_and(|it| it.description.attributes.contains_key(ROUTED));
    is_routed && !state.blocks_of(agent).is_empty()
}

/// The policies that are written in an object.
pub fn owners_in(object: &Object) -> Vec<Owner> {
    let templates = (0..)
        .zip(object.newest_templates())
        .filter(|it| it.1.network.policy().is_some());
    let templates = templates.map(|it| Owner::Template(object.key.clone(), it.0));
    templates
        .chain(declared_namespace(&object.key).map(Owner::Namespace))
        .collect()
}

/// The policies that apply to some template of a workload.
pub fn owners_of(state: &State, object: &Object) -> Vec<Owner> {
    state
        .namespace_owners(&object.key.namespace)
        .chain(owners_in(object))
        .collect()
}

fn line(reason: &str, message: String) -> Explanation {
    Explanation {
        reason: reason.to_owned(),
        message,
    }
}

/// Explains that a running task lacks the protection that its lists ask for.
pub fn explain_unprotected(state: &State, object: &Object) -> Option<Explanation> {
    let workload = object
        .workload
        .filter(|_| !owners_of(state, object).is_empty())?;
    state.live_tasks_of(workload).find_map(|task| {
        let agent = state
            .agents
            .get(&task.agent())
            .filter(|it| !it.is_simulated())?;
        let mut problems = agent.proxy.iter().flat_map(|it| &it.problems);
        let why = match state.task_address(task.id()) {
            None => "it has no task address; replace it with `kelson restart`".to_owned(),
            Some(_) => format!(
                "{} {}",
                agent.id,
                problems.find(|it| it.starts_with(ENFORCEMENT_PROBLEM))?
            ),
        };
        let owner = state
            .policy_owners(object, task.template(), task.template_id())
            .pop()?;
        let message = format!(
            "{} is not protected by the network policy of {owner}: {why}",
            task.name()
        );
        Some(line("PolicyNotEnforced", message))
    })
}

/// Explains that old tasks are allowed more than the newest lists say.
pub fn explain_pending_revocation(state: &State, object: &Object) -> Option<Explanation> {
    let workload = object.workload.filter(|_| !object.is_removed)?;
    object
        .newest_templates()
        .find_map(|it| it.network.policy())?;
    let mut seen = BTreeSet::new();
    let task = state.live_tasks_of(workload).find(|task| {
        let group = group_templates(state, *task);
        seen.insert((task.template(), group.clone()))
            && owners_of_task(state, object, *task, Some(&group))
                != owners_of_task(state, object, *task, None)
    })?;
    let message = format!(
        "old tasks, such as {}, keep the access that the new allow lists revoke until they are replaced; to revoke it now, commit the lists with the previous version",
        task.name()
    );
    Some(line("RevocationPending", message))
}

/// Explains a rule of an object that allows less than it appears to.
pub fn explain_ineffective_rule(state: &State, object: &Object) -> Option<Explanation> {
    let of_rules = owners_in(object).into_iter().find_map(|owner| {
        let policy = state.policy_of(&owner)?;
        let mut rules = policy.rules();
        rules.find_map(|(direction, index, rule)| {
            let why = match (&rule.peer, rule.peer.workload(owner.home())) {
                (Peer::Namespace(it), _) if state.is_visible(it) && !has_namespace(state, it) => {
                    format!("the namespace {it}")
                }
                (_, Some(key))
                    if state.is_visible(&key.namespace)
                        && state
                            .objects
                            .get(&key)
                            .is_none_or(|it| it.workload.is_none()) =>
                {
                    format!("the workload {key}")
                }
                _ => return None,
            };
            Some(line(
                "RuleNamesNothing",
                format!(
                    "network.{}[{index}] names {why}, which does not exist",
                    direction.field()
                ),
            ))
        })
    });
    of_rules.or_else(|| explain_local_only(state, object))
}

fn has_namespace(state: &State, namespace: &Namespace) -> bool {
    state.declared(namespace.as_str()).is_some()
        || state
            .first_of_each()
            .any(|it| it.namespace.is_within(namespace))
}

/// The condition for which an agent's traffic takes host ports instead of the tunnel. An overlap
/// with a new range leaves the running tasks on it, and so does the tunnel's fallback port.
pub fn tunnel_failure(agent: &Agent) -> Option<&NodeCondition> {
    agent
        .conditions()
        .filter(|it| it.kind == ConditionKind::TunnelUnavailable)
        .find(|it| !matches!(it.reason.as_str(), "RangeOverlap" | "UsingFallbackPort"))
}

/// Explains that a client which an inbound list names is denied, because it cannot be identified.
pub fn explain_denied_client(state: &State, object: &Object) -> Option<Explanation> {
    explain_failed_tunnel(state, object).or_else(|| explain_unrouted_client(state, object))
}

fn explain_failed_tunnel(state: &State, object: &Object) -> Option<Explanation> {
    let own = object.workload?;
    let failure = |id: &AgentId| {
        let remedy = &tunnel_failure(state.agents.get(id)?)?.remedy;
        Some(format!("the tunnel of {id} is down; {remedy}"))
    };
    owners_of(state, object).into_iter().find_map(|owner| {
        let list = state.policy_of(&owner)?.allow_from?;
        state.agents_with_conditions().find_map(tunnel_failure)?;
        let mut clients = state.workloads.iter().filter(|(_, key)| {
            list.iter().any(|rule| {
                rule.peer.workload(owner.home()).as_ref() == Some(*key)
                    || matches!(&rule.peer, Peer::Namespace(it) if key.namespace.is_within(it))
            }) && state.is_visible(&key.namespace)
        });
        let failed_server = state.agents_of(own).find(|it| failure(it).is_some());
        clients.find_map(|(client, key)| {
            let cause = state.agents_of(*client).find_map(|from| {
                let node = ip_of(state.agents.get(&from)?)?;
                let is_remote = state.agents_of(own).any(|it| it != from);
                let cause = failure(&from).or_else(|| failure(&failed_server?));
                cause.filter(|_| is_remote && !list.iter().any(|it| it.peer.contains(node)))
            })?;
            Some(line(
                "UnidentifiedClient",
                format!("{key} is denied although {owner} allows it: {cause}"),
            ))
        })
    })
}

fn explain_unrouted_client(state: &State, object: &Object) -> Option<Explanation> {
    let own = object.workload?;
    owners_of(state, object).into_iter().find_map(|owner| {
        let list = state.policy_of(&owner)?.allow_from?;
        let named = list.iter().filter_map(|it| it.peer.workload(owner.home()));
        let named = named
            .filter(|it| state.is_visible(&it.namespace))
            .filter_map(|it| state.objects.get(&it)?.workload);
        let servers = Vec::from_iter(
            state
                .agents_of(own)
                .filter(|it| !state.blocks_of(*it).is_empty()),
        );
        let rootless = Vec::from_iter(
            servers
                .iter()
                .copied()
                .filter(|it| !is_on_tunnel(state, *it)),
        );
        named
            .flat_map(|it| state.live_tasks_of(it))
            .take_while(|_| !servers.is_empty())
            .find_map(|task| {
                let agent = state.agents.get(&task.agent())?;
                let why = if state.task_address(task.id()).is_none() {
                    "it has no task address; run it as a container".to_owned()
                } else {
                    let cut_off = if is_on_tunnel(state, agent.id) {
                        &rootless
                    } else {
                        &servers
                    };
                    let server = cut_off.iter().find(|it| **it != agent.id)?;
                    format!("{} and {server} share no tunnel; {SAME_NODE}", agent.id)
                };
                let is_admitted =
                    ip_of(agent).is_some_and(|node| list.iter().any(|it| it.peer.contains(node)));
                let message = format!(
                    "{} is denied although {owner} allows it: {why}",
                    task.name()
                );
                (!is_admitted).then(|| line("UnidentifiedClient", message))
            })
    })
}

/// How to keep a client's identity.
pub const SAME_NODE: &str = "run both ends under root agents, or on the same node";

fn explain_local_only(state: &State, object: &Object) -> Option<Explanation> {
    let workload = object.workload.filter(|_| state.block_leases.len() > 1)?;
    let mut lists = owners_of(state, object)
        .into_iter()
        .filter_map(|it| state.policy_of(&it)?.allow_from);
    let has_replicas = state.agents_of(workload).nth(1).is_some();
    lists
        .find(|list| has_replicas || list.iter().any(|it| !matches!(it.peer, Peer::Cidr { .. })))?;
    let agent = state
        .agents_of(workload)
        .find(|it| !state.blocks_of(*it).is_empty() && !is_on_tunnel(state, *it))?;
    let message = format!(
        "on the rootless agent {agent}, only `cidr` rules match the tasks and ingresses of other nodes, including its own replicas; {SAME_NODE}"
    );
    Some(line("UnidentifiedClient", message))
}
