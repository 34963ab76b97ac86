//! Release: which steps of a plan have their turn, and what the others wait for.
//!
//! *Flow*: `hooks` gives each hook that is due a step; `members` says how every object stands;
//! `waits` finds what each step waits for; `chain` tells it; `turn` takes the plan apart.
//!
//! *Guarantees*: pure, and keeps nothing: all follows from the revision and the kernel's objects.
//! Near-linear, and without recursion. Where every object becomes healthy and the windows are open,
//! to plan again and again carries out every step, but for the removal of what an object that stays
//! depends on.
//!
//! *Assumes*: `check_release` has refused circles; those that it cannot see wait, and say so. The
//! health of an object is that of its newest generation.

mod chain;
mod confirmation;
mod hooks;
mod members;
mod turn;
mod waits;

pub use hooks::Stamps;
pub(super) use hooks::part;
pub use turn::release;
