//! Detects drift: differences from git that no commit caused.
//!
//! *Flow*: [`scan()`] collects objects that the kernel records as manually changed (specification
//! plane), tasks that were stopped externally (placement plane), and the agents' findings (agent
//! plane). It merges them with the ledger, so that an item is opened once, counted when it recurs,
//! and healed when it disappears.
//!
//! *Guarantees*: the scan is pure. An item requires a change to a field that git owns, an
//! externally stopped task, or a moved image tag. A crash is not drift, and neither is a difference
//! caused by a commit or a newer schema. Git is optional and only supplies file positions.

mod finding;
mod ledger;
mod moved_tags;
mod placement;
mod scan;
mod scan_data;
mod specification;

pub use scan::scan;
pub use scan_data::{ScanInput, ScanResult, Unlisted};
