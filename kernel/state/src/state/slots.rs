//! What an object's newest generation declares for one slot, also before the slot has a task.
//!
//! Only a scheduler knows that in general. This covers the layouts of the built-in kinds, and
//! otherwise assumes that every slot can run every template with volumes.

use std::ops::Range;
use std::sync::Arc;

use kelson_model::object::ObjectKey;
use kelson_model::template::{TaskTemplate, VolumeSpec};
use serde_json::Value;

use super::{State, desired_count};
use crate::object::Object;

/// Each group of a Stateful has this many consecutive slots.
const SLOTS_PER_GROUP: u32 = 100;

/// A template that a slot runs.
pub(crate) struct SlotTemplate<'a> {
    pub(crate) index: u32,
    pub(crate) template: &'a Arc<TaskTemplate>,
    pub(crate) is_long_running: bool,
}

fn groups(object: &Object) -> Option<Vec<Value>> {
    let groups = (object.key.kind == "Stateful").then(|| object.spec.pointer("/groups"))??;
    groups.as_array().cloned()
}

fn group_of(object: &Object, slot: u32) -> Option<Value> {
    groups(object)?
        .into_iter()
        .nth((slot / SLOTS_PER_GROUP) as usize)
}

impl State {
    pub(crate) fn slot_templates<'a>(
        &self,
        object: &'a Object,
        slot: u32,
    ) -> Vec<SlotTemplate<'a>> {
        let (spec, group) = (object.spec.value(), group_of(object, slot));
        let pointers = self.template_reader(&object.key).pointers(&spec);
        let newest = object.generation_of(object.generation).into_iter();
        let all = newest.flat_map(|it| &it.templates).zip(pointers).zip(0..);
        all.filter_map(|((template, pointer), index)| {
            let written = spec.pointer(&pointer)?;
            let is_own = match &group {
                Some(group) => written.get("group") == group.get("name"),
                None => {
                    pointer.is_empty()
                        || pointer.starts_with("/sidecars/")
                        || !template.volumes.is_empty()
                }
            };
            let is_long_running = written.get("goal").is_none_or(|it| it == "running");
            is_own.then_some(SlotTemplate {
                index,
                template,
                is_long_running,
            })
        })
        .collect()
    }

    /// The volumes that a slot requests, each once.
    pub fn slot_requests(&self, key: &ObjectKey, slot: u32) -> Vec<VolumeSpec> {
        let mut merged = Vec::from_iter(self.shared_volume_request(key).filter(|_| slot == 0));
        let object = self.objects.get(key).filter(|it| !it.is_removed);
        let templates = object
            .into_iter()
            .flat_map(|it| self.slot_templates(it, slot));
        for request in templates.flat_map(|it| &it.template.volumes) {
            let Some(known) = merged.iter_mut().find(|it| it.name == request.name) else {
                merged.push(request.clone());
                continue;
            };
            known.size = known.size.max(request.size);
            known.enforce_size |= request.enforce_size;
            known.backup = known.backup.take().or_else(|| request.backup.clone());
        }
        merged
    }

    /// The slots of each group of an object; `None` if its kind declares no count.
    pub fn slot_groups(&self, key: &ObjectKey) -> Option<Vec<Range<u32>>> {
        let object = self.objects.get(key)?;
        let counts: Vec<u64> = match groups(object) {
            Some(groups) => groups
                .iter()
                .map(|it| it.get("count").and_then(Value::as_u64).unwrap_or(1))
                .collect(),
            None if self.serves_shared_volume(key) => vec![1],
            None => vec![desired_count(self, object)?],
        };
        let range = |(count, index): (u64, u32)| {
            let first = index.saturating_mul(SLOTS_PER_GROUP);
            first..first.saturating_add(u32::try_from(count).unwrap_or(u32::MAX))
        };
        Some(counts.into_iter().zip(0..).map(range).collect())
    }

    /// All slots that the group of a slot can have.
    pub fn group_slots(&self, key: &ObjectKey, slot: u32) -> Range<u32> {
        let first = slot - slot % SLOTS_PER_GROUP;
        match self.objects.get(key).and_then(|it| groups(it)) {
            Some(_) => first..first.saturating_add(SLOTS_PER_GROUP),
            None => 0..u32::MAX,
        }
    }

    /// Whether the members of a slot's group copy the data of a primary.
    pub fn is_replicated(&self, key: &ObjectKey, slot: u32) -> bool {
        let group = self.objects.get(key).and_then(|it| group_of(it, slot));
        group.is_some_and(|it| it.get("primary").is_some_and(Value::is_object))
    }
}
