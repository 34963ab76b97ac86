//! When a long-running read is retried after its member has become unavailable.

use std::time::Duration;

use kelson_model::code::{Code, ToldCode};
use tokio::time::Instant;

use crate::error::ErrorKind;

/// How long an outage is tolerated: longer than a kernel takes to restart.
const WINDOW: Duration = Duration::from_secs(30);
/// The pause between two attempts.
pub const RETRY_PAUSE: Duration = Duration::from_millis(200);

/// Tracks an outage. A cluster that has never answered is not retried.
#[derive(Debug, Default)]
pub struct RetryWindow {
    has_answered: bool,
    since: Option<Instant>,
}

impl RetryWindow {
    /// Records that the cluster has answered.
    pub fn reset(&mut self) {
        self.has_answered = true;
        self.since = None;
    }

    /// Whether a request has failed since the last answer.
    pub fn is_in_outage(&self) -> bool {
        self.since.is_some()
    }

    /// Whether to retry after an error: another member may answer, the kernel may restart, and
    /// agents reconnect to another member too.
    pub fn allows(&mut self, kind: ErrorKind, code: Option<&ToldCode>) -> bool {
        let since = *self.since.get_or_insert_with(Instant::now);
        let is_transient = matches!(kind, ErrorKind::Unavailable | ErrorKind::TimedOut)
            || code.is_some_and(|code| *code == Code::LogsUnavailable);
        is_transient && self.has_answered && since.elapsed() < WINDOW
    }
}
