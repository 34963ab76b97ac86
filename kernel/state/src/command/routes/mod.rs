//! Commands of the leader's Route controller.

pub(super) mod record_acme;
pub(super) mod record_route_statuses;
