//! The session with the kernel: one bidirectional stream, reconnected whenever it breaks.

mod backoff;
mod channel;
mod exec;
mod flows;
mod log_start;
mod log_times;
mod logs;
mod orders;
mod port_forward;
mod prefetch;
mod requests;
mod session;
mod telemetry;
mod usage;

pub(crate) use backoff::retry_backoff;
pub(crate) use channel::channel;
pub(crate) use orders::read_run;
pub(crate) use session::{AssignmentProgress, SessionContext, run_connection};
