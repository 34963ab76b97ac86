//! Admission policies: rules that other objects must satisfy.
//!
//! `schema` defines the Policy kind, `cel_rules` compiles and evaluates a rule, and `admission`
//! applies the policies to the objects of a commit, or to a manual change.

mod admission;
mod cel_rules;
mod schema;
mod warnings;

pub use admission::{Policies, denials};
pub(crate) use schema::{policy_schema, rule_error};
pub(crate) use warnings::policy_warnings;
