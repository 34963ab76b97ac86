//! What the author of a framework works with: projects, builds, scenarios, certification.
//!
//! This room decides what a project in each language looks like and how it becomes a component
//! (`project`), what a scenario means and when it has passed (`scenario`), and what a component
//! must bear for each level (`certify`). It never talks to a kernel and prints nothing: schedulers
//! run in the real sandbox, or in their author's tests, against the cluster of `sim`.
//!
//! Read next: `scenario/play.rs`, `certify/checks.rs`, `project/toolchain.rs`.

mod certify;
mod inspect;
mod project;
mod replay;
mod scenario;

pub use certify::{Certificate, Check, Cost, Terms, certify};
pub use inspect::{Inspection, inspect};
pub use project::{Project, TEMPLATES, scaffold};
pub use replay::{Replay, Replayed};
pub use scenario::{Scenario, Subject, Verdict, serve};
