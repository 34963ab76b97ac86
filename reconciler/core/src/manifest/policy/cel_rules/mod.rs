//! The rules of policies, evaluated by the `cel` crate.
//!
//! `program` parses and runs a rule. The crate limits neither steps nor the size of values, so
//! `instrument` rewrites the syntax tree to call `meter`. `library` lists the functions, of which
//! `patterns` and `quantity` are Kelson's own.

mod ambiguity;
mod amounts;
mod instrument;
mod library;
mod meter;
mod pattern_size;
mod patterns;
mod program;
mod quantity;
mod values;

pub(super) use program::{Language, MAX_LENGTH, Program};
pub(super) use values::Object;
