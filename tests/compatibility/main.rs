//! Checks the current build against what releases have stored, printed and exported.
//!
//! `docs/reference/compatibility.md` states the policy, and `README.md` in this directory explains
//! the fixtures.
#![expect(clippy::unwrap_used, clippy::indexing_slicing, reason = "tests")]

mod compile_cache;
mod difference;
mod release_skew;
mod releases;
mod scheduler_imports;
mod template_growth;
mod upgrade;
