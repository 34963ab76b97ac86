//! Retains the logs of terminated tasks after their directories are deleted.
//!
//! `store` moves and deletes the files, and `index` decides which logs to evict.

mod index;
mod store;
#[cfg(test)]
mod tests;

pub use store::LogRetention;
pub(crate) use store::RetainedLogs;
