//! Computes the ordered steps that bring the cluster to a revision, and reports what is skipped or
//! deferred and why.
//!
//! *Flow*: a [`Comparison`] finds the objects that differ; then [`plan`], [`apply_gates`] and
//! [`release()`] run in that order.
//!
//! *Guarantees*: planning is pure and deterministic, and a plan made after its steps were applied
//! is empty. Nothing is pruned while any file is invalid. Nothing at all is applied while a
//! destructive [`Effect`] or rewritten history holds the revision. Held steps appear in the plan
//! and are marked, and every differing object that is skipped has a report line.

mod autoscale_warnings;
mod comparison;
mod effects;
mod gates;
mod guard;
mod holds;
mod make;
mod model;
mod moves;
mod prune;
mod quota_warnings;
mod release;
mod set_digest;
mod transfer;

pub use autoscale_warnings::autoscale_warnings;
pub use comparison::Comparison;
pub use effects::{Baseline, Effect, EffectKind, detached_volumes, is_guarded, update_effects};
pub use gates::apply_gates;
pub use make::plan;
pub use model::{
    FieldChange, Plan, PlanContext, ReportLine, SkipReason, SourceControls, Step, StepKind,
    is_owned_by,
};
pub use quota_warnings::lowered_limits;
pub use release::{Stamps, release};
pub use transfer::{Reservation, ReservationCause, branch};
