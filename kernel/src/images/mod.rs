//! Registry access on behalf of the reconciler and of `kelson plan`, which hold no secret values.

mod prefetch;
mod resolve;

pub(crate) use resolve::{pins_of, tags_of};
