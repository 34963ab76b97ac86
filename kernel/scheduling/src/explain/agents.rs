//! Explains a workload's tasks on unreachable, drained or cordoned agents.

use std::collections::BTreeMap;

use kelson_model::agent::AgentState;
use kelson_model::id::{AgentId, WorkloadId};
use kelson_model::text::pluralize;
use kelson_model::time::ClusterTime;
use kelson_model::view::Explanation;
use kelson_state::record::{Agent, Drain, Volume};
use kelson_state::report::line;
use kelson_state::{State, TaskRef};

use super::volumes::delete_hint;

/// Maximum number of agents listed.
const MAX_AGENTS: usize = 10;

/// One line for each unschedulable agent that has tasks of the workload.
pub(super) fn explain_agents(
    state: &State,
    workload: WorkloadId,
    now: ClusterTime,
) -> Vec<Explanation> {
    let mut by_agent: BTreeMap<AgentId, Vec<TaskRef<'_>>> = BTreeMap::new();
    for task in state.live_tasks_of(workload) {
        let agent = state.agents.get(&task.agent());
        if agent.is_some_and(|agent| !agent.is_schedulable()) {
            by_agent.entry(task.agent()).or_default().push(task);
        }
    }
    let listed = by_agent.iter().take(MAX_AGENTS);
    let mut lines: Vec<Explanation> = listed
        .filter_map(|(id, tasks)| {
            let agent = state.agents.get(id)?;
            let names = names_of(tasks)?;
            match (&agent.drain, agent.state) {
                (Some(drain), AgentState::Ready) => {
                    let kept = volume_of(state, tasks);
                    Some(explain_drained(agent, drain, &names, kept, now))
                }
                (None, AgentState::Ready) => {
                    let message = format!(
                        "{names} on {id}, which is cordoned: no replacement starts there until \
                         `kelson uncordon {id}`"
                    );
                    Some(line("AgentCordoned", message))
                }
                _ => Some(explain_unreachable(state, agent, tasks, &names, now)),
            }
        })
        .collect();
    let more = by_agent.len().saturating_sub(MAX_AGENTS);
    if more > 0 {
        let more = pluralize(u64::try_from(more).unwrap_or(u64::MAX), "more agent");
        lines.push(line(
            "Agents",
            format!("the same is true of {more}; see `kelson agents`"),
        ));
    }
    lines
}

/// `web.1 is`, or `web.1 and 3 more tasks are`.
fn names_of(tasks: &[TaskRef<'_>]) -> Option<String> {
    let (first, others) = tasks.split_first()?;
    let first = first.name();
    Some(match u64::try_from(others.len()).unwrap_or(u64::MAX) {
        0 => format!("{first} is"),
        others => format!("{first} and {} are", pluralize(others, "more task")),
    })
}

/// A volume that binds one of these tasks to its agent.
fn volume_of<'a>(state: &'a State, tasks: &[TaskRef<'_>]) -> Option<&'a Volume> {
    let all = tasks.iter().flat_map(|task| {
        let own = state.volumes_of_slot(task.object(), task.slot());
        own.filter(move |volume| volume.agent == task.agent())
            .chain(state.shared_volumes_of(*task))
    });
    all.map(AsRef::as_ref).next()
}

fn explain_drained(
    agent: &Agent,
    drain: &Drain,
    names: &str,
    kept: Option<&Volume>,
    now: ClusterTime,
) -> Explanation {
    let why = match drain.reason.as_str() {
        "" => String::new(),
        reason => format!(" ({reason})"),
    };
    let until = match drain.expires_at() {
        Some(ends) if ends > now => {
            format!(
                "; remaining tasks are stopped in {}",
                ends.since(now).rounded()
            )
        }
        Some(_) => "; the deadline has passed".to_owned(),
        None => String::new(),
    };
    let stays = kept.map_or_else(String::new, |volume| {
        format!("; tasks with a volume there stay, such as {}", volume.id)
    });
    line(
        "AgentDrained",
        format!(
            "{names} to move off {}: {} drains it{why}{until}{stays}",
            agent.id, drain.by
        ),
    )
}

fn explain_unreachable(
    state: &State,
    agent: &Agent,
    tasks: &[TaskRef<'_>],
    names: &str,
    now: ClusterTime,
) -> Explanation {
    let id = agent.id;
    let first = tasks
        .iter()
        .filter_map(|task| state.lost_at(agent, *task))
        .min();
    let (lost, due) = match tasks {
        [_] => (
            "the task counts as lost and is replaced",
            "the task is about to be replaced",
        ),
        _ => (
            "the tasks count as lost and are replaced",
            "the tasks are about to be replaced",
        ),
    };
    let then = match first {
        _ if agent.is_awaited => format!(
            "it has not returned since the recovery; a new cluster needs `kelson agent join` with --take-over on it; run `kelson agents gone {id}` if it will not rejoin"
        ),
        Some(at) if at <= now && state.losses().is_healing() => format!(
            "many agents failed at once, so a task is kept until its replacement fits into free \
             capacity; add capacity, or run `kelson agents gone {id}` if it will not come back"
        ),
        _ if state.losses().exceed_limit() && !state.losses().is_healing() => state
            .losses()
            .limit_message()
            .unwrap_or_else(|| "nothing is replaced while no agent can be reached".to_owned()),
        Some(at) if at > now => format!("if it is not back in {}, {lost}", at.since(now).rounded()),
        Some(_) => due.to_owned(),
        None => match volume_of(state, tasks) {
            Some(volume) => format!(
                "the workload waits for it, because {} is there; {}",
                volume.id,
                delete_hint(volume)
            ),
            None => format!(
                "the workload is configured to wait for it; run `kelson agents gone {id}` if it \
                 will not come back"
            ),
        },
    };
    line(
        "AgentUnreachable",
        format!(
            "{names} on {id}, which has been unreachable for {}: {then}",
            now.since(agent.state_since).rounded()
        ),
    )
}
