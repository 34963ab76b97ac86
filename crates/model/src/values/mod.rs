//! Identifiers, quantities, time, sanitized strings and JSON specifications.

pub mod id;
pub mod quantity;
pub mod resources;
pub mod spec;
pub mod text;
pub mod time;
