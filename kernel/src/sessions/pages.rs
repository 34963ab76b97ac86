//! Encodes assignments and scheduler messages into pages of bounded size.

use std::collections::BTreeMap;
use std::sync::Arc;

use kelson_model::id::{AgentId, Index, TaskId, WorkloadId};
use kelson_model::task::StopReason;
use kelson_proto::v1::assignment::Order as Wire;
use kelson_proto::{PAGE, v1};
use kelson_state::assignment::{AssignedAction, RunOrder, assignment};
use kelson_state::{State, TaskRef};
use prost::Message as _;

use crate::sessions::templates::TemplateEncoder;

/// Maximum encoded size of a task ID.
const ID_BYTES: usize = 10;
/// Maximum tasks encoded without a blocking thread. Each takes microseconds.
const MAX_INLINE_TASKS: usize = 100;

/// Identifies one template of one generation of a workload.
type TemplateKey = (WorkloadId, u64, u32);

/// Produces the pages for a set of assignments.
///
/// *Guarantees:* a page holds at most [`PAGE`] bytes, or a single assignment, whose size the log
/// bounds. *Caveats:* blocks on the disk when a file's content is first stored.
pub(crate) struct AssignmentPages {
    state: State,
    agent: AgentId,
    templates: TemplateEncoder,
    tasks: std::vec::IntoIter<TaskId>,
    unchanged: Vec<u64>,
    /// The index up to which the agent already has its assignments.
    since: Index,
    /// The index that the last page brings the agent up to.
    complete: Index,
    /// The encoded templates used so far, by template ID.
    texts: BTreeMap<u64, Arc<str>>,
    /// Whether consecutive tasks of one template omit their shared fields.
    shares_templates: bool,
}

impl AssignmentPages {
    /// Pages for these tasks, which advance the agent from `since` to `complete`. It may forget a
    /// task that no longer exists or is on another agent.
    pub(crate) fn new(
        state: State,
        agent: AgentId,
        tasks: impl IntoIterator<Item = TaskId>,
        (since, complete): (Index, Index),
        templates: TemplateEncoder,
    ) -> Self {
        let tasks: Vec<TaskId> = tasks.into_iter().collect();
        Self {
            state,
            agent,
            templates,
            tasks: tasks.into_iter(),
            unchanged: Vec::new(),
            since,
            complete,
            texts: BTreeMap::new(),
            shares_templates: false,
        }
    }

    /// Sets whether shared fields are sent only once for consecutive tasks.
    pub(crate) fn with_shared_templates(mut self, shares_templates: bool) -> Self {
        self.shares_templates = shares_templates;
        self
    }

    /// Pages for all of an agent's live tasks. Tasks that it received by `since` or has reported on
    /// are listed by ID only, unless they have a pending message.
    pub(crate) fn all(
        state: State,
        agent: AgentId,
        since: Index,
        templates: TemplateEncoder,
    ) -> Self {
        let live = state
            .tasks_on(agent)
            .filter(|task| !task.state().is_terminal());
        let is_changed = |task: &TaskRef<'_>| {
            let mailbox = state.mailbox_of(task.id());
            // An agent that has reported on a task already has its first assignment.
            let is_known = since > Index(0) && task.sequence() > 0 && task.assignment() == 1;
            task.changed() > since && !is_known
                || mailbox.is_some_and(|mailbox| !mailbox.waiting.is_empty())
        };
        let (changed, unchanged): (Vec<_>, Vec<_>) = live.partition(is_changed);
        let mut tasks: Vec<TaskId> = changed.iter().map(|task| task.id()).collect();
        tasks.extend(unknown_tasks_to_stop(&state, agent));
        let unchanged = unchanged.iter().map(|task| task.id().0).collect();
        Self {
            unchanged,
            ..Self::new(state, agent, tasks, (since, Index(0)), templates)
        }
    }

    /// Whether encoding is fast: few tasks remain and no file content must be stored.
    pub(crate) fn is_cheap(&self) -> bool {
        let left = self.tasks.as_slice();
        let known = left.iter().filter_map(|id| self.state.tasks.get(*id));
        let mut last = None;
        let ids = known
            .map(|task| task.template_id())
            .filter(|id| last.replace(*id) != Some(*id));
        left.len() <= MAX_INLINE_TASKS && self.templates.are_cached(ids)
    }

    /// The next page; `None` at the end.
    pub(crate) fn next_page(&mut self) -> Option<v1::Assignments> {
        let mut tasks: Vec<v1::Assignment> = Vec::new();
        let mut messages: Vec<v1::Told> = Vec::new();
        let more = (PAGE / ID_BYTES).min(self.unchanged.len());
        let more = self.unchanged.split_off(more);
        let unchanged = std::mem::replace(&mut self.unchanged, more);
        let mut bytes = ID_BYTES * unchanged.len();
        let mut last_key = None;
        while let Some(id) = self.tasks.as_slice().first().copied() {
            let (next, pending) = self.assign(id, &mut last_key);
            // The fields' tags and lengths come on top.
            let size = next.encoded_len() + pending.as_ref().map_or(0, v1::Told::encoded_len) + 16;
            if !tasks.is_empty() && bytes + size > PAGE {
                // This task starts the next page, with its shared fields.
                break;
            }
            self.tasks.next();
            bytes += size;
            tasks.push(next);
            messages.extend(pending);
        }
        let is_last = self.tasks.len() == 0;
        (!tasks.is_empty() || !unchanged.is_empty()).then_some(v1::Assignments {
            tasks,
            unchanged,
            complete: if is_last { self.complete.0 } else { 0 },
            told: messages,
        })
    }

    /// Encodes a task's assignment and pending messages. Shared fields are omitted if `last_key`,
    /// the template of the previous run order, is the same.
    fn assign(
        &mut self,
        id: TaskId,
        last_key: &mut Option<TemplateKey>,
    ) -> (v1::Assignment, Option<v1::Told>) {
        let task = self.state.tasks.get(id);
        let Some(task) = task.filter(|task| task.agent() == self.agent) else {
            return (self.removal(id), None);
        };
        let pending = pending_messages(&self.state, task);
        let order = assignment(&self.state, task).order;
        let is_held = matches!(order, AssignedAction::Run(_))
            && (self.state.start_hold(task).is_some() || self.state.volume_hold(task).is_some());
        let order = if pending.is_some() && task.changed() <= self.since {
            // The assignment is unchanged.
            None
        } else if is_held {
            // A task that has never reported is only listed, until its hold ends.
            (task.sequence() > 0).then_some(Wire::Keep(v1::Keep {}))
        } else {
            Some(match order {
                AssignedAction::Run(run) => {
                    let key = (task.workload(), task.generation(), task.template());
                    let common = if last_key.replace(key) == Some(key) && self.shares_templates {
                        v1::TaskSpec::default()
                    } else {
                        let id = task.template_id();
                        let text = || self.templates.encode(id, &run.template);
                        shared_spec(task, self.texts.entry(id).or_insert_with(text))
                    };
                    let priority = self.state.priority_of(task.workload(), task.template());
                    let (restart, readiness_port) = self.templates.policies(&self.state, task);
                    Wire::Run(v1::TaskSpec {
                        priority: priority.into(),
                        restart: restart.map(Into::into),
                        readiness_port,
                        ..spec(task, run, common)
                    })
                }
                AssignedAction::Stop(reason) => {
                    let object = self.state.object_of(task.workload());
                    let count = object.and_then(|it| Some(it.scale.as_ref()?.count));
                    Wire::Stop(v1::StopOrder {
                        default_drain_millis: default_drain_millis(reason, count),
                        ..stop(reason)
                    })
                }
                AssignedAction::Forget => Wire::Forget(v1::Forget {}),
            })
        };
        let assignment = v1::Assignment {
            task: id.0,
            generation: task.assignment(),
            order,
        };
        (assignment, pending)
    }

    /// The stop or forget order for a task that the state does not place on this agent.
    fn removal(&self, id: TaskId) -> v1::Assignment {
        let mut ending = unknown_tasks_to_stop(&self.state, self.agent);
        let (generation, order) = if ending.any(|it| it == id) {
            // This is the only order that an unknown task ever gets.
            (u64::MAX - 1, Wire::Stop(stop(StopReason::ByHand)))
        } else {
            (u64::MAX, Wire::Forget(v1::Forget {}))
        };
        v1::Assignment {
            task: id.0,
            generation,
            order: Some(order),
        }
    }
}

/// The order that a task's agent has for it, if the task is to run. May block on the disk.
pub(crate) fn task_spec(
    state: State,
    id: TaskId,
    templates: TemplateEncoder,
) -> Option<v1::TaskSpec> {
    let agent = state.tasks.get(id)?.agent();
    let mut pages = AssignmentPages::new(state, agent, [], (Index(0), Index(0)), templates);
    match pages.assign(id, &mut None).0.order? {
        Wire::Run(spec) => Some(spec),
        Wire::Stop(_) | Wire::Forget(_) | Wire::Keep(_) => None,
    }
}

/// The maximum of `stop.drain`.
const AUTOSCALE_DRAIN_MILLIS: u64 = 3_600_000;

/// A task that the autoscaler stops may be serving requests, so it drains until its last connection
/// ends. At a `count` of zero it serves none, and the next request may have to wait for its exit.
fn default_drain_millis(reason: StopReason, count: Option<u32>) -> Option<u64> {
    let is_busy = reason == StopReason::ScaledDown && count.is_some_and(|it| it > 0);
    is_busy.then_some(AUTOSCALE_DRAIN_MILLIS)
}

fn stop(reason: StopReason) -> v1::StopOrder {
    v1::StopOrder {
        reason: StopReason::as_str(reason).to_owned(),
        default_drain_millis: None,
    }
}

/// The fields of a run order that all tasks of a template share.
fn shared_spec(task: TaskRef<'_>, template_json: &str) -> v1::TaskSpec {
    let object = task.object();
    v1::TaskSpec {
        namespace: object.namespace.as_str().to_owned(),
        kind: object.kind.clone(),
        workload: object.name.clone(),
        workload_generation: task.generation(),
        template_json: template_json.to_owned(),
        ..v1::TaskSpec::default()
    }
}

/// Adds the task's own fields.
fn spec(task: TaskRef<'_>, run: RunOrder, mut spec: v1::TaskSpec) -> v1::TaskSpec {
    (spec.name, spec.slot) = (task.name(), task.slot());
    (spec.enforce_drift, spec.forbids_root) = (run.is_drift_enforced, run.forbids_root);
    spec.max_memory_bytes = run.max_limits.memory.map(|it| it.0);
    spec.max_milli_cpus = run.max_limits.cpus.map(|it| it.0);
    if let Some(address) = run.task_address {
        spec.task_address = address.to_string();
    }
    // In place: most of these are empty, and a new hash map for each is not free.
    for (name, port) in task.named_ports() {
        spec.ports.insert(name.clone(), port.into());
    }
    for (name, value) in task.environment() {
        spec.environment.insert(name, value);
    }
    for (name, amount) in run.resources {
        spec.resources.insert(name, amount);
    }
    for (resource, ids) in run.devices {
        spec.devices.insert(resource, v1::Devices { ids });
    }
    for order in &run.volumes {
        let volume = Some(v1::Volume::from(&order.label));
        spec.volumes.push(v1::TaskVolume {
            volume,
            new: order.is_new,
        });
    }
    spec
}

/// The scheduler's messages that a task has not consumed.
fn pending_messages(state: &State, task: TaskRef<'_>) -> Option<v1::Told> {
    let mailbox = state.mailbox_of(task.id())?;
    Some(v1::Told {
        task: task.id().0,
        first: mailbox.first_waiting()?,
        messages: mailbox.waiting.iter().map(ToString::to_string).collect(),
    })
}

/// An agent's tasks from another cluster that a user has asked to stop.
pub(super) fn unknown_tasks_to_stop(
    state: &State,
    agent: AgentId,
) -> impl Iterator<Item = TaskId> + '_ {
    let unknown = state.unknown_tasks_on(agent);
    unknown.filter_map(|(task, record)| record.is_stopping.then_some(task))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_scale_down_that_leaves_instances_drains_for_long() {
        let drain = |count| default_drain_millis(StopReason::ScaledDown, count);
        assert_eq!(drain(Some(1)), Some(AUTOSCALE_DRAIN_MILLIS));
        assert_eq!((drain(Some(0)), drain(None)), (None, None));
        assert_eq!(default_drain_millis(StopReason::ByHand, Some(1)), None);
    }
}
