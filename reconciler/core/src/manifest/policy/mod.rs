//! Policies: rules that other objects are held to.
//!
//! `schema` (what a Policy says) → `tokens` and `rule` (its expression, read) → `value` and
//! `evaluate` (what that comes to for one object) → `judge` (all objects of a commit).
//!
//! Rules are written in a subset of CEL, with bounded length, depth and cost. The `cel` crate is
//! not used: it does not bound the size of values, and it has floats and unordered maps.

mod constants;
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
