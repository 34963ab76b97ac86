//! Hosts in their own namespaces, on a switch that has no route to any other network.

mod host;
mod nodes;
mod switch;

pub use host::{Host, HostSettings, TASK_USER, output, power_off};
pub(crate) use nodes::Lab;
pub(crate) use switch::{check_prerequisites, enter_switch};
pub use switch::{drop_packets, partition, pass_packets};
