//! Assignments: what an agent must run now.

use std::collections::BTreeMap;
use std::sync::Arc;

use kelson_model::agent::Devices;
use kelson_model::id::{AgentId, Digest, TaskId};
use kelson_model::object::DriftPolicy;
use kelson_model::secret::SecretName;
use kelson_model::task::StopReason;
use kelson_model::template::TaskTemplate;
use kelson_model::volume::{VolumeLabel, VolumeState};

use crate::object::Object;
use crate::placement::{devices_of, missing_capability};
use crate::state::{State, template_among};
use crate::tasks::TaskRef;

/// What an agent must do about one task.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Assignment {
    /// Which.
    pub task: TaskId,
    /// Grows with each change; an older one is ignored.
    pub generation: u64,
    /// What to do.
    pub order: Order,
}

/// What to do about a task.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Order {
    /// Run it.
    Run(RunOrder),
    /// End it.
    Stop(StopReason),
    /// Its end is recorded: what is left of it may go.
    Forget,
}

/// What an agent needs to run a task, beside what the task itself says.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct RunOrder {
    /// What to run.
    pub template: Arc<TaskTemplate>,
    /// How much it takes of these resources, where that is less than the template asks for.
    pub resources: BTreeMap<String, u64>,
    /// The volumes of its slot that the template asks for.
    pub volumes: Vec<VolumeOrder>,
    /// The devices it was given, by the names of their resources.
    pub devices: Devices,
    /// Whether limits that were changed by hand are put back.
    pub is_drift_enforced: bool,
    /// Whether its namespace forbids running as root.
    pub forbids_root: bool,
}

/// A volume that a task is given.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct VolumeOrder {
    /// Which, and whose.
    pub label: VolumeLabel,
    /// Whether the agent may have to make it; else it must be there.
    pub is_new: bool,
}

/// The assignment of one task. A task whose template is not kept any more can only be ended,
/// as can one whose agent has lost a capability that it needs, for example in a downgrade.
pub fn assignment(state: &State, task: TaskRef<'_>) -> Assignment {
    let order = if task.state().is_terminal() {
        Order::Forget
    } else if let Some(stop) = task.stop() {
        Order::Stop(stop.reason)
    } else {
        let run = state
            .object_of(task.workload())
            .and_then(|object| run_order(state, task, object));
        run.map_or(Order::Stop(StopReason::Removed), Order::Run)
    };
    Assignment {
        task: task.id(),
        generation: task.assignment(),
        order,
    }
}

fn run_order(state: &State, task: TaskRef<'_>, object: &Object) -> Option<RunOrder> {
    let template = template_among(object, task)?;
    if template.capabilities().next().is_some()
        && missing_capability(state.agents.get(&task.agent())?, template).is_some()
    {
        return None;
    }
    // Devices make up nothing that every agent has.
    let may_have_devices = !task.resources().others.is_empty();
    let host = may_have_devices.then(|| state.agents.get(&task.agent()));
    let devices = host.flatten().map(|host| devices_of(host, task.id()));
    Some(RunOrder {
        template: Arc::clone(template),
        resources: task.resources().less_than(&template.resources),
        volumes: volumes_of(state, task, template),
        devices: devices.unwrap_or_default(),
        is_drift_enforced: object.lifecycle.drift == DriftPolicy::Enforce,
        forbids_root: state.forbids_root(&object.key.namespace),
    })
}

/// The volumes on a task's agent that its template asks for.
fn volumes_of(state: &State, task: TaskRef<'_>, template: &TaskTemplate) -> Vec<VolumeOrder> {
    let wishes = template.volumes.iter();
    let known = wishes.filter_map(|wish| state.volume_of(task.object(), task.slot(), &wish.name));
    let there = known.filter(|volume| volume.agent == task.agent());
    let orders = there.map(|volume| VolumeOrder {
        label: volume.label(),
        is_new: volume.state == VolumeState::Creating,
    });
    orders.collect()
}

/// Whether this is the content of a file of a task that an agent has to run, or one for which it
/// speaks.
pub fn needs_file(state: &State, agent: AgentId, digest: &Digest) -> bool {
    let all = state.agents.values();
    let mut templates: Vec<Arc<TaskTemplate>> = all
        .filter(|other| other.id == agent || other.speaker == Some(agent))
        .flat_map(|agent| full_assignment(state, agent.id))
        .filter_map(|assignment| match assignment.order {
            Order::Run(run) => Some(run.template),
            Order::Stop(_) | Order::Forget => None,
        })
        .collect();
    // Many tasks run the same, and what stands in place has to be hashed.
    templates.sort_unstable_by_key(Arc::as_ptr);
    templates.dedup_by(|one, other| Arc::ptr_eq(one, other));
    let files = || templates.iter().flat_map(|template| template.files());
    let is_it = |content: &String| Digest::of(content.as_bytes()) == *digest;
    files().any(|file| file.digest.as_ref() == Some(digest))
        || files().filter_map(|file| file.content.as_ref()).any(is_it)
}

/// The secret of this name and the blob of its file, where a task has to run that names it; on
/// this agent, where one is given. Whoever speaks for an agent gets nothing of this.
pub fn secret_of(
    state: &State,
    agent: Option<AgentId>,
    task: TaskId,
    name: &str,
) -> Option<(SecretName, Digest)> {
    let task = state.tasks.get(task)?;
    let is_its = agent.is_none_or(|agent| agent == task.agent());
    let (true, Order::Run(run)) = (is_its, assignment(state, task).order) else {
        return None;
    };
    let mut secrets = run.template.secrets();
    let digest = secrets.find(|(named, _)| *named == name)?.1?.clone();
    let (namespace, name) = (task.object().namespace.clone(), name.to_owned());
    Some((SecretName { namespace, name }, digest))
}

/// All that an agent must run: what is not in it must not run there.
pub fn full_assignment(state: &State, agent: AgentId) -> Vec<Assignment> {
    state
        .tasks_on(agent)
        .filter(|task| !task.state().is_terminal())
        .map(|task| assignment(state, task))
        .collect()
}
