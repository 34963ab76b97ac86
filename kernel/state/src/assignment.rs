//! Derives assignments, the desired state of each agent's tasks.

use std::collections::BTreeMap;
use std::sync::Arc;

use kelson_model::agent::Devices;
use kelson_model::id::{AgentId, Digest, TaskId};
use kelson_model::limits::MaxLimits;
use kelson_model::object::DriftPolicy;
use kelson_model::secret::SecretName;
use kelson_model::task::StopReason;
use kelson_model::template::TaskTemplate;
use kelson_model::volume::{VolumeLabel, VolumeState};

use crate::object::Object;
use crate::placement::{devices_of, missing_capability};
use crate::state::{State, find_template};
use crate::tasks::TaskRef;

/// The desired state of one task on its agent.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Assignment {
    /// The task's ID.
    pub task: TaskId,
    /// Increases with each change. The agent ignores older generations.
    pub generation: u64,
    /// The action to take.
    pub order: AssignedAction,
}

/// An instruction to an agent about a task.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum AssignedAction {
    /// Run it.
    Run(RunOrder),
    /// Stop it.
    Stop(StopReason),
    /// Its exit is recorded, so the agent may clean up.
    Forget,
}

/// The data needed to run a task, in addition to the task record.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct RunOrder {
    /// The task's template.
    pub template: Arc<TaskTemplate>,
    /// The resources of which the task gets less than the template requests.
    pub resources: BTreeMap<String, u64>,
    /// The volumes of its slot that the template requests, and the Volumes that it mounts.
    pub volumes: Vec<VolumeOrder>,
    /// The allocated devices, by resource name.
    pub devices: Devices,
    /// Whether manual changes to its limits are reverted.
    pub is_drift_enforced: bool,
    /// Whether its namespace forbids running as root.
    pub forbids_root: bool,
    /// The highest limits that its namespace allows.
    pub max_limits: MaxLimits,
    /// Its address on the task network.
    pub task_address: Option<core::net::IpAddr>,
}

/// A volume assigned to a task.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct VolumeOrder {
    /// The volume's identity and owner.
    pub label: VolumeLabel,
    /// Whether the agent may need to create it. Otherwise it must already exist.
    pub is_new: bool,
}

/// The assignment of one task. A task whose template is no longer retained can only be stopped, as
/// can one whose agent has lost a capability that it needs, for example in a downgrade.
pub fn assignment(state: &State, task: TaskRef<'_>) -> Assignment {
    let order = if task.state().is_terminal() {
        AssignedAction::Forget
    } else if let Some(stop) = task.stop() {
        AssignedAction::Stop(stop.reason)
    } else {
        let run = state
            .object_of(task.workload())
            .and_then(|object| run_order(state, task, object));
        run.map_or(
            AssignedAction::Stop(StopReason::Removed),
            AssignedAction::Run,
        )
    };
    Assignment {
        task: task.id(),
        generation: task.assignment(),
        order,
    }
}

fn run_order(state: &State, task: TaskRef<'_>, object: &Object) -> Option<RunOrder> {
    let template = find_template(object, task)?;
    if template.capabilities().next().is_some()
        && missing_capability(state.agents.get(&task.agent())?, template).is_some()
    {
        return None;
    }
    // Devices only back custom resources.
    let may_have_devices = !task.resources().custom.is_empty();
    let host = may_have_devices.then(|| state.agents.get(&task.agent()));
    let devices = host.flatten().map(|host| devices_of(host, task.id()));
    Some(RunOrder {
        template: template.without_backups(),
        resources: task.resources().reductions_from(&template.resources),
        volumes: volumes_of(state, task, template),
        devices: devices.unwrap_or_default(),
        is_drift_enforced: object.lifecycle.drift == DriftPolicy::Enforce,
        forbids_root: state.forbids_root(&object.key.namespace),
        max_limits: state.max_limits(&object.key.namespace),
        task_address: state.task_address(task.id()),
    })
}

/// The volumes on a task's agent that its template requests.
fn volumes_of(state: &State, task: TaskRef<'_>, template: &TaskTemplate) -> Vec<VolumeOrder> {
    let requests = template.volumes.iter();
    let known =
        requests.filter_map(|request| state.volume_of(task.object(), task.slot(), &request.name));
    let local = known.filter(|volume| volume.agent == task.agent());
    let shared = template
        .shared_volumes()
        .next()
        .map(|_| state.shared_volumes_of(task));
    let orders = local
        .chain(shared.into_iter().flatten())
        .map(|volume| VolumeOrder {
            label: volume.label(),
            is_new: volume.state == VolumeState::Creating,
        });
    orders.collect()
}

/// Whether `digest` is the content of a file of a task assigned to this agent, or to one that
/// shares its connection, or of a task that it copies for a restore test.
pub fn needs_file(state: &State, agent: AgentId, digest: &Digest) -> bool {
    let all = state.agents.values();
    let copied = state.tasks_copied_by(agent);
    let mut templates: Vec<Arc<TaskTemplate>> = all
        .filter(|other| other.id == agent || other.speaker == Some(agent))
        .flat_map(|agent| full_assignment(state, agent.id))
        .chain(copied.filter_map(|it| Some(assignment(state, state.tasks.get(it)?))))
        .filter_map(|assignment| match assignment.order {
            AssignedAction::Run(run) => Some(run.template),
            AssignedAction::Stop(_) | AssignedAction::Forget => None,
        })
        .collect();
    // Many tasks share a template, and inline content has to be hashed.
    templates.sort_unstable_by_key(Arc::as_ptr);
    templates.dedup_by(|one, other| Arc::ptr_eq(one, other));
    let files = || templates.iter().flat_map(|template| template.files());
    let has_digest = |content: &String| Digest::of(content.as_bytes()) == *digest;
    files().any(|file| file.digest.as_ref() == Some(digest))
        || files()
            .filter_map(|file| file.content.as_ref())
            .any(has_digest)
}

/// The full name and blob digest of a secret, if a task that should be running references it. If
/// `agent` is given, it must run the task or a restore test's copy of it: one that only multiplexes
/// its session gets nothing.
pub fn secret_of(
    state: &State,
    agent: Option<AgentId>,
    task: TaskId,
    name: &str,
) -> Option<(SecretName, Digest)> {
    let task = state.tasks.get(task)?;
    let is_on_agent = agent.is_none_or(|agent| state.runs_task_or_copy(agent, task));
    let (true, AssignedAction::Run(run)) = (is_on_agent, assignment(state, task).order) else {
        return None;
    };
    let mut secrets = run.template.secrets();
    let digest = secrets.find(|(named, _)| *named == name)?.1?.clone();
    let (namespace, name) = (task.object().namespace.clone(), name.to_owned());
    Some((SecretName { namespace, name }, digest))
}

/// The complete assignment of an agent. Any other task must not run there.
pub fn full_assignment(state: &State, agent: AgentId) -> Vec<Assignment> {
    state
        .tasks_on(agent)
        .filter(|task| !task.state().is_terminal())
        .map(|task| assignment(state, task))
        .collect()
}
