//! Commands for agent registration, sessions, drains and loss.

pub(super) mod agent_state;
pub(super) mod batch;
pub(super) mod cordon_agent;
pub(super) mod declare_gone;
pub(super) mod drain_agent;
mod ephemeral;
pub(super) mod node_health;
pub(super) mod process_deadlines;
pub(super) mod record_agent_drift;
pub(super) mod record_proxy;
pub(super) mod record_unknown_tasks;
pub(super) mod register_agent;
pub(super) mod session;
pub(super) mod set_loss_limit;
mod simulated;

pub use self::agent_state::SetAgentState;
pub use self::batch::{AgentBatch, AgentCommand};
pub use self::ephemeral::is_agent_expired;
pub use self::node_health::{RecordNodeHealth, SetNetworkFault};
pub use self::process_deadlines::{HealTasks, ProcessAgentDeadlines};
pub use self::record_agent_drift::RecordAgentDrift;
pub use self::record_proxy::RecordProxy;
pub use self::record_unknown_tasks::RecordUnknownTasks;
pub use self::register_agent::RegisterAgent;
