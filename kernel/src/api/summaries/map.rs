//! GET /v1/map: the load of every agent, in about 100 bytes each.

use std::collections::{BTreeMap, BTreeSet};

use axum::extract::State as Shared;
use kelson_model::agent::AgentState;
use kelson_model::id::AgentId;
use kelson_model::summary::{ClusterMap, MapAgent, MapGroup, MapTask};
use kelson_state::record::Agent;
use kelson_state::{State, TaskRef, report};

use crate::api::http::{HttpResult, QueryParams, offload, reply};
use crate::api::lists::agents::{cpu_percent, memory_percent, select};
use crate::api::lists::tasks::is_unhealthy;
use crate::handle::kernel::Kernel;

const MAX_DETAILED_AGENTS: usize = 48;
const MAX_TASKS_PER_AGENT: usize = 40;
/// An attribute with more values is not suggested for grouping.
const MAX_GROUPS: usize = 64;

pub(crate) async fn get(Shared(kernel): Shared<Kernel>, params: QueryParams) -> HttpResult {
    let state = params.state(&kernel).await?;
    offload(move || {
        let mut agents = select(&state, &params)?;
        agents.retain(|it| it.state != AgentState::Gone);
        reply(cluster_map(&state, &agents, params.group.as_deref()))
    })
    .await
}

fn cluster_map(state: &State, agents: &[&Agent], group: Option<&str>) -> ClusterMap {
    let detailed = agents.len() <= MAX_DETAILED_AGENTS;
    let mut unhealthy: BTreeMap<AgentId, u64> = BTreeMap::new();
    let count = |task: TaskRef<'_>| {
        if is_unhealthy(task) {
            *unhealthy.entry(task.agent()).or_default() += 1;
        }
    };
    // A lookup by agent costs much more per task than a scan.
    if agents.len() < state.agents.len() / 10 {
        let tasks = agents.iter().flat_map(|it| state.tasks_on(it.id));
        tasks.for_each(count);
    } else {
        state.tasks.iter().for_each(count);
    }
    let mut groups: BTreeMap<Option<&String>, Vec<MapAgent>> = BTreeMap::new();
    for agent in agents {
        let value = group.and_then(|it| agent.description.attributes.get(it));
        groups.entry(value).or_default().push(MapAgent {
            id: agent.id.to_string(),
            name: agent.description.name.clone(),
            state: agent.state,
            draining: agent.drain.is_some(),
            cordoned: agent.cordon.is_some(),
            cpu: cpu_percent(agent),
            memory: memory_percent(agent),
            live: state.live_on(agent.id),
            unhealthy: unhealthy.get(&agent.id).copied().unwrap_or(0),
            tasks: if detailed {
                tasks_on(state, agent.id)
            } else {
                Vec::new()
            },
        });
    }
    let groups = groups.into_iter().map(|(name, agents)| MapGroup {
        name: name.cloned(),
        agents,
    });
    ClusterMap {
        attributes: grouping_attributes(agents),
        detailed,
        groups: groups.collect(),
    }
}

fn tasks_on(state: &State, agent: AgentId) -> Vec<MapTask> {
    let mut live: Vec<_> = state
        .tasks_on(agent)
        .filter(|it| !it.state().is_terminal())
        .collect();
    live.sort_by_key(|it| {
        (
            !is_unhealthy(*it),
            &it.object().namespace,
            it.object(),
            it.slot(),
        )
    });
    let shown = live
        .into_iter()
        .take(MAX_TASKS_PER_AGENT)
        .map(|task| MapTask {
            id: task.id().to_string(),
            name: task.name(),
            workload: task.object().clone(),
            state: report::shown_state(task),
            unhealthy: is_unhealthy(task),
        });
    shown.collect()
}

fn grouping_attributes(agents: &[&Agent]) -> Vec<String> {
    let mut seen: BTreeMap<&str, (usize, BTreeSet<&str>)> = BTreeMap::new();
    for (name, value) in agents.iter().flat_map(|it| &it.description.attributes) {
        let (holders, values) = seen.entry(name).or_default();
        *holders += 1;
        if values.len() <= MAX_GROUPS {
            values.insert(value);
        }
    }
    seen.retain(|_, (holders, values)| {
        let groups = values.len() + usize::from(*holders < agents.len());
        (2..=MAX_GROUPS).contains(&groups)
    });
    seen.into_keys().map(str::to_owned).collect()
}
