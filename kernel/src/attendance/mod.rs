//! Attendance: which agents are there, and whose lease is renewed.
//!
//! Every member tells the leader of the agents that are attached to it (`tell.rs`); the leader
//! keeps the roll (`roll.rs`) and answers once a majority has confirmed that it leads (`hear.rs`);
//! only then does the member renew the leases of those agents. Who is missed for too long is marked
//! by `leader/leases.rs`. What the agent makes of it: `agent/src/lease.rs`. A member that has too
//! many agents hears with the answer where some are to go (`spread.rs`).
//!
//! *Guarantees*: an agent's lease, which it counts from the sending of a heartbeat, is over before
//! the kernel says that it is unreachable, whoever leads by then: the leader counts from when it
//! was told, a tenth longer, and a new leader begins anew. *Assumes*: clocks of machines run at the
//! same rate within that tenth.

mod hear;
mod roll;
mod spread;
mod tell;

pub(crate) use roll::Roll;
pub use tell::run_attendance;
