//! Finds objects and tasks by name or sync status without scanning the others.

use kelson_model::object::{Namespace, ObjectKey};

use super::State;
use crate::object::Object;
use crate::tasks::TaskRef;

impl State {
    /// The objects of a name in one namespace or in all, by key.
    pub fn objects_named(&self, name: &str, namespace: Option<&Namespace>) -> Vec<&Object> {
        let find = |kind: &str, namespace: &Namespace| {
            let key = ObjectKey::new(kind, namespace.clone(), name);
            self.objects.get(&key).map(AsRef::as_ref)
        };
        match namespace {
            Some(namespace) => self.kinds().filter_map(|it| find(it, namespace)).collect(),
            None => {
                let firsts = self.first_of_each();
                firsts
                    .filter_map(|it| find(&it.kind, &it.namespace))
                    .collect()
            }
        }
    }

    /// The tasks of all objects of a name, including deleted ones, in no particular order.
    pub fn tasks_named(&self, name: &str) -> impl Iterator<Item = TaskRef<'_>> + use<'_> {
        let workloads = self.task_index.workloads_named(name);
        workloads.flat_map(|it| self.tasks_of(it))
    }

    /// The objects that are not in sync with their source.
    pub(crate) fn unsynced_objects(&self) -> impl Iterator<Item = &Object> {
        let keys = self.directory.unsynced().iter();
        keys.filter_map(|key| self.objects.get(key).map(AsRef::as_ref))
    }
}
