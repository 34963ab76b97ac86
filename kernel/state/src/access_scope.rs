//! The part of the cluster that a request accesses, in which its caller needs a role.

use kelson_model::id::{TaskId, VolumeId};
use kelson_model::object::{Namespace, ObjectKey};

use crate::state::State;

/// The scope that a request accesses.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum AccessScope {
    /// Nothing that has an owner.
    Unscoped,
    /// One namespace.
    In(Namespace),
    /// The whole cluster.
    ClusterWide,
}

impl AccessScope {
    /// The scope of a namespace, or the whole cluster for `None`.
    pub fn for_namespace(namespace: Option<&Namespace>) -> Self {
        namespace.map_or(Self::ClusterWide, |namespace| Self::In(namespace.clone()))
    }

    /// The scope of a task's namespace. An unknown task needs cluster-wide access.
    pub fn for_task(state: &State, task: Option<TaskId>) -> Self {
        let task = task.and_then(|task| state.tasks.get(task));
        Self::for_namespace(task.map(|task| &task.object().namespace))
    }

    /// The scope of an object's namespace.
    pub(crate) fn for_object(object: &ObjectKey) -> Self {
        Self::In(object.namespace.clone())
    }

    /// The scope of a volume's namespace. An unknown volume needs cluster-wide access.
    pub(crate) fn for_volume(state: &State, volume: VolumeId) -> Self {
        Self::for_namespace(state.volumes.get(&volume).map(|it| &it.object.namespace))
    }
}
