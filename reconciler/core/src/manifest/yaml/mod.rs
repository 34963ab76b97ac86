//! Parses YAML into a tree with positions, within limits. Read `parse.rs` first.

mod agreement;
pub(crate) mod ambiguous_scalars;
pub(crate) mod builder;
mod cursor;
pub(crate) mod encoding;
pub(crate) mod indent;
pub(crate) mod lines;
mod merge_keys;
pub(crate) mod parse;
pub(crate) mod parser_messages;
mod single_pass;
pub(crate) mod spans;
pub(crate) mod syntax_errors;
pub(crate) mod tree;
