//! Registry access on behalf of the reconciler and of `kelson plan`, which hold no secret values.

mod keep_warm;
mod prefetch;
mod resolve;
mod signatures;

pub(crate) use keep_warm::run_keep_warm;
pub(crate) use resolve::{pins_of, tags_of};
