//! Packages in memory: no cluster, no git and no scheduler sandbox.
#![expect(clippy::unwrap_used, clippy::indexing_slicing, reason = "tests")]

mod derived;
mod fixtures;
mod install;
mod lint;
mod prediction;
mod test_formats;
mod upgrade;
