//! The replicated configuration: its fields and their encryption, applying it on this member, and
//! shipping events and audit records to its log sinks.

pub(crate) mod apply;
pub(crate) mod clusters;
pub(crate) mod entries;
pub(crate) mod fields;
pub(crate) mod prometheus;
pub(crate) mod record_export;
mod sink_health;
