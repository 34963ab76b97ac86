//! State transitions of tasks, objects and volumes that several commands share.

pub(crate) mod arrival;
pub(crate) mod departure;
mod events;
mod eviction;
mod failures;
mod frameworks;
mod launch;
pub(crate) mod loads;
mod lost_tasks;
mod migrations;
mod node_health;
mod objects;
pub(crate) mod ownership;
mod removal;
mod rename;
mod reservations;
mod restarts;
pub mod rollback;
mod settle;
mod spec_diff;
mod stop;
mod task_network;
mod task_retention;
mod termination;
pub mod transfers;
mod volume_notes;
mod volumes;

pub(crate) use self::events::{TaskMilestone, emit_task_events};
pub(crate) use self::eviction::{
    claim_capacity, process_claim, start_quota_eviction, start_rebalancing,
};
pub use self::frameworks::deletion_blocker;
pub(crate) use self::frameworks::{
    bind_objects, delete_unused_frameworks, is_terminating, kinds_of, objects_of,
};
pub(crate) use self::launch::{Launch, launch};
pub(crate) use self::lost_tasks::{live_on, mark_lost};
pub(crate) use self::migrations::migrate;
pub(crate) use self::node_health::update_health;
pub(crate) use self::objects::{check_source_count, remove_object, set_object, transfer_object};
pub use self::removal::is_in_ordered_removal;
pub(crate) use self::removal::{finish_unordered_removals, task_blocking_removal};
pub(crate) use self::rename::rename;
pub(crate) use self::reservations::{fill_reservations, move_reservations, reconcile_reservations};
pub(crate) use self::restarts::record_restarts;
pub(crate) use self::settle::settle;
pub(crate) use self::spec_diff::changed_fields;
pub(crate) use self::stop::order_stop;
pub(crate) use self::task_network::{default_range_beside, enable_by_default};
pub(crate) use self::task_retention::forget;
pub(crate) use self::termination::terminate_task;
pub(crate) use self::volume_notes::clear_notes;
pub use self::volumes::free_disk_on;
pub(crate) use self::volumes::{finish_volume_creation, grow_volumes};
