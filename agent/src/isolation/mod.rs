//! Resource isolation for tasks: cgroups and private bind mounts, where the node supports them.
//!
//! *Flow*: at startup, [`Isolation::detect`] tests what can be enforced; [`Isolation::create`]
//! creates a task's cgroups; the start gate [enters](TaskCgroups::enter) them before it opens;
//! killing a task [kills](TaskCgroups::kill) its cgroups. Everything here also works without
//! cgroups, and reports what is not enforced.

mod bind_mount;
mod cgroup_record;
mod cgroups;
mod hierarchy;
mod limits;
mod memory_limit;
mod systemd;

pub(crate) use cgroups::Isolation;
pub(crate) use kelson_shim::cgroup::{BindMount, Difference, Limit, TaskCgroups};
pub(crate) use limits::burst_oom_score;
pub(crate) use memory_limit::{memory_cgroups, memory_limits};
