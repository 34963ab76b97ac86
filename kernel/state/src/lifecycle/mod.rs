//! What becomes of a task: the transitions that commands share, one file each.

mod claims;
mod end;
mod events;
mod fields;
mod frameworks;
mod launch;
mod lose;
mod objects;
mod removal;
mod rename;
mod reservations;
mod stop;
mod volume_notes;
mod volumes;

pub(crate) use self::claims::{claim_room, give_notice, let_move, settle_claim};
pub(crate) use self::end::{end_task, forget};
pub(crate) use self::events::{Step, tell_of};
pub(crate) use self::fields::changed_fields;
pub use self::frameworks::why_it_stays;
pub(crate) use self::frameworks::{
    after_entry, bind_new_fields, bind_objects, is_leaving, kinds_of, let_go, objects_of,
};
pub(crate) use self::launch::{Launch, launch};
pub(crate) use self::lose::{live_on, lose};
pub(crate) use self::objects::{check_source_count, hand_over, remove_object, set_object};
pub use self::removal::goes_in_order;
pub(crate) use self::removal::{end_unordered, holding_up};
pub(crate) use self::rename::rename;
pub(crate) use self::reservations::{fill_reservations, move_reservations, settle_reservations};
pub(crate) use self::stop::order_stop;
pub(crate) use self::volume_notes::clear_notes;
pub use self::volumes::left_on;
pub(crate) use self::volumes::{grow_volumes, settle_volumes};
