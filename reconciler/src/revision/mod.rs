//! Which revision a source tracks, how revisions relate, and whether the applied one is healthy.

pub(crate) mod authors;
pub(crate) mod blame;
pub(crate) mod earlier_clusters;
pub(crate) mod hold;
pub(crate) mod revision_health;
pub(crate) mod store;
pub(crate) mod target_revision;
pub(crate) mod tip;
