//! What becomes of a task: the transitions that commands share, one file each.

mod claims;
#[cfg(test)]
mod cost_tests;
mod end;
mod fields;
mod launch;
mod lose;
mod objects;
mod removal;
mod rename;
mod reservations;
mod stop;
mod told;
mod volumes;

pub(crate) use claims::{claim_room, give_notice, let_move, settle_claim};
pub(crate) use end::{end_task, forget};
pub(crate) use fields::changed_fields;
pub(crate) use launch::{Launch, launch, next_try};
pub(crate) use lose::{live_on, lose};
pub(crate) use objects::{check_source_count, hand_over, remove_object, set_object};
pub(crate) use removal::{end_unordered, goes_in_order, holding_up};
pub(crate) use rename::rename;
pub(crate) use reservations::{fill_reservations, move_reservations, settle_reservations};
pub(crate) use stop::order_stop;
pub(crate) use told::{Step, tell_of};
pub(crate) use volumes::{grow_volumes, left_on, orphan_volumes, settle_volumes};
