//! Note: keeps a sentence in the audit, where the program is one version newer than it says.
//!
//! It is so behind the feature `next`, for tests alone: under them a cluster goes from one version
//! to the other. What is new is this command, and one field more in the heads of entries and in the
//! rows of the audit: which member was asked.

/// Keeps a sentence.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Note {
    /// The sentence.
    pub text: String,
}
