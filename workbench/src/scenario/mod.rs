//! Scenarios: what happens to a framework in a simulated cluster, and what is to come of it.
//!
//! A file is read (`file`), its steps are carried out (`steps`) in a cluster (`play`) whose turns
//! are watched (`witness`) and written down (`transcript`), in each way that a scheduler has to
//! bear (`subject`). `serve` does that for a scheduler in another process.

mod file;
mod intruder;
mod play;
mod serve;
mod steps;
mod subject;
mod transcript;
mod witness;

pub use file::Scenario;
pub(crate) use file::{Manifest, Step};
pub(crate) use play::{Play, Way};
pub use serve::serve;
pub use subject::{Subject, Verdict};
