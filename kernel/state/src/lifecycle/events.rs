//! Emits events for starting tasks. Many tasks of one workload in one entry share a single event,
//! which is cheaper and does not evict the events of other workloads.

use std::collections::{BTreeMap, BTreeSet};

use kelson_model::event::Event;
use kelson_model::id::{AgentId, TaskId, WorkloadId};
use kelson_model::text::pluralize;

use crate::context::Context;
use crate::state::State;
use crate::tasks::TaskRef;

/// Up to this many tasks of a workload get individual events.
const MAX_INDIVIDUAL_EVENTS: usize = 10;

/// The stage that tasks have reached.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum TaskMilestone {
    /// They were assigned to agents.
    Launched,
    /// Their processes are running.
    Running,
}

/// Emits events for the tasks that reached a milestone in this entry.
pub(crate) fn emit_task_events(
    state: &mut State,
    context: &Context,
    step: TaskMilestone,
    tasks: &[TaskId],
) {
    let mut groups: BTreeMap<(WorkloadId, u64), Vec<TaskRef<'_>>> = BTreeMap::new();
    for task in tasks.iter().filter_map(|id| state.tasks.get(*id)) {
        let group = groups.entry((task.workload(), task.generation()));
        group.or_default().push(task);
    }
    let mut events: Vec<Event> = Vec::new();
    for tasks in groups.into_values() {
        let event =
            |task: TaskRef<'_>, message| context.event(step.reason(), Some(task.object()), message);
        match tasks.first() {
            Some(first) if tasks.len() > MAX_INDIVIDUAL_EVENTS => {
                events.push(event(*first, step.describe_many(*first, &tasks)));
            }
            _ => events.extend(
                tasks
                    .iter()
                    .map(|task| event(*task, step.describe_one(*task))),
            ),
        }
    }
    for event in events {
        state.push_event(event);
    }
}

impl TaskMilestone {
    fn reason(self) -> &'static str {
        match self {
            Self::Launched => "TaskLaunched",
            Self::Running => "TaskRunning",
        }
    }

    fn describe_one(self, task: TaskRef<'_>) -> String {
        let (name, agent) = (task.name(), task.agent());
        match self {
            Self::Launched => {
                let (id, generation) = (task.id(), task.generation());
                format!("{name} ({id}) of generation {generation} is assigned to {agent}")
            }
            Self::Running => match task.pid() {
                Some(pid) => format!("{name} runs on {agent} as process {pid}"),
                None => format!("{name} runs on {agent}"),
            },
        }
    }

    fn describe_many(self, first: TaskRef<'_>, tasks: &[TaskRef<'_>]) -> String {
        let count = |count: usize| u64::try_from(count).unwrap_or(u64::MAX);
        let mut agents: Vec<AgentId> = tasks.iter().map(|task| task.agent()).collect();
        // Tasks on one agent tend to be adjacent, so this leaves few to sort.
        agents.dedup();
        let agents: BTreeSet<AgentId> = agents.into_iter().collect();
        let agents = pluralize(count(agents.len()), "agent");
        let tasks = pluralize(count(tasks.len()), "task");
        let (name, generation) = (first.name(), first.generation());
        let verb = match self {
            Self::Launched => "are assigned to",
            Self::Running => "run on",
        };
        format!("{tasks} of generation {generation}, {name} among them, {verb} {agents}")
    }
}
