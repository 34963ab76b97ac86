//! Node conditions in the status report, and in the status of the workloads that they affect.

use std::collections::BTreeMap;

use kelson_model::agent::AgentState;
use kelson_model::cluster::NEWER_BINARY_ATTRIBUTE;
use kelson_model::node_health::{ConditionKind, NodeCondition, NodeConditionRow};
use kelson_model::view::Explanation;

use super::wording::line;
use crate::object::Object;
use crate::record::Agent;
use crate::state::{State, find_template};
use crate::tasks::TaskRef;

/// Maximum number of conditions that `kelson why` lists.
const MAX_LINES: usize = 10;

/// A condition with its node.
pub fn condition_row(agent: &Agent, condition: &NodeCondition) -> NodeConditionRow {
    NodeConditionRow {
        agent: agent.id.to_string(),
        name: agent.description.name.clone(),
        condition: condition.clone(),
    }
}

/// The conditions of all ready agents.
pub fn node_conditions(state: &State) -> impl Iterator<Item = NodeConditionRow> {
    let agents = state.agents_with_conditions();
    agents.flat_map(|agent| agent.conditions().map(move |it| condition_row(agent, it)))
}

/// The conditions that follow from the agents' descriptions, and so are not stored.
pub(super) fn derived_conditions(state: &State) -> impl Iterator<Item = NodeConditionRow> {
    let agents = || {
        state
            .agents
            .values()
            .filter(|it| it.state != AgentState::Gone)
    };
    let mut names = BTreeMap::new();
    let duplicates = agents().filter_map(move |agent| {
        let first = *names
            .entry(agent.description.name.as_str())
            .or_insert(agent.id);
        let condition = (first != agent.id).then(|| NodeCondition {
            kind: ConditionKind::DuplicateName,
            reason: "NameInUse".to_owned(),
            message: format!("{first} has the same name, so placement counts them as one node"),
            remedy: "restart one of them with another --name, or mark a retired one with `kelson \
                     agents gone ID`"
                .to_owned(),
        })?;
        Some(condition_row(agent, &condition))
    });
    let outdated = agents().filter_map(|agent| {
        let newer = agent.description.attributes.get(NEWER_BINARY_ATTRIBUTE)?;
        let own = &agent.description.version;
        let condition = NodeCondition {
            kind: ConditionKind::NewerBinaryUnused,
            reason: "ClusterManifest".to_owned(),
            message: format!("its host has Kelson {newer}, but the Cluster manifest selects {own}"),
            remedy: "upload that release, and name it in the manifest".to_owned(),
        };
        Some(condition_row(agent, &condition))
    });
    duplicates.chain(outdated)
}

/// One line for each condition of the nodes that run an object's tasks.
pub fn explain_node_conditions(state: &State, object: &Object) -> Vec<Explanation> {
    let has_tasks = |agent: &&Agent| {
        object
            .workload
            .is_some_and(|it| state.live_at(it, agent.id) > 0)
    };
    let lines = state
        .agents_with_conditions()
        .filter(has_tasks)
        .flat_map(|agent| {
            agent
                .conditions()
                .map(move |it| line(&it.kind.to_string(), condition_row(agent, it).to_string()))
        });
    lines.take(MAX_LINES).collect()
}

/// The condition of a task's node that breaks the task's traffic.
pub fn network_condition_of(
    state: &State,
    object: &Object,
    task: TaskRef<'_>,
) -> Option<NodeConditionRow> {
    let agent = state
        .agents
        .get(&task.agent())
        .filter(|it| it.state == AgentState::Ready)?;
    let is_container = || find_template(object, task).is_some_and(|it| it.run.image.is_some());
    let blocked = agent
        .condition(ConditionKind::ContainerNetworkBlocked)
        .filter(|_| is_container());
    // With encryption, there is no other path than the tunnel.
    let tunnel = agent.condition(ConditionKind::TunnelUnavailable);
    let blocked = blocked.or(tunnel.filter(|_| state.network_settings().is_encrypted()));
    let fault = agent.network_fault().filter(|it| it.affects(task.id()));
    Some(condition_row(
        agent,
        blocked.or(fault.map(|it| &it.condition))?,
    ))
}

/// Explains that one of an object's endpoints passes its checks, but its traffic fails.
pub(super) fn explain_unreachable(state: &State, object: &Object) -> Option<Explanation> {
    if let Some(split) = crate::endpoints::explain_split(state, object) {
        return Some(split);
    }
    state.agents_with_conditions().next()?;
    let workload = object.workload.filter(|_| object.has_ports())?;
    let agents = state
        .agents_of(workload)
        .filter_map(|it| state.agents.get(&it));
    let tasks = agents
        .filter(|it| it.has_network_condition())
        .flat_map(|it| state.tasks_on(it.id));
    let mut serving = tasks
        .filter(|it| it.workload() == workload && it.is_ready() && !it.port_numbers().is_empty());
    serving.find_map(|task| {
        let NodeConditionRow {
            agent,
            name,
            condition,
        } = network_condition_of(state, object, task)?;
        let message = format!(
            "{} is on {agent} ({name}), which has {}",
            task.name(),
            condition.kind
        );
        Some(line("EndpointsUnreachable", message))
    })
}
