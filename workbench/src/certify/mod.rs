//! Certification: what a component must bear for each level. `docs/schedulers/certification.md`
//! tells each check in a sentence.

mod certificate;
mod checks;
mod isolation;
mod sample;
mod upgrade;

pub use certificate::{Certificate, Check, Cost, Terms, certify};
pub(crate) use checks::least_memory;
