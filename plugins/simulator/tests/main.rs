//! Clusters on virtual time, with real schedulers in the real sandbox.
//!
//! One program, so that it is linked once. A file that is not named here is not tested, which
//! `cargo xtask layers` refuses.

mod across_versions;
mod autoscale;
mod built_in;
mod capabilities;
mod choosing;
mod containers;
mod cron_jobs;
mod daemon_rollbacks;
mod daemons;
mod default_readiness;
mod disruption;
mod fairness;
mod hostile;
mod isolation;
mod jobs;
mod many;
mod network_policy;
mod no_outage;
mod node_pressure;
mod pool_sizes;
mod priorities;
mod restarts;
mod rollbacks;
mod scheduler_api;
mod shared_volumes;
mod stateful_failover;
mod stateful_roles;
mod statefuls;
mod traffic_hold;
mod turns;
mod unsupported_component;
mod volume_transfers;
mod zone_loss;
mod zone_spread;
