//! Plan: the ordered steps that close the difference between a revision and what is, and a report
//! of everything that waits and why.
//!
//! *Flow*: a [`Comparison`] says where to look; then [`plan`], [`consent()`] and [`release()`].
//!
//! *Guarantees*: pure; the same input gives the same plan; a plan made after its own steps were
//! carried out is empty. Nothing is taken away while any file is bad, nothing at all happens while
//! the prune guard holds or history was rewritten, what is held is in the plan and says so, and
//! every object that is left as it is although it differs has a line in the report.

mod comparison;
mod consent;
mod holds;
mod limits;
mod make;
mod moves;
mod prune;
mod release;
mod shape;
mod sum;
mod transfer;
mod volumes;

pub use comparison::Comparison;
pub use consent::consent;
pub use limits::lowered_limits;
pub use make::plan;
pub use release::{Stamps, release};
pub use shape::{Context, FieldChange, Plan, ReportLine, Step, StepKind, Terms, Why, is_ours};
pub use transfer::{Reservation, ReservationCause, branch};
pub use volumes::left_volumes;
