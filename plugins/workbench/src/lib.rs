//! Tools for framework authors: projects, builds, scenarios and certification.
//!
//! This crate defines each language's project layout and build (`project`), the meaning of
//! scenarios (`scenario`), and the checks for each certification level (`certify`). It never
//! contacts a kernel and prints nothing. Schedulers run in the real sandbox, or in their author's
//! tests, against the simulated cluster of `kelson-simulator`.
//!
//! Read `scenario/runner.rs`, then `certify/checks.rs` and `project/toolchain.rs`.

mod certify;
mod inspect;
mod project;
mod replay;
mod scenario;

pub use certify::{Certificate, CertifyOptions, Check, Cost, certify};
pub use inspect::{Inspection, inspect};
pub use project::{Project, TEMPLATES, scaffold};
pub use replay::{Replay, Replayed};
pub use scenario::{Scenario, Subject, Verdict, serve};
