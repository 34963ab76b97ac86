//! What keeps tasks apart: cgroups where they can be used, directories that one task alone sees in
//! its own, and an honest word where neither can be had.
//!
//! *Flow*: [`Isolation::find_out`] at the agent's start finds out what can be enforced, by doing
//! it; [`Isolation::create`] makes the groups of one task; the start gate [enters](Groups::enter)
//! them before it opens; whoever must end a task [kills](Groups::kill) the groups. Everything here
//! works without cgroups too, and says so.

mod binding;
mod budget;
mod capability;
mod hierarchy;
mod known;
mod limits;
mod systemd;

pub(crate) use budget::memory_limits;
pub(crate) use capability::Isolation;
pub(crate) use kelson_shim::cgroup::{Binding, Difference, Groups, Limit};
