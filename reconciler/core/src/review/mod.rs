//! A plan for whoever reviews a merge request: as a comment, and as remarks beside the code.
//!
//! `subject.rs` has what is told and the verdict, `sections.rs` what is said under which heading,
//! `markdown.rs` how that becomes a comment that a forge takes and nobody can bend, and
//! `remarks.rs` what is said at a line of a manifest.

mod markdown;
mod remarks;
mod sections;
mod subject;

pub use markdown::{MAX_COMMENT, markdown, marker_of};
pub use remarks::{Remark, remarks};
pub use subject::Review;
