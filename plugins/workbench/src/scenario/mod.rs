//! Scenarios: scripted tests of a framework in a simulated cluster.
//!
//! A file is parsed (`file`) and its steps are executed (`steps`) in a cluster (`runner`), whose
//! turns are observed (`observer`) and recorded (`transcript`), in each mode that a scheduler must
//! support (`subject`). `serve` does this for a scheduler in another process.

mod file;
mod observer;
mod preemptor;
mod runner;
mod serve;
mod steps;
mod subject;
mod transcript;

pub use file::Scenario;
pub(crate) use file::{Manifest, Step};
pub(crate) use runner::{RunMode, ScenarioRun};
pub use serve::serve;
pub use subject::{Subject, Verdict};
