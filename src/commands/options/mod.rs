//! Arguments that several commands share.

pub(crate) mod agent;
pub(crate) mod kind;
pub(crate) mod lists;
pub(crate) mod selector;
pub(crate) mod stale;
pub(crate) mod target;
pub(crate) mod watch;
