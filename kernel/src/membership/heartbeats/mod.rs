//! Agent heartbeats: liveness tracking and lease renewal.
//!
//! Each member reports its agents to the leader (`report.rs`). The leader updates its table
//! (`sessions/liveness.rs`) and replies once a quorum confirms its leadership (`receive.rs`). Only
//! then does the member renew those leases. The reply may also move agents off an overloaded member
//! (`sessions/rebalance.rs`). `leader/leases.rs` marks overdue agents, and `agent/src/lease.rs` is
//! the agent's side.
//!
//! *Guarantees*: an agent's lease expires before any leader marks it unreachable. The agent counts
//! from sending a heartbeat. The leader counts from receiving the report and waits 10% longer, and
//! a new leader restarts the count. *Assumes*: the clock rates of nodes differ by less than 10%.

pub(crate) mod receive;
pub(crate) mod report;
