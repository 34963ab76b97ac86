//! Reads YAML into a tree with positions, within limits, and edits it in place. Read `parse.rs`
//! first.

pub(crate) mod ambiguous_scalars;
mod builder;
pub(crate) mod editor;
pub(crate) mod encoding;
mod events;
mod extent;
pub(crate) mod indent;
pub(crate) mod lines;
mod merge_keys;
pub(crate) mod parse;
mod parser_messages;
mod separators;
pub(crate) mod spans;
mod strictness;
pub(crate) mod syntax_errors;
pub(crate) mod tree;
