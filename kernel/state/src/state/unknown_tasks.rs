//! Tasks that agents run and nobody here has launched.

use imbl::OrdMap;
use kelson_model::id::{AgentId, TaskId};

use super::State;
use crate::record::Stranger;

/// No cluster gives an id as high as this; whoever says one must not use them up.
pub(super) const NO_ID: u64 = 1 << 48;

impl State {
    /// The tasks on an agent that are none of this cluster.
    pub fn strangers_on(&self, agent: AgentId) -> impl Iterator<Item = (TaskId, &Stranger)> + '_ {
        let known = self.strangers.get(&agent).into_iter().flatten();
        known.map(|(task, stranger)| (*task, stranger))
    }

    /// Puts these in the place of those that an agent had.
    pub(crate) fn put_strangers(&mut self, agent: AgentId, told: OrdMap<TaskId, Stranger>) {
        if told.is_empty() {
            self.records.strangers.remove(&agent);
        } else {
            self.records.strangers.insert(agent, told);
            self.account_for_unmanaged(agent);
        }
        self.touch_agent(agent);
    }

    /// Gives no id any more that one of these tasks has.
    pub(crate) fn pass_ids(&mut self, tasks: impl Iterator<Item = TaskId>) {
        let highest = tasks.filter(|task| task.0 < NO_ID).max();
        self.records.last_task = self.last_task.max(highest.unwrap_or_default());
    }

    /// Asks for the end of one; `false`: there is none.
    pub(crate) fn end_stranger(&mut self, task: TaskId) -> bool {
        let mut all = self.strangers.iter();
        let found = all.find(|(_, tasks)| tasks.contains_key(&task));
        let Some(agent) = found.map(|(agent, _)| *agent) else {
            return false;
        };
        let tasks = self.records.strangers.get_mut(&agent);
        if let Some(stranger) = tasks.and_then(|tasks| tasks.get_mut(&task)) {
            stranger.is_ending = true;
        }
        self.touch_agent(agent);
        true
    }

    /// Says that an agent is news as it is.
    pub(crate) fn touch_agent(&mut self, agent: AgentId) {
        if let Some(agent) = self.agents.get(&agent) {
            self.put_agent((**agent).clone());
        }
    }
}
