//! Revisions, objects and drift.

mod accept;
pub(crate) mod alerts;
mod cluster_moves;
mod confirm;
mod declared;
mod fleets;
mod overrides;
mod ownership;
mod record_drift;
mod removal;
pub(crate) mod renames;
mod report_source;
pub(crate) mod routes;
mod selection;
mod set_field;
mod set_namespace;
mod soaks;
mod stage;
mod status;
