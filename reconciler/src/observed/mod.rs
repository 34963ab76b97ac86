//! The copy of the kernel's rows that all sync loops share.

pub(crate) mod mirror;
pub(crate) mod rows;
pub(crate) mod watch;
