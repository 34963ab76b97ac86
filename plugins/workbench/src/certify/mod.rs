//! Certification: the checks that a component must pass for each level.
//! `docs/schedulers/certification.md` describes them.

mod certificate;
mod checks;
mod isolation;
mod sample;
mod upgrade;

pub use certificate::{Certificate, CertifyOptions, Check, Cost, certify};
pub(crate) use checks::min_memory;
