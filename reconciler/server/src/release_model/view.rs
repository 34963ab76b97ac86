//! What the model reads from the kernel's state: what is deployed, and what runs.

use kelson_model::id::{Digest, TaskId};
use kelson_model::object::{ObjectKey, RolloutState};
use kelson_model::overrides::Order;
use kelson_state::{State, TaskRef};
use serde_json::Value;

use super::repository::{App, Env, Release, Repository};

pub(super) fn key(env: Env, app: App) -> ObjectKey {
    ObjectKey::new("Service", env.name().parse().unwrap(), app.name())
}

/// The parts of a specification that commits change.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Deployed {
    pub(super) release: Release,
    pub(super) instances: usize,
    pub(super) secret: Digest,
}

impl Deployed {
    pub(super) fn from_spec(spec: &Value) -> Self {
        let secret = spec["run"]["env"]["KEY"]["digest"].as_str().unwrap();
        Self {
            release: Release::from_command(spec["run"]["command"].as_str().unwrap()),
            instances: spec["instances"].as_u64().unwrap().try_into().unwrap(),
            secret: secret.parse().unwrap(),
        }
    }

    /// The specification that has a task's template.
    fn of_task(state: &State, task: TaskRef<'_>) -> Self {
        let mut history = state.objects[task.object()].history.iter();
        let generation = history.find(|it| it.template_ids.contains(&task.template_id()));
        Self::from_spec(&generation.unwrap().spec.value())
    }
}

/// A task that has not terminated.
#[derive(Debug, Clone)]
pub(super) struct Task {
    pub(super) id: TaskId,
    pub(super) release: Release,
    pub(super) secret: Digest,
    pub(super) is_ready: bool,
}

#[derive(Debug, Clone)]
pub(super) struct Workload {
    generation: u64,
    pub(super) spec: Deployed,
    pub(super) tasks: Vec<Task>,
    /// Whether its status reports an abandoned rollout.
    pub(super) is_abandoned: bool,
}

impl Workload {
    pub(super) fn runs(&self, release: Release) -> bool {
        self.tasks.iter().any(|it| it.release == release)
    }

    /// Whether exactly these tasks exist, and are ready.
    pub(super) fn is_at(&self, release: Release, instances: usize, secret: &Digest) -> bool {
        let matches = |it: &Task| it.is_ready && it.release == release && it.secret == *secret;
        self.tasks.len() == instances && self.tasks.iter().all(matches)
    }
}

/// An environment at one moment.
#[derive(Debug, Clone)]
pub(super) struct View {
    pub(super) applied: usize,
    pub(super) promoted: Option<usize>,
    workloads: [Workload; 3],
}

impl std::ops::Index<App> for View {
    type Output = Workload;

    fn index(&self, app: App) -> &Workload {
        &self.workloads[app as usize]
    }
}

impl View {
    /// Reads an environment, if it has applied a commit. Known tasks are taken from `before`.
    pub(super) fn read(
        state: &State,
        repository: &Repository,
        env: Env,
        before: Option<&Self>,
    ) -> Option<Self> {
        let source = state.sources.get(&env.source())?;
        let applied = repository.position(source.applied.as_ref()?);
        let promoted = source.overrides.iter().find_map(|it| match &it.order {
            Order::Promote(revision) => Some(repository.position(revision)),
            Order::Suspend(_) | Order::Pin(_) | Order::Approve(_) => None,
        });
        let workloads = App::ALL.map(|app| {
            let object = &state.objects[&key(env, app)];
            let known = before.map_or(&[][..], |it| &it[app].tasks);
            let task = |task: TaskRef<'_>| {
                let (release, secret) = match known.iter().find(|it| it.id == task.id()) {
                    Some(known) => (known.release, known.secret.clone()),
                    None => {
                        let spec = Deployed::of_task(state, task);
                        (spec.release, spec.secret)
                    }
                };
                Task {
                    id: task.id(),
                    release,
                    secret,
                    is_ready: task.is_ready(),
                }
            };
            let tasks = state.live_tasks_of(object.workload.unwrap());
            let same = before.filter(|it| it[app].generation == object.generation);
            let parse = || Deployed::from_spec(&object.spec.value());
            Workload {
                generation: object.generation,
                spec: same.map_or_else(parse, |it| it[app].spec.clone()),
                tasks: tasks.map(task).collect(),
                is_abandoned: object.status.rollout == RolloutState::RolledBack,
            }
        });
        Some(Self {
            applied,
            promoted,
            workloads,
        })
    }
}
