//! Reads that spare an interactive client from downloading the whole state.

pub(super) mod changes;
pub(super) mod map;
pub(super) mod overview;
pub(super) mod search;
