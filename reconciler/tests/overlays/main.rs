//! Overlays and policies, from commits of a real repository to what they ask for.
#![expect(clippy::unwrap_used, clippy::indexing_slicing, reason = "tests")]

mod cel;
mod deploying;
mod directories;
mod fleets;
mod foreign;
mod hostile;
mod pinning;
mod policies;
mod rendering;
mod selecting;
mod spellings;
mod support;
mod warnings;
