//! The cgroups, limits and bind mounts of one task. The agent creates them.

mod bind_mount;
mod group;
mod limit;

pub use bind_mount::{BindMount, bind, unshare_mounts};
pub use group::{Cgroup, CgroupVersion, TaskCgroups, move_process};
pub use limit::{Difference, Limit};
