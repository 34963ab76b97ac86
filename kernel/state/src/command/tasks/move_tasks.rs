//! Moves tasks to other agents for rebalancing, at their schedulers' pace.

use std::collections::{BTreeMap, BTreeSet};

use kelson_model::access::Role;
use kelson_model::code::Code;
use kelson_model::id::{AgentId, TaskId};
use kelson_model::request::{MoveTasks, Refusal};

use crate::access_scope::AccessScope;
use crate::command::ClientCommand;
use crate::context::Context;
use crate::lifecycle::start_rebalancing;
use crate::reply::{Reply, refusal};
use crate::state::{State, template_of};
use crate::tasks::TaskRef;

form!(MoveTasks { tasks });

impl ClientCommand for MoveTasks {
    fn required_role(&self, _: &State) -> (Role, AccessScope) {
        (Role::Operator, AccessScope::ClusterWide)
    }

    fn audit_target(&self) -> Option<String> {
        let tasks = self.tasks.iter().map(ToString::to_string);
        Some(tasks.collect::<Vec<_>>().join(" "))
    }
}

pub(crate) fn apply(
    state: &mut State,
    context: &Context,
    command: &MoveTasks,
) -> Result<Reply, Refusal> {
    let mut leaving: BTreeMap<AgentId, BTreeSet<TaskId>> = BTreeMap::new();
    let named = command.tasks.iter().take(MoveTasks::MAX_TASKS);
    let known = named.filter_map(|task| state.tasks.get(*task));
    for task in known.filter(|task| may_move(state, *task)) {
        leaving.entry(task.agent()).or_default().insert(task.id());
    }
    if leaving.is_empty() {
        return Err(refusal(
            Code::NoSuchTask,
            "none of these tasks exists or can move now",
            "see `kelson rebalance --plan`",
        ));
    }
    for (agent, tasks) in leaving {
        start_rebalancing(state, context, agent, tasks.into_iter().collect());
    }
    Ok(context.done(None))
}

/// Whether a task can be replaced elsewhere, and its agent has no eviction in progress.
fn may_move(state: &State, task: TaskRef<'_>) -> bool {
    let agent = state.agents.get(&task.agent());
    let template = template_of(state, task);
    !task.state().is_terminal()
        && task.stop().is_none()
        && agent.is_some_and(|agent| agent.is_schedulable() && agent.claim.is_none())
        && template.is_some_and(|template| !template.has_local_data())
}
