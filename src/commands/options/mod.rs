//! Arguments that several commands share.

pub(crate) mod stale;
pub(crate) mod target;
pub(crate) mod watch;
