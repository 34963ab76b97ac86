//! Offers: fair share, priorities, constraints and gang scheduling.

mod devices;
mod fair_share;
pub(crate) mod gangs;
pub(crate) mod namespaces;
mod placement;
mod ports;
pub(crate) mod priorities;
mod reservations;
mod starvation;
mod volumes;
