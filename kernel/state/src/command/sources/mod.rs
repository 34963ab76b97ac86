//! Commands for revisions from git, overrides, drift and manual changes to objects.

pub(super) mod accept;
mod branch_volumes;
pub(super) mod confirm;
pub(super) mod declare_source;
mod override_checks;
pub(super) mod record_alerts;
pub(super) mod record_drift;
pub(super) mod record_notified;
pub(super) mod record_revision_health;
pub(super) mod remove_object;
pub(super) mod report_source;
pub(super) mod request_fetch;
mod roles;
pub(super) mod set_field;
pub(super) mod set_namespace;
pub(super) mod set_override;
pub(super) mod stage;
pub(super) mod update_ownership;

pub use self::record_alerts::{AlertTransition, RecordAlerts};
pub use self::record_notified::RecordNotified;
pub(crate) use self::set_field::set_at;
pub use self::update_ownership::{MoveStep, OwnershipStep, UpdateOwnership};
pub use crate::lifecycle::arrival::Admission;
