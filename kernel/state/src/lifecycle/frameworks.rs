//! Binds objects to frameworks, and deletes a removed framework after its last object and task.
//!
//! *Guarantees:* no task loses its scheduler because the framework was removed from git. *Flow:*
//! the Framework object is marked removed, and after each entry the unused ones are deleted.

use std::collections::BTreeSet;

use kelson_model::id::Index;
use kelson_model::object::ObjectKey;

use crate::context::Context;
use crate::object::Object;
use crate::state::State;

/// Whether a framework was removed and remains only until its last object is deleted.
pub(crate) fn is_terminating(state: &State, framework: &ObjectKey) -> bool {
    state.is_terminating(framework)
}

/// The objects of a kind that a framework handles, including those being removed.
pub(crate) fn objects_of<'a>(
    state: &'a State,
    framework: &'a ObjectKey,
    kind: &'a str,
) -> impl Iterator<Item = &'a Object> + 'a {
    let handles = move |key: &ObjectKey| {
        let handles = state.framework_for(kind, &key.namespace);
        handles.is_some_and(|handles| handles.key == *framework)
    };
    state
        .objects_of_kind(kind)
        .filter(move |(key, _)| handles(key))
        .map(|(_, object)| object.as_ref())
}

/// The objects that a framework handles.
fn objects<'a>(
    state: &'a State,
    framework: &'a ObjectKey,
) -> impl Iterator<Item = &'a Object> + 'a {
    let known = state.frameworks.get(framework);
    let described = known.and_then(|known| known.description.as_deref());
    described
        .into_iter()
        .flat_map(|described| &described.kinds)
        .flat_map(move |kind| objects_of(state, framework, &kind.kind))
}

/// Explains what a terminating framework is waiting for.
pub fn deletion_blocker(state: &State, framework: &ObjectKey) -> Option<String> {
    if !is_terminating(state, framework) {
        return None;
    }
    let mut wanted = objects(state, framework).filter(|object| !object.is_removed);
    Some(match wanted.next() {
        Some(first) => {
            let more = match wanted.count() {
                0 => String::new(),
                more => format!(" and {more} more of its objects"),
            };
            format!(
                "its manifest was removed; it stays active for {}{more}: remove those objects first",
                state.display_name(&first.key)
            )
        }
        None => "its manifest was removed; it is deleted once its tasks have stopped".to_owned(),
    })
}

/// Deletes the terminating frameworks that are no longer in use, and returns their keys.
pub(crate) fn delete_unused_frameworks(state: &mut State) -> Vec<ObjectKey> {
    let is_unused =
        |key: &&ObjectKey| !state.has_live_tasks_of(key) && objects(state, key).next().is_none();
    let unused: Vec<ObjectKey> = state
        .terminating_frameworks()
        .filter(is_unused)
        .cloned()
        .collect();
    for key in &unused {
        state.drop_object(key);
        drop_framework(state, key);
    }
    unused
}

/// Deletes the frameworks that an entry has left unused, with an event for each.
pub(super) fn settle_frameworks(state: &mut State, context: &Context) {
    for key in delete_unused_frameworks(state) {
        let message = format!("framework {} was deleted: it is no longer in use", key.name);
        state.push_event(context.event("FrameworkGone", Some(&key), message));
    }
}

/// The kinds that a framework handles.
pub(crate) fn kinds_of(state: &State, framework: &ObjectKey) -> BTreeSet<String> {
    let description = state
        .frameworks
        .get(framework)
        .and_then(|framework| framework.description.as_ref());
    description
        .into_iter()
        .flat_map(|description| &description.kinds)
        .map(|kind| kind.kind.clone())
        .collect()
}

/// Deactivates a framework. Its kinds pass to another one if there is one.
pub(crate) fn drop_framework(state: &mut State, framework: &ObjectKey) {
    let kinds = kinds_of(state, framework);
    state.drop_framework(framework);
    bind_objects(state, &kinds);
}

/// Binds the objects of these kinds to a workload ID, seat and templates, after their framework has
/// arrived or changed. Tasks move with their workload.
pub(crate) fn bind_objects(state: &mut State, kinds: &BTreeSet<String>) {
    let of_kinds = kinds.iter().flat_map(|kind| state.objects_of_kind(kind));
    let keys: Vec<ObjectKey> = of_kinds.map(|(key, _)| key.clone()).collect();
    for key in keys {
        let (Some(seat), Some(object)) = (state.seat_of(&key), state.objects.get(&key)) else {
            continue;
        };
        let mut object = Object::clone(object);
        state.ensure_seat(&seat);
        if object.workload.is_none() {
            object.workload = Some(state.next_workload());
        }
        object.bind_templates(state.template_reader(&key));
        if let Some(workload) = object.workload {
            state.transfer_tasks(workload, &seat);
        }
        // Its new scheduler may never have seen it.
        object.row_changed = Index(0);
        state.put_object(object);
    }
}
