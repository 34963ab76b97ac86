//! The sync loop's use of registries. All of it runs in the background, so a slow registry delays
//! only the objects that need it.

pub(crate) mod downloads;
mod job;
pub(crate) mod port;
pub(crate) mod tag_watch;
