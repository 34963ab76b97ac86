//! The state of the agent sessions on this member.
//!
//! - `registry.rs` holds the sessions, and `attach_limit.rs` throttles new ones.
//! - Outbound: `dispatch.rs` finds each agent's changes, `pending_assignments.rs` queues them, and
//!   `writer.rs` sends them, using `pages.rs` and `templates.rs`.
//! - Inbound: `inbox.rs` queues updates for the log, `heartbeat_queue.rs` queues heartbeats for the
//!   leader, `log_streams.rs` routes task logs to clients, and `task_message_rate_limit.rs`
//!   limits task messages.
//! - On the leader: `liveness.rs` tracks all agents, and `rebalance.rs` spreads them.
//!
//! `api/agents` is the service that agents attach to.

mod attach_limit;
mod dispatch;
mod heartbeat_queue;
mod inbox;
pub(crate) mod liveness;
mod log_streams;
mod pages;
mod pending_assignments;
pub(crate) mod rebalance;
mod registry;
mod task_message_rate_limit;
mod templates;
mod writer;

pub(crate) use dispatch::run_dispatch;
pub(crate) use heartbeat_queue::SessionChange;
pub(crate) use log_streams::{LogEvent, LogFailure, WINDOW};
pub(crate) use pages::task_spec;
pub(crate) use registry::{CloseReason, LeaseNotices, Outbox, Session, SessionId, Sessions};
pub(crate) use templates::MAX_INLINE_BYTES;
pub(crate) use writer::{kernel_message, run_writer};
