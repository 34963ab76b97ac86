//! Assignments as messages: cut by bytes, and with what schedulers have said to their tasks.

use std::collections::BTreeMap;
use std::sync::Arc;

use kelson_model::id::{AgentId, Index, TaskId, WorkloadId};
use kelson_model::task::StopReason;
use kelson_proto::v1::assignment::Order as Wire;
use kelson_proto::{PAGE, v1};
use kelson_state::assignment::{Order, RunOrder, assignment};
use kelson_state::{State, TaskRef};
use prost::Message as _;

use crate::sessions::templates::Templates;

/// Most bytes of the number of a task in a message.
const ID_BYTES: usize = 10;
/// Most tasks that may be written without a thread of their own: it takes microseconds for each.
const FEW: usize = 100;

/// The tasks of one template of one generation of a workload.
type Kin = (WorkloadId, u64, u32);

/// Assignments that are to be told, page by page.
///
/// *Guarantees:* a page has at most [`PAGE`] bytes, or one assignment, whose size the log bounds.
/// *Caveats:* blocks on the disk where the content of a file is stored for the first time.
pub(crate) struct Pages {
    state: State,
    agent: AgentId,
    templates: Templates,
    tasks: std::vec::IntoIter<TaskId>,
    unchanged: Vec<u64>,
    /// Up to where the agent was told its assignments before.
    since: Index,
    /// Up to where everything is told with the last page.
    complete: Index,
    /// The texts of templates that were needed so far, by what they run.
    texts: BTreeMap<u64, Arc<str>>,
    /// Whether what tasks have in common is said once.
    is_of_kin: bool,
}

impl Pages {
    /// The assignments of these tasks; of an agent that one of them is not on, or of a task that
    /// there is not, it may go. Everything was told up to `since`, and is with them up to
    /// `complete`.
    pub(crate) fn new(
        state: State,
        agent: AgentId,
        tasks: impl IntoIterator<Item = TaskId>,
        (since, complete): (Index, Index),
        templates: Templates,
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
            is_of_kin: false,
        }
    }

    /// The same, where what tasks have in common is said once for all that follow each other.
    pub(crate) fn of_kin(mut self, is_of_kin: bool) -> Self {
        self.is_of_kin = is_of_kin;
        self
    }

    /// Everything that an agent must run; of what it was told up to an index, or has spoken of, the
    /// names, unless a message waits for it.
    pub(crate) fn all(state: State, agent: AgentId, since: Index, templates: Templates) -> Self {
        let live = state
            .tasks_on(agent)
            .filter(|task| !task.state().is_terminal());
        let is_news = |task: &TaskRef<'_>| {
            let talk = state.talk_of(task.id());
            // An agent that has said something of a task has its first order, and this is that.
            let is_known = since > Index(0) && task.sequence() > 0 && task.assignment() == 1;
            task.changed() > since && !is_known || talk.is_some_and(|talk| !talk.waiting.is_empty())
        };
        let (changed, unchanged): (Vec<_>, Vec<_>) = live.partition(is_news);
        let mut tasks: Vec<TaskId> = changed.iter().map(|task| task.id()).collect();
        tasks.extend(ending_strangers(&state, agent));
        let unchanged = unchanged.iter().map(|task| task.id().0).collect();
        Self {
            unchanged,
            ..Self::new(state, agent, tasks, (since, Index(0)), templates)
        }
    }

    /// Whether nothing of it can take long: few tasks are left, and no content of a file is stored.
    pub(crate) fn is_light(&self) -> bool {
        let left = self.tasks.as_slice();
        let known = left.iter().filter_map(|id| self.state.tasks.get(*id));
        let ids = known.map(|task| task.template_id());
        left.len() <= FEW && self.templates.are_light(ids)
    }

    /// The next page; `None` at the end.
    pub(crate) fn next_page(&mut self) -> Option<v1::Assignments> {
        let mut tasks: Vec<v1::Assignment> = Vec::new();
        let mut messages: Vec<v1::Told> = Vec::new();
        let more = (PAGE / ID_BYTES).min(self.unchanged.len());
        let more = self.unchanged.split_off(more);
        let unchanged = std::mem::replace(&mut self.unchanged, more);
        let mut bytes = ID_BYTES * unchanged.len();
        let mut said = None;
        while let Some(id) = self.tasks.as_slice().first().copied() {
            let (next, told) = self.assign(id, &mut said);
            // The fields' tags and lengths come on top.
            let size = next.encoded_len() + told.as_ref().map_or(0, v1::Told::encoded_len) + 16;
            if !tasks.is_empty() && bytes + size > PAGE {
                // The next page begins with it, and with all that is said here.
                break;
            }
            self.tasks.next();
            bytes += size;
            tasks.push(next);
            messages.extend(told);
        }
        let is_last = self.tasks.len() == 0;
        (!tasks.is_empty() || !unchanged.is_empty()).then_some(v1::Assignments {
            tasks,
            unchanged,
            complete: if is_last { self.complete.0 } else { 0 },
            told: messages,
        })
    }

    /// The assignment of a task, with what its scheduler has said to it. Where the run order before
    /// it in the message was of its kin, as `said` notes, what they have in common is left out.
    fn assign(&mut self, id: TaskId, said: &mut Option<Kin>) -> (v1::Assignment, Option<v1::Told>) {
        let task = self.state.tasks.get(id);
        let Some(task) = task.filter(|task| task.agent() == self.agent) else {
            return (self.end(id), None);
        };
        let told = told(&self.state, task);
        let order = assignment(&self.state, task).order;
        let is_held = matches!(order, Order::Run(_)) && self.state.start_hold(task).is_some();
        let order = if told.is_some() && task.changed() <= self.since {
            // It is as it was.
            None
        } else if is_held {
            // A task that has never reported is only listed, until its hold ends.
            (task.sequence() > 0).then_some(Wire::Keep(v1::Keep {}))
        } else {
            Some(match order {
                Order::Run(run) => {
                    let kin = (task.workload(), task.generation(), task.template());
                    let common = if said.replace(kin) == Some(kin) && self.is_of_kin {
                        v1::TaskSpec::default()
                    } else {
                        let id = task.template_id();
                        let text = || self.templates.text(id, &run.template);
                        common(task, self.texts.entry(id).or_insert_with(text))
                    };
                    Wire::Run(spec(task, run, common))
                }
                Order::Stop(reason) => Wire::Stop(stop(reason)),
                Order::Forget => Wire::Forget(v1::Forget {}),
            })
        };
        let assignment = v1::Assignment {
            task: id.0,
            generation: task.assignment(),
            order,
        };
        (assignment, told)
    }

    /// The end of a task that is not on the agent by the state.
    fn end(&self, id: TaskId) -> v1::Assignment {
        let mut ending = ending_strangers(&self.state, self.agent);
        let (generation, order) = if ending.any(|it| it == id) {
            // It is ordered once, and is all that the task is ever told.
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

fn stop(reason: StopReason) -> v1::StopOrder {
    v1::StopOrder {
        reason: StopReason::word(reason).to_owned(),
    }
}

/// What a run order says for all of its kin.
fn common(task: TaskRef<'_>, template_json: &str) -> v1::TaskSpec {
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

/// Adds what it says of one task.
fn spec(task: TaskRef<'_>, run: RunOrder, common: v1::TaskSpec) -> v1::TaskSpec {
    let ports = task.named_ports();
    let ports = ports.map(|(name, port)| (name.clone(), u32::from(port)));
    let devices = run.devices.into_iter();
    let devices = devices.map(|(resource, ids)| (resource, v1::Devices { ids }));
    let volumes = run.volumes.iter().map(|order| v1::TaskVolume {
        volume: Some(v1::Volume::from(&order.label)),
        new: order.is_new,
    });
    v1::TaskSpec {
        name: task.name(),
        slot: task.slot(),
        ports: ports.collect(),
        enforce_drift: run.is_drift_enforced,
        forbids_root: run.forbids_root,
        environment: task.environment().into_iter().collect(),
        resources: run.resources.into_iter().collect(),
        devices: devices.collect(),
        volumes: volumes.collect(),
        ..common
    }
}

/// What its scheduler has said to a task that has not taken it.
fn told(state: &State, task: TaskRef<'_>) -> Option<v1::Told> {
    let talk = state.talk_of(task.id())?;
    Some(v1::Told {
        task: task.id().0,
        first: talk.first_waiting()?,
        messages: talk.waiting.iter().map(ToString::to_string).collect(),
    })
}

/// The tasks of another cluster on an agent whose end somebody has asked for.
pub(super) fn ending_strangers(state: &State, agent: AgentId) -> impl Iterator<Item = TaskId> + '_ {
    let strangers = state.strangers_on(agent);
    strangers.filter_map(|(task, stranger)| stranger.is_ending.then_some(task))
}
