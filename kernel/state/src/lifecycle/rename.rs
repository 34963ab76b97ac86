//! Renames a workload within its namespace. It keeps its ID, and so its tasks, generations and
//! scheduler state, as well as its volumes.

use std::sync::Arc;

use kelson_model::code::Code;
use kelson_model::history::{Change, Operation};
use kelson_model::object::{DesiredObject, ObjectKey};
use kelson_model::request::Refusal;

use super::removal::free_name;
use crate::context::Context;
use crate::record::{Seat, Volume};
use crate::reply::refusal;
use crate::state::State;
use crate::tasks::{Shape, TaskRef};

/// Renames the workload named in `movedFrom`, if it exists in the same source and namespace and the
/// new name is unused.
///
/// # Errors
/// Volumes remain under the new name, which makes a slot's volumes ambiguous.
pub(crate) fn rename(
    state: &mut State,
    context: &Context,
    source: &str,
    desired: &DesiredObject,
) -> Result<Vec<Change>, Refusal> {
    let key = &desired.key;
    let existing = |key: &ObjectKey| state.objects.get(key).filter(|it| !it.is_removed);
    let former = desired.lifecycle.previous_key(key);
    let former = former.filter(|it| it.namespace == key.namespace && existing(key).is_none());
    let before = former.and_then(|former| existing(&former).cloned());
    let before = before.filter(|it| it.source.as_deref() == Some(source));
    let Some((workload, before)) = before.and_then(|it| Some((it.workload?, it))) else {
        return Ok(Vec::new());
    };
    let former = &before.key;
    if let Some(left) = state.volumes_of(key).next() {
        return Err(refusal(
            Code::VolumeOwned,
            format!(
                "{former} cannot be renamed: {} remains from an earlier {key}",
                left.id
            ),
            "omit `movedFrom` to adopt what remains, choose another name, or delete it if it is not needed: see `kelson volumes`",
        ));
    }
    free_name(state, context, key);
    state.rekey_object(former, key);
    state.track_rename(source, former, key);
    let volumes: Vec<Arc<Volume>> = state.volumes_of(former).cloned().collect();
    for volume in volumes {
        state.put_volume(Volume {
            object: key.clone(),
            original_name: Some(volume.label().object.name),
            ..Volume::clone(&volume)
        });
    }
    let object = Arc::new(key.clone());
    let drafts: Vec<_> = state.tasks_of(workload).map(TaskRef::draft).collect();
    for mut task in drafts {
        let shape = Shape {
            object: Arc::clone(&object),
            ..Shape::clone(task.as_ref().shape())
        };
        task.set_shape(state.share_shape(shape));
        state.put_task(task);
    }
    // Agent drift stays open for as long as its task lives.
    if state.drift.iter().any(|item| item.object == *former) {
        let mut items: Vec<_> = state.drift.iter().cloned().collect();
        let own = items.iter_mut().filter(|it| it.object == *former);
        own.for_each(|item| Arc::make_mut(item).object = key.clone());
        state.put_drift(items);
    }
    // A scheduler reads a name only once. Skipping turn numbers aborts a turn in flight and makes
    // the next one start with a restore.
    if let Some(seat) = state
        .seat_of(key)
        .and_then(|it| state.seats.get(&it).cloned())
    {
        let turn_no = seat.turn_no.saturating_add(2);
        state.put_seat(Seat {
            turn_no,
            ..Seat::clone(&seat)
        });
    }
    let message = format!(
        "{former} was renamed to {}; its tasks keep running",
        key.name
    );
    state.push_event(context.event("ObjectRenamed", Some(key), message));
    let change = |object: &ObjectKey, operation| Change {
        object: object.clone(),
        operation,
        generation: before.generation,
        fields: Vec::new(),
        release: 0,
        commit: None,
    };
    Ok(vec![
        change(key, Operation::Renamed),
        change(former, Operation::Formerly),
    ])
}
