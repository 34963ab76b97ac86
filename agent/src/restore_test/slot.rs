//! Lets an agent run one restore test at a time, and end it for the sake of its tasks.

use std::time::Duration;

use kelson_model::quantity::Bytes;
use tokio::sync::{Mutex, Notify};
use tokio::time::timeout;

/// How long a preemption waits for the test to be removed.
const REMOVAL_TIMEOUT: Duration = Duration::from_secs(10);

/// The agent's place for a test.
#[derive(Debug)]
pub(crate) struct TestSlot {
    /// Held while a test runs or is removed.
    pub(super) turn: Mutex<()>,
    pub(super) preempted: Notify,
    /// The free disk space below which the node evicts, if that is configured.
    pub(super) minimum_free: Option<Bytes>,
}

impl TestSlot {
    pub(crate) fn new(minimum_free: Option<Bytes>) -> Self {
        Self {
            turn: Mutex::default(),
            preempted: Notify::new(),
            minimum_free,
        }
    }

    /// Ends the test, if there is one, and waits until its memory and disk are free.
    pub(crate) async fn preempt(&self) {
        self.preempted.notify_waiters();
        if timeout(REMOVAL_TIMEOUT, self.turn.lock()).await.is_err() {
            tracing::warn!("a preempted restore test is still being removed");
        }
    }
}
