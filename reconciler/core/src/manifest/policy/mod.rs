//! Policies: rules that other objects are held to.
//!
//! `schema` (what a Policy says) → `language` (its compiled rule) → `judge` (all objects of a
//! commit).
//!
//! `standard` evaluates CEL. `tokens`, `rule`, `value` and `evaluate` implement the legacy dialect
//! of policies without `language`. It is frozen: it gains no syntax, and its results do not change.

mod constants;
mod evaluate;
mod judge;
mod language;
mod rule;
mod schema;
mod slips;
mod standard;
mod tokens;
mod value;

pub use judge::Policies;
pub(crate) use schema::{policy_schema, wrong_rule};
pub(crate) use slips::slips;
