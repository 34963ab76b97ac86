//! Detects secret values, and moves them out of variables, commands and files.

mod extract;
mod names;
mod patterns;
mod stored;

pub(crate) use extract::{check_path, extract, is_known, is_secret_field};
pub(crate) use names::is_secret_variable;
pub(crate) use stored::reuse;
