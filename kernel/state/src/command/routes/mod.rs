//! Commands of the leader's Route controller.

pub(super) mod record_acme;
pub(super) mod record_route_statuses;

pub use self::record_acme::RecordAcme;
pub use self::record_route_statuses::RecordRouteStatuses;
