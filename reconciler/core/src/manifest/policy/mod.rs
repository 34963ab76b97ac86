//! Policies: rules that other objects are held to.
//!
//! `schema` (what a Policy says) → `tokens` and `rule` (its expression, read) → `value` and
//! `evaluate` (what that comes to for one object) → `judge` (all objects of a commit).
//!
//! Rules are written in a part of CEL. The crate `cel` is not used: it counts no steps, so that a
//! rule cannot be stopped, and it has floats and unordered maps. Here the length, the depth and the
//! cost of a rule are bounded.

mod evaluate;
mod judge;
mod rule;
mod schema;
mod slips;
mod tokens;
mod value;

pub use judge::Policies;
pub(crate) use schema::{policy_schema, wrong_rule};
pub(crate) use slips::slips;
