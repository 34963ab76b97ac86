//! Orders a release: decides which steps of a plan can run now and what the others wait for.
//!
//! *Flow*: `hooks` adds a step for each due hook, `graph` collects the state and dependencies of
//! each object, `backends` adds those of Routes, `waits` finds what each step waits for,
//! `prerequisites` advances what the first steps need, `chain` explains each wait, and `partition`
//! splits the plan into immediate and deferred steps. `unfinished` tracks what the release changed.
//!
//! *Guarantees*: pure and stateless, since everything follows from the revision and the kernel's
//! rows. Near-linear, and without recursion. If every object becomes healthy and the windows are
//! open, repeated planning applies every step, except the deletion of a remaining object's
//! dependency.
//!
//! *Assumes*: `check_release` has rejected cycles; those that it cannot see wait and are reported.
//! An object's health is that of its newest generation.

mod backends;
mod chain;
mod confirmation;
mod graph;
mod hooks;
mod ingress_policy;
mod partition;
mod policy_peers;
mod prerequisites;
mod unfinished;
mod waits;
mod widening;

pub use hooks::Stamps;
pub(super) use hooks::object_digest;
pub use partition::release;
