//! The seat's rows, updated in each turn. It is a cache, which `restore` rebuilds.

use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;

use crate::map::Map;
use crate::rows::{Agent, AgentState, Task, Workload};
use crate::table::{Keyed, Table};

/// Everything that the seat may see of the cluster, as of this turn.
#[derive(Debug, Clone, Default)]
pub struct Cluster {
    workloads: Map<u64, Workload>,
    /// By workload, slot and id, so that the tasks of a workload and of a slot are ranges.
    tasks: Table<Task>,
    /// The position of each task in `tasks`, since the row of a forgotten task may have only its
    /// ID.
    places: Table<Place>,
    agents: Table<Agent>,
    /// The kind and name of each workload, and the reverse index of those that are not removed.
    names: Map<u64, (u32, String)>,
    ids: BTreeMap<(u32, String), u64>,
    /// The few agents that are not ready. They are looked up for each task.
    unready: BTreeMap<u32, AgentState>,
    changes: Changes,
}

/// The changes since the previous turn; everything after a restore.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Changes {
    /// Workloads whose own row or one of whose tasks changed.
    pub workloads: BTreeSet<u64>,
    /// Kind and name of the workloads whose own row changed.
    pub(crate) names: Vec<(u32, String)>,
    /// Their ids.
    pub(crate) rows: Vec<u64>,
    /// Workload and slot of the tasks that changed.
    pub(crate) slots: Vec<(u64, u32)>,
    /// Agents whose state has changed. An agent that was not seen before counts as having been
    /// ready.
    pub agents: BTreeSet<u32>,
}

/// Workload, slot and id of a task.
type Place = (u64, u32, u64);

impl Keyed for Task {
    type Key = Place;

    #[inline]
    fn key(&self) -> Place {
        (self.workload, self.slot, self.id)
    }
}

impl Keyed for Place {
    type Key = u64;

    #[inline]
    fn key(&self) -> u64 {
        self.2
    }
}

impl Keyed for Agent {
    type Key = u32;

    #[inline]
    fn key(&self) -> u32 {
        self.id
    }
}

impl Cluster {
    /// All workloads by id, removed ones included while they have tasks.
    pub fn workloads(&self) -> impl Iterator<Item = &Workload> {
        self.workloads.iter().map(|(_, row)| row)
    }

    /// One workload.
    pub fn workload(&self, id: u64) -> Option<&Workload> {
        self.workloads.get(id)
    }

    /// The tasks of a workload, terminal ones included, by slot and then by age.
    pub fn tasks_of(&self, workload: u64) -> impl Iterator<Item = &Task> {
        self.runs_of(workload).flatten()
    }

    fn runs_of(&self, workload: u64) -> impl Iterator<Item = &[Task]> + Clone {
        self.tasks
            .between((workload, 0, 0), (workload, u32::MAX, u64::MAX))
    }

    /// The same as [`Self::tasks_of`], as a list.
    pub(crate) fn list_of(&self, workload: u64) -> Rc<[&Task]> {
        let runs = self.runs_of(workload);
        let mut tasks = Vec::with_capacity(runs.clone().map(<[Task]>::len).sum());
        runs.for_each(|run| tasks.extend(run));
        tasks.into()
    }

    /// One task.
    pub fn task(&self, id: u64) -> Option<&Task> {
        self.tasks.get(*self.places.get(id)?)
    }

    /// The tasks of one slot, terminal ones included, by age.
    pub fn tasks_in(&self, workload: u64, slot: u32) -> impl Iterator<Item = &Task> {
        let (from, to) = ((workload, slot, 0), (workload, slot, u64::MAX));
        self.tasks.between(from, to).flatten()
    }

    /// All tasks of the seat.
    pub fn tasks(&self) -> impl Iterator<Item = &Task> {
        self.tasks.iter()
    }

    /// Agents that were offered to the seat or run its tasks.
    pub fn agents(&self) -> impl Iterator<Item = &Agent> {
        self.agents.iter()
    }

    /// One agent.
    pub fn agent(&self, id: u32) -> Option<&Agent> {
        self.agents.get(id)
    }

    /// Whether the agent is reachable. An unknown agent counts as reachable.
    #[inline]
    pub fn is_reachable(&self, agent: u32) -> bool {
        let state = self.unready.get(&agent);
        state.is_none_or(|state| state.is_reachable())
    }

    /// Whether the agent is being drained.
    #[inline]
    pub fn is_draining(&self, agent: u32) -> bool {
        self.unready.get(&agent) == Some(&AgentState::Draining)
    }

    /// The name of a workload; empty if it is unknown.
    pub fn name(&self, workload: u64) -> &str {
        self.names.get(workload).map_or("", |(_, name)| name)
    }

    /// The workload of a kind that has this name, unless it was removed.
    pub fn named(&self, kind: u32, name: &str) -> Option<&Workload> {
        self.workload(*self.ids.get(&(kind, name.to_owned()))?)
    }

    /// The changes since the previous turn.
    pub fn changes(&self) -> &Changes {
        &self.changes
    }

    /// Inserts or updates a workload.
    #[doc(hidden)]
    pub fn put_workload(&mut self, row: Workload, name: impl FnOnce() -> String) {
        let name = self.names.get(row.id).cloned().unwrap_or_else(|| {
            let name = (row.kind, name());
            self.names.insert(row.id, name.clone());
            name
        });
        if !row.is_gone {
            self.ids.insert(name.clone(), row.id);
        } else if self.ids.get(&name) == Some(&row.id) {
            self.ids.remove(&name);
        }
        self.changes.names.push(name);
        self.changes.rows.push(row.id);
        self.changes.workloads.insert(row.id);
        self.workloads.insert(row.id, row);
    }

    /// Inserts or updates a task, or removes it if the kernel has forgotten it.
    #[inline]
    #[doc(hidden)]
    pub fn put_task(&mut self, row: Task, is_gone: bool) {
        let mut place = row.key();
        if is_gone {
            let Some(known) = self.places.remove(row.id) else {
                return;
            };
            place = known;
            self.tasks.remove(place);
        } else if self.tasks.put(row) {
            self.places.put(place);
        }
        let (workload, slot, _) = place;
        if self.changes.slots.last().is_none_or(|it| it.0 != workload) {
            self.changes.workloads.insert(workload);
        }
        self.changes.slots.push((workload, slot));
    }

    /// Inserts or updates an agent.
    #[inline]
    pub(crate) fn put_agent(&mut self, row: Agent) {
        self.put_agent_state(row.id, row.state);
        self.agents.put(row);
    }

    /// Updates only whether an agent is reachable or draining.
    #[inline]
    #[doc(hidden)]
    pub fn put_agent_state(&mut self, id: u32, state: AgentState) {
        let before = match state {
            AgentState::Ready => self.unready.remove(&id),
            _ => self.unready.insert(id, state),
        };
        if before.unwrap_or(AgentState::Ready) != state {
            self.changes.agents.insert(id);
        }
    }

    /// Ends a turn: drops removed workloads that have no tasks, and clears the changes.
    #[doc(hidden)]
    pub fn settle(&mut self) {
        for id in std::mem::take(&mut self.changes.workloads) {
            let is_over = self.workloads.get(id).is_some_and(|row| row.is_gone)
                && self.tasks_of(id).next().is_none();
            if is_over {
                self.workloads.remove(id);
                self.names.remove(id);
            }
        }
        self.changes = Changes::default();
    }
}
