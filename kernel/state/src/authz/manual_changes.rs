//! Keeps a team from working around a cluster-wide operator's pin or suspension.

use kelson_model::id::VolumeId;
use kelson_model::object::ObjectKey;
use kelson_model::request::Refusal;
use kelson_model::volume_transfer::ChangeVolumes;
use serde_json::Value;

use crate::command::{CallFramework, Command};
use crate::context::Context;
use crate::state::State;

/// The calls that leave a workload's version and tasks as they are.
const HARMLESS_VERBS: [&str; 2] = ["pause", "run"];

impl Command {
    /// Checks the request of a caller who has only a namespace role.
    ///
    /// # Errors
    /// It changes an object that is under a cluster-wide operator's override.
    pub(crate) fn check_team_change(
        &self,
        state: &State,
        context: &Context,
    ) -> Result<(), Refusal> {
        // An external autoscaler keeps the count that git leaves to it.
        if let Self::SetField(set) = self
            && let Some(object) = state.objects.get(&set.object)
            && object
                .lifecycle
                .is_owned_by(&set.path, &context.principal.actor)
            && let Some(pointer) = set.path.strip_prefix("/spec")
            && state.template_reader(&set.object).is_count(pointer)
        {
            return Ok(());
        }
        let mut changed = self.changed_objects(state).into_iter();
        changed.try_for_each(|key| state.check_team_change(key, context.wall))
    }

    /// The objects whose specification, tasks or data a manual command changes.
    fn changed_objects<'a>(&'a self, state: &'a State) -> Vec<&'a ObjectKey> {
        let owner = |volume: &VolumeId| state.volumes.get(volume).map(|it| &it.object);
        let object = match self {
            Self::SetField(it) => Some(&it.object),
            Self::UndoRollout(it) => Some(&it.object),
            Self::RestartWorkload(it) => Some(&it.object),
            Self::SkipWorkload(it) => Some(&it.object),
            Self::RemoveObject(it) => Some(&it.object),
            Self::StopTask(it) => state.tasks.get(it.task).map(|it| it.object()),
            Self::DeleteVolume(it) => owner(&it.volume),
            Self::ChangeVolumes(change) => match change {
                ChangeVolumes::Move(it) => owner(&it.volume),
                ChangeVolumes::Cancel(volume) | ChangeVolumes::Revert(volume) => owner(volume),
                ChangeVolumes::StartEmpty(object) => Some(object),
                ChangeVolumes::Restore(it) => Some(&it.object),
            },
            Self::CallFramework(call) => return called_workloads(state, call),
            _ => None,
        };
        Vec::from_iter(object)
    }
}

/// The workloads that a call names. Without a name, it may act on any of its seat.
fn called_workloads<'a>(state: &'a State, call: &CallFramework) -> Vec<&'a ObjectKey> {
    if HARMLESS_VERBS.contains(&call.verb.as_str()) {
        return Vec::new();
    }
    let arguments: Value = serde_json::from_str(&call.arguments).unwrap_or_default();
    let name = arguments.get("name").and_then(Value::as_str);
    let name = name.and_then(|it| it.rsplit('/').next());
    let is_called = |key: &&ObjectKey| {
        let framework = || state.framework_for(&key.kind, &key.namespace);
        key.namespace == call.namespace
            && name.is_none_or(|it| key.name == it)
            && framework().is_some_and(|it| it.key.name == call.framework)
    };
    state.workloads.values().filter(is_called).collect()
}
