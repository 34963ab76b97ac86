//! Routes state changes to the sessions of the affected agents.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use kelson_model::id::{AgentId, TaskId};
use kelson_state::record::Agent;
use kelson_state::{RowKey, State, TaskRef};
use tokio::sync::watch;
use tokio::task::coop::consume_budget;

use crate::sessions::pages::unknown_tasks_to_stop;
use crate::sessions::registry::Sessions;
use crate::sessions::writer::volumes_to_delete;
use kelson_kernel_runtime::watchdog::WatchdogHandle;

/// Watchdog deadline for one pass.
const WATCHDOG_DEADLINE: Duration = Duration::from_secs(10);

type TasksByAgent = BTreeMap<AgentId, BTreeSet<TaskId>>;

/// Dispatches changes until the log stops.
///
/// *Flow:* for each new state, changed assignments are grouped by agent. Superseded sessions are
/// closed, as are those whose agent can register more under a new cluster version. *Guarantees:* an
/// agent's own updates are not echoed. If the change journal was truncated, every session gets a
/// full list. About 100 sessions are woken at a time, so that heartbeats do not queue behind
/// thousands, and changes in between are coalesced. *Cost:* proportional to changes, not to the
/// number of agents.
pub(crate) async fn run_dispatch(
    sessions: &Sessions,
    mut view: watch::Receiver<State>,
    watchdog: &WatchdogHandle,
) {
    let mut before = view.borrow_and_update().clone();
    loop {
        watchdog.waiting("for a change", None);
        if view.changed().await.is_err() {
            return;
        }
        watchdog.working("finds out what is news for whom", WATCHDOG_DEADLINE);
        let state = view.borrow_and_update().clone();
        if state.cluster_version > before.cluster_version {
            for session in sessions.all() {
                session.close_if_version_raised(state.cluster_version);
            }
        }
        match changes(&state, &before) {
            Some((agents, by_agent)) => {
                for agent in agents {
                    if let Some(session) = sessions.find(agent.id) {
                        session.close_if_superseded(&agent);
                    }
                }
                for (agent, tasks) in by_agent {
                    if let Some(session) = sessions.find(agent) {
                        session.pending.add(tasks, state.index);
                        consume_budget().await;
                    }
                }
            }
            None => {
                for session in sessions.all() {
                    if let Some(agent) = state.agents.get(&session.agent) {
                        session.close_if_superseded(agent);
                    }
                    session.pending.request_full_list();
                    consume_budget().await;
                }
            }
        }
        before = state;
    }
}

/// Returns the agents that changed since `before`, and each agent's tasks that were reassigned,
/// messaged or dropped. `None` if the journal no longer reaches back that far.
fn changes(state: &State, before: &State) -> Option<(Vec<Arc<Agent>>, TasksByAgent)> {
    let since = before.index;
    let is_known = |task: TaskRef<'_>| {
        // Skip the lookup for a task that is newer than `before`.
        let known = Some(task.id()).filter(|id| *id <= before.last_task);
        let known = known.and_then(|id| before.tasks.get(id));
        known.is_some_and(|known| known.assignment() == task.assignment())
    };
    let mut agents = Vec::new();
    let mut by_agent = TasksByAgent::new();
    for key in state.touched_since(since)? {
        match key {
            RowKey::Agent(id) => {
                agents.extend(state.agents.get(id).cloned());
                let stopping: BTreeSet<TaskId> = unknown_tasks_to_stop(state, *id).collect();
                if !stopping.is_empty() || volumes_to_delete(state, *id).next().is_some() {
                    by_agent.entry(*id).or_default().extend(stopping);
                }
            }
            RowKey::Task(id) => {
                if let Some(task) = state.tasks.get(*id).filter(|task| !is_known(*task)) {
                    by_agent.entry(task.agent()).or_default().insert(*id);
                }
            }
            _ => {}
        }
    }
    for (agent, task) in state.messaged_tasks_since(since)? {
        by_agent.entry(agent).or_default().insert(task);
    }
    // A removed workload's last tasks are deleted with it, and only their IDs remain.
    for (agent, task) in state.dropped_tasks_since(since)? {
        by_agent.entry(agent).or_default().insert(task);
    }
    Some((agents, by_agent))
}

#[cfg(test)]
mod tests {
    use kelson_model::id::Index;
    use kelson_model::principal::Principal;
    use kelson_model::session::SessionEnd;
    use kelson_model::time::{ClusterTime, WallTime};
    use kelson_state::command::{Command, SetClusterVersion};
    use kelson_state::{Entry, apply};
    use tokio::sync::mpsc;

    use super::*;
    use crate::sessions::registry::{Session, SessionId};
    use kelson_kernel_runtime::watchdog::Watchdog;

    #[tokio::test]
    async fn an_agent_reattaches_when_the_cluster_version_supports_its_full_description() {
        let sessions = Sessions::default();
        let begin = |agent: u64, short: Option<u32>| {
            let (control, _) = mpsc::channel(1);
            let since = Index(1);
            let id = SessionId { since, number: 1 };
            let session = Arc::new(Session::new(AgentId(agent), 1, id, short, control));
            sessions.register(&session);
            session
        };
        let (with_gpus, other) = (begin(1, Some(1)), begin(2, None));
        let mut state = State::default();
        let (reported, view) = watch::channel(state.clone());
        let raise = Entry {
            principal: Principal::kernel(),
            at: ClusterTime(0),
            wall: WallTime(0),
            term: 1,
            client: None,
            since: None,
            asked: None,
            command: Command::SetClusterVersion(SetClusterVersion { version: 2 }),
        };
        apply(&mut state, Index(1), &raise);
        let watchdog = Watchdog::default().register("dispatch");
        let publish = async {
            reported.send_replace(state);
            drop(reported);
        };
        tokio::join!(biased; run_dispatch(&sessions, view, &watchdog), publish);
        let end = with_gpus.close_reason().map(|stopping| stopping.end);
        assert_eq!(end, Some(SessionEnd::Unavailable));
        assert_eq!(other.close_reason(), None);
    }
}
