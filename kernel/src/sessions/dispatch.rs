//! What is news for whom.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use kelson_model::id::{AgentId, TaskId};
use kelson_state::record::Agent;
use kelson_state::{RowKey, State, TaskRef};
use tokio::sync::watch;
use tokio::task::coop::consume_budget;

use crate::sessions::pages::ending_strangers;
use crate::sessions::registry::Sessions;
use crate::sessions::writer::given_up;
use kelson_kernel_runtime::watchdog::Heart;

/// One look takes less than this.
const BEAT: Duration = Duration::from_secs(10);

type TasksByAgent = BTreeMap<AgentId, BTreeSet<TaskId>>;

/// Says what has changed to the sessions of the agents that it concerns, for ever; returns when
/// the log has stopped.
///
/// *Flow:* on every new state, the tasks with newer assignments than in the last one are grouped by
/// agent, and the sessions of changed agents are ended where they count no more. So are those of
/// agents that have what the cluster knows only now. *Guarantees:* what an agent has said itself is
/// not told back to it; where the changes are not known any more, every session is told everything.
/// Sessions are woken about a hundred at a time, so that no heartbeat stands behind thousands of
/// them; what changes meanwhile is told together. *Caveats:* cost follows change, not the number of
/// agents.
pub(crate) async fn run_dispatch(
    sessions: &Sessions,
    mut view: watch::Receiver<State>,
    heart: &Heart,
) {
    let mut before = view.borrow_and_update().clone();
    loop {
        heart.waits("for a change", None);
        if view.changed().await.is_err() {
            return;
        }
        heart.works("finds out what is news for whom", BEAT);
        let state = view.borrow_and_update().clone();
        if state.cluster_version > before.cluster_version {
            for session in sessions.all() {
                session.outgrow(state.cluster_version);
            }
        }
        match changes(&state, &before) {
            Some((agents, by_agent)) => {
                for agent in agents {
                    if let Some(session) = sessions.find(agent.id) {
                        session.judge(&agent);
                    }
                }
                for (agent, tasks) in by_agent {
                    if let Some(session) = sessions.find(agent) {
                        session.unsaid.add(tasks, state.index);
                        consume_budget().await;
                    }
                }
            }
            None => {
                for session in sessions.all() {
                    if let Some(agent) = state.agents.get(&session.agent) {
                        session.judge(agent);
                    }
                    session.unsaid.add_everything();
                    consume_budget().await;
                }
            }
        }
        before = state;
    }
}

/// The agents that have changed since `before`, and the tasks of each agent whose assignments have
/// or to which something was said, dropped ones included; `None` where that is not known any more.
fn changes(state: &State, before: &State) -> Option<(Vec<Arc<Agent>>, TasksByAgent)> {
    let since = before.index;
    let is_known = |task: TaskRef<'_>| {
        // A newer one was not there.
        let known = Some(task.id()).filter(|id| *id <= before.last_task);
        let known = known.and_then(|id| before.tasks.get(id));
        known.is_some_and(|known| known.assignment() == task.assignment())
    };
    let mut agents = Vec::new();
    let mut by_agent = TasksByAgent::new();
    for key in state.noted_since(since)? {
        match key {
            RowKey::Agent(id) => {
                agents.extend(state.agents.get(id).cloned());
                let ending: BTreeSet<TaskId> = ending_strangers(state, *id).collect();
                if !ending.is_empty() || given_up(state, *id).next().is_some() {
                    by_agent.entry(*id).or_default().extend(ending);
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
    for (agent, task) in state.told_since(since)? {
        by_agent.entry(agent).or_default().insert(task);
    }
    // The last tasks of a removed workload go together with it: nothing but their names is left.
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
    use kelson_kernel_runtime::watchdog::Hearts;

    #[tokio::test]
    async fn an_agent_attaches_again_when_the_cluster_knows_what_else_it_has() {
        let sessions = Sessions::default();
        let begin = |agent: u64, short: Option<u32>| {
            let (control, _) = mpsc::channel(1);
            let since = Index(1);
            let id = SessionId { since, number: 1 };
            let session = Arc::new(Session::new(AgentId(agent), 1, id, short, control));
            sessions.begin(&session);
            session
        };
        let (with_gpus, other) = (begin(1, Some(1)), begin(2, None));
        let mut state = State::default();
        let (told, view) = watch::channel(state.clone());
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
        let heart = Hearts::default().start("dispatch");
        let tell = async {
            told.send_replace(state);
            drop(told);
        };
        tokio::join!(biased; run_dispatch(&sessions, view, &heart), tell);
        let end = with_gpus.ending().map(|ending| ending.end);
        assert_eq!(end, Some(SessionEnd::Unavailable));
        assert_eq!(other.ending(), None);
    }
}
