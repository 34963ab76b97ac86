//! Atomic, crash-safe file replacement: write, sync, rename, then sync the directory.
//!
//! A reader sees all of the old content or all of the new, also after a power failure. Temporary
//! names are fixed and not random, so crashes leave at most one stale file per target, and the
//! agent can allocate a file before the disk fills up. Callers serialize writes to one path.

mod replace;

pub use replace::{Mode, commit, rename, replace};
