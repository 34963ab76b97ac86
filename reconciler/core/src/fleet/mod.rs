//! Fleets: Environments with `each`, which have one instance per file or branch.
//!
//! A fleet is a source whose desired objects are Environments. Each of those is an ordinary source
//! that deploys the commit in its own declaration. `pattern` matches files and branches,
//! `declaration` generates the instances, `branches` chooses among the matching branches, and
//! `steps` decides which instances get a release now.

mod branches;
mod declaration;
mod pattern;
mod steps;

pub use branches::{Branch, BranchSelection, select_branches};
pub use declaration::{Fleet, assigned};
pub use pattern::Pattern;
pub use steps::{Member, Schedule, Standing, schedule};
