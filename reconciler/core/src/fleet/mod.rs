//! Fleets: Environments with `each`, which have one instance per file, branch or pull request.
//!
//! A fleet is a source whose desired objects are Environments. Each of those is an ordinary source
//! that deploys the commit in its own declaration. `pattern` matches files and branches,
//! `declaration` generates the instances, `branches` chooses among the matching branches, and
//! `steps` decides which instances get a release now. `pull_requests` selects the requests that
//! count as branches, and `idle` lets their Services scale to zero.

mod branches;
mod declaration;
mod idle;
mod pattern;
mod pull_requests;
mod steps;

pub use branches::{Branch, BranchSelection, select_branches};
pub use declaration::{Fleet, assigned, set_cluster};
pub use idle::scale_to_zero;
pub use pattern::Pattern;
pub use pull_requests::{
    Candidate, OpenPullRequest, PullRequestSelector, SELECTED_BY, pull_request_branch,
    pull_request_number,
};
pub use steps::{Member, Schedule, Standing, schedule};
