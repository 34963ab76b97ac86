//! The cgroups, limits and bind mounts of one task. The agent creates them.

mod binding;
mod group;
mod limit;

pub use binding::{Binding, bind, unshare_mounts};
pub use group::{Group, Groups, Version, move_process};
pub use limit::{Difference, Limit};
