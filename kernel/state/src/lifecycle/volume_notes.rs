//! Volume notes: scheduler state that lives as long as a slot's volumes do.
//!
//! *Flow*: a scheduler writes the key `of/WORKLOAD/kelson.volume-note/SLOT`. When the workload is
//! deleted, the value moves onto the slot's volumes. When a new workload adopts them, it returns
//! under the new ID. *Guarantees*: a note is returned at most once, only to the next workload of
//! that name, and only if no volume of its slot was deleted.

use std::collections::BTreeMap;
use std::sync::Arc;

use kelson_model::feature::Feature;
use kelson_model::object::ObjectKey;

use crate::record::{Seat, Volume};
use crate::state::State;

/// The largest note that is retained. No quota covers the note of an orphan.
const MAX_BYTES: usize = 256;

/// The seat of an object, and the key prefix of its notes.
fn seat_and_prefix(state: &State, key: &ObjectKey) -> Option<(Seat, String)> {
    if !state.has(Feature::VolumeAdoption) || state.volumes_of(key).next().is_none() {
        return None;
    }
    let workload = state.objects.get(key)?.workload?;
    let seat = state.seats.get(&state.seat_of(key)?)?;
    Some((
        Seat::clone(seat),
        format!("of/{}/kelson.volume-note/", workload.0),
    ))
}

fn size(key: &str, note: &[u8]) -> u64 {
    u64::try_from(key.len() + note.len()).unwrap_or(u64::MAX)
}

/// Removes an object's notes from its scheduler's state and returns them by slot.
pub(super) fn take_notes(state: &mut State, key: &ObjectKey) -> BTreeMap<u32, Arc<[u8]>> {
    let mut notes = BTreeMap::new();
    let Some((mut seat, prefix)) = seat_and_prefix(state, key) else {
        return notes;
    };
    let pairs = seat.pairs.clone();
    for (name, note) in pairs.range(prefix.clone()..) {
        let Some(slot) = name.strip_prefix(&prefix) else {
            break;
        };
        if let Some(slot) = slot.parse().ok().filter(|_| note.len() <= MAX_BYTES) {
            seat.pairs.remove(name);
            seat.pairs_size = seat.pairs_size.saturating_sub(size(name, note));
            notes.insert(slot, Arc::clone(note));
        }
    }
    if !notes.is_empty() {
        state.put_seat(seat);
    }
    notes
}

/// Writes into the scheduler's state each note that all of a slot's volumes carry. `volumes` is
/// sorted by slot.
pub(super) fn return_notes(state: &mut State, key: &ObjectKey, volumes: &[Arc<Volume>]) {
    let Some((mut seat, prefix)) = seat_and_prefix(state, key) else {
        return;
    };
    for of_slot in volumes.chunk_by(|one, other| one.slot == other.slot) {
        if let Some(first) = of_slot.first()
            && let Some(note) = &first.note
            && of_slot.iter().all(|it| it.note == first.note)
        {
            let name = format!("{prefix}{}", first.slot);
            if !seat.pairs.contains_key(&name) {
                seat.pairs_size = seat.pairs_size.saturating_add(size(&name, note));
                seat.pairs.insert(name, Arc::clone(note));
            }
        }
    }
    state.put_seat(seat);
}

/// Drops the notes on an object's volumes, for one slot or all.
pub(crate) fn clear_notes(state: &mut State, key: &ObjectKey, slot: Option<u32>) {
    let noted = state.volumes_of(key).filter(|it| it.note.is_some());
    let noted = noted.filter(|it| slot.is_none_or(|slot| slot == it.slot));
    for volume in noted.cloned().collect::<Vec<_>>() {
        state.put_volume(Volume {
            note: None,
            ..Arc::unwrap_or_clone(volume)
        });
    }
}
