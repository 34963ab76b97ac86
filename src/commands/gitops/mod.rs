//! Commands for sources, revisions, overrides and drift.

pub(crate) mod confirm;
pub(crate) mod drift;
pub(crate) mod drift_resolution;
pub(crate) mod fetch;
pub(crate) mod history;
pub(crate) mod overrides;
pub(crate) mod rollback;
pub(crate) mod source;
