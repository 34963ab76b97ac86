//! Agent registration, assignments, drains and loss.

mod agent_state;
mod assignments;
mod batch;
mod drain_agent;
mod ephemeral;
pub(crate) mod node_health;
mod pools;
pub(crate) mod proxy_reports;
mod record_agent_drift;
mod register_agent;
mod settle_agents;
pub(crate) mod start_holds;
mod unknown_tasks;
