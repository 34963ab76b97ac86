//! Validation errors and warnings: their messages, hints and automatic fixes.

pub(crate) mod command_lines;
pub(crate) mod constraint_hints;
pub(crate) mod error;
pub(crate) mod fix;
pub(crate) mod foreign_fields;
pub(crate) mod foreign_files;
pub(crate) mod misplaced_fields;
mod references;
pub(crate) mod rejected;
pub(crate) mod route_backends;
pub(crate) mod schema_descriptions;
pub(crate) mod schema_messages;
pub(crate) mod suggestions;
mod unexpanded;
pub(crate) mod warnings;
pub(crate) mod wrong_type;
