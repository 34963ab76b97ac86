//! The kind Volume. Its data is an ordinary volume record, which the object owns as slot 0.

use std::collections::BTreeSet;
use std::sync::Arc;

use kelson_model::feature::Feature;
use kelson_model::object::{Namespace, ObjectKey};
use kelson_model::template::VolumeSpec;
use kelson_model::volume::VOLUME;

use super::State;
use super::workloads::template_of;
use crate::object::Object;
use crate::record::Volume;
use crate::tasks::TaskRef;

impl State {
    /// Whether a key is of the built-in kind Volume, and not of a framework's kind of that name.
    pub fn is_shared_volume(&self, key: &ObjectKey) -> bool {
        key.kind == VOLUME
            && self.frameworks.values().all(|it| it.kind(VOLUME).is_none())
            && self.objects.get(key).is_none_or(|it| it.workload.is_none())
    }

    pub(crate) fn serves_shared_volume(&self, key: &ObjectKey) -> bool {
        self.has(Feature::SharedVolumes) && self.is_shared_volume(key)
    }

    /// What a Volume requests; `None` unless it is declared with a size.
    pub(crate) fn shared_volume_request(&self, key: &ObjectKey) -> Option<VolumeSpec> {
        let object = self
            .serves_shared_volume(key)
            .then(|| self.objects.get(key))??;
        Some(VolumeSpec {
            name: key.name.clone(),
            size: object.spec.pointer("/size")?.as_str()?.parse().ok()?,
            enforce_size: object
                .spec
                .pointer("/enforceSize")
                .is_some_and(|it| it == true),
            ..VolumeSpec::default()
        })
    }

    /// The volumes that an object owns by its newest generation.
    pub(crate) fn volume_requests(&self, key: &ObjectKey) -> Vec<VolumeSpec> {
        let newest = self
            .objects
            .get(key)
            .and_then(|it| it.generation_of(it.generation));
        let templates = newest.into_iter().flat_map(|it| &it.templates);
        let own = templates.flat_map(|it| &it.volumes).cloned();
        own.chain(self.shared_volume_request(key)).collect()
    }

    /// The data of a Volume, once it has a node.
    pub fn shared_volume(&self, namespace: &Namespace, name: &str) -> Option<&Arc<Volume>> {
        let key = ObjectKey::new(VOLUME, namespace.clone(), name);
        self.volume_of(&key, 0, name)
            .filter(|_| self.serves_shared_volume(&key))
    }

    /// The Volumes that a task mounts on its agent.
    pub fn shared_volumes_of(&self, task: TaskRef<'_>) -> Vec<&Arc<Volume>> {
        if self.volumes.is_empty() {
            return Vec::new();
        }
        let template = template_of(self, task);
        let names: BTreeSet<&str> = template.iter().flat_map(|it| it.shared_volumes()).collect();
        let all = names
            .into_iter()
            .filter_map(|it| self.shared_volume(&task.object().namespace, it));
        all.filter(|it| it.agent == task.agent()).collect()
    }

    /// Makes waiting tasks and watches notice a change of a Volume or of its data.
    pub(crate) fn touch_shared_volume(&mut self, key: &ObjectKey) {
        if self.serves_shared_volume(key) {
            self.next_capacity_version();
            if let Some(object) = self.objects.get(key).cloned() {
                self.put_object(Arc::unwrap_or_clone(object));
            }
        }
    }
}

impl Object {
    /// The names of the Volumes that its newest generation mounts, with repetitions.
    pub(crate) fn shared_volumes(&self) -> impl Iterator<Item = &str> {
        let newest = self.generation_of(self.generation).into_iter();
        newest
            .flat_map(|it| &it.templates)
            .flat_map(|it| it.shared_volumes())
    }
}
