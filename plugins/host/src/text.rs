//! Truncates strings from guests, as for all external input.

pub(crate) use kelson_model::text::{first_word, truncate as message};
