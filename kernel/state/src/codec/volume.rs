//! Encodings of volumes.

use kelson_model::volume::{VolumeLabel, VolumeRole, VolumeState};

use crate::record::Volume;

numbers!(VolumeState, "state of a volume" { 0 = Creating, 1 = Ready, 2 = Missing, 3 = Going });
numbers!(VolumeRole, "role of a volume" { 0 = Current, 1 = Standby, 2 = Replaced });

form!(Volume {
    id, object, slot, name as Name, agent, size, state, created, orphaned, original_name, note since 3,
    ports as Name since 4, role since 4, hold as Unhashed since 4, is_enforced since 4,
});
form!(VolumeLabel { id, object, slot, name as Name, size, is_enforced since 4 });
