//! The control plane of Routes.
//!
//! The leader (`controller.rs`) records their health (`backends.rs`, `certificates.rs`) and orders
//! certificates (`acme.rs`). Any member sends certificates to ingress nodes
//! (`tls_key_delivery.rs`), with password files (`passwords.rs`) and their Routes
//! (`route_view.rs`).

mod acme;
mod backends;
mod certificate_handover;
mod certificates;
mod condition;
mod controller;
mod https_redirects;
mod jobs;
mod order_backoff;
mod passwords;
mod reachability;
mod renewal;
mod route_view;
mod tls_key_delivery;

pub(crate) use certificate_handover::{
    CERTIFICATES_PATH, export_certificates, import_certificates,
};
pub(crate) use controller::run_routes;
pub(crate) use passwords::password_changes;
pub(crate) use route_view::{IngressNode, RouteView};
pub(crate) use tls_key_delivery::tls_changes;
