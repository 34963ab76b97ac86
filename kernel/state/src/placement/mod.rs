//! Placement rules: capacity, constraints, volumes, devices, preemption victims and quotas.
//!
//! Commands evaluate these rules when they are applied, so a change here changes `apply` and needs
//! a new cluster version. The allocator uses the same rules to make offers that commands accept.

mod capacity;
mod claims;
mod demand;
mod devices;
mod domains;
mod matchers;
mod quota;
mod victims;
mod volumes;

pub use self::capacity::{Place, Room, amount, has_free_ports};
pub use self::demand::{demanded_template, may_launch};
pub use self::devices::FreeDevices;
pub(crate) use self::devices::{devices_of, overfull_devices};
pub use self::domains::{Domain, Domains, is_apart, places_within, still_suits};
pub use self::matchers::{Matcher, Matchers, attribute, missing_capability};
pub(crate) use self::quota::Needed;
pub use self::quota::{Choice, to_be_told};
pub(crate) use self::victims::MOST_PREEMPTED_AGENTS;
pub use self::victims::{
    Budgets, Claimant, Outlook, Spare, Victims, gives_way, room_without, stated_part,
};
pub use self::volumes::{awaited_for, homes_after, wanted_of};
