//! The `Kernel` handle, through which the layers above read the state, propose commands and reach
//! agents.

pub(crate) mod admission;
pub(crate) mod agent_streams;
pub(crate) mod cluster_clock;
pub(crate) mod config;
mod group_commit;
pub(crate) mod kernel;
pub(crate) mod leader_term;
pub(crate) mod load_reports;
pub(crate) mod local_config;
pub(crate) mod node_queries;
pub(crate) mod proposals;
pub(crate) mod status_batching;
pub(crate) mod throttled_watch;
pub(crate) mod volume_owner;
