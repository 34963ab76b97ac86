//! The control plane of Routes.
//!
//! The leader (`controller.rs`) records their health (`backends.rs`, `certificates.rs`) and orders
//! certificates (`acme.rs`). Any member sends certificates to ingress nodes (`delivery.rs`).

mod acme;
mod backends;
mod certificates;
mod condition;
mod controller;
mod delivery;
mod jobs;

pub(crate) use controller::run_routes;
pub(crate) use delivery::tls_changes;
