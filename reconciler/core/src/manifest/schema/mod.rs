//! Validates a document against its kind's JSON Schema, and normalizes it.

mod autoscale;
mod defaulted;
pub(crate) mod editor;
pub(crate) mod envelope;
pub(crate) mod kind_constraints;
pub(crate) mod kinds;
pub(crate) mod normalize;
pub(crate) mod reference;
pub(crate) mod shorthands;
pub(crate) mod template;
pub(crate) mod units;
pub(crate) mod validate;
