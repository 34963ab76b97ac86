//! Presents a plan for a merge request, as a comment and as inline annotations.
//!
//! `verdict.rs` has the input and the overall result, `sections.rs` groups the content under
//! headings, `markdown.rs` renders a size-limited comment that is safe from injection, and
//! `annotations.rs` builds the annotations on manifest lines.

mod annotations;
mod markdown;
mod preview;
mod sections;
mod verdict;

pub use annotations::{PlanAnnotation, plan_annotations};
pub use markdown::{MAX_COMMENT, markdown, marker_of};
pub use preview::{Preview, PreviewComments, PreviewState};
pub use verdict::Review;
