//! A node's figures of the last day: `store.rs` keeps them, `summary.rs` selects them for a query,
//! and `merge.rs` combines the nodes. `recent.rs` counts errors for alerts, and `profile.rs`
//! summarizes usage for recommendations.

mod merge;
mod profile;
mod recent;
mod store;
mod summary;

pub use merge::Merged;
pub use profile::{Profile, ProfileKey, fingerprint};
pub use recent::{ErrorCount, RecentErrors};
pub use store::{
    COARSE_STEP, FINE_RETENTION, FINE_STEP, MAX_BYTES, Sample, Series, Store, Version, ended_step,
    until_next_step,
};
pub use summary::Summary;
