//! A rate-limited watch of the state, for background loops.
//!
//! There can be thousands of entries per second, and most are irrelevant to these loops. The first
//! change is delivered immediately; later ones are coalesced to at most 50 per second. The last
//! change is always delivered.

use std::time::Duration;

use kelson_state::State;
use tokio::sync::watch::Receiver;
use tokio::sync::watch::error::RecvError;
use tokio::time::{Instant, sleep_until};

/// Minimum time between notifications.
const MIN_INTERVAL: Duration = Duration::from_millis(20);

/// A state watch that coalesces changes.
pub(crate) struct ThrottledWatch {
    view: Receiver<State>,
    next: Instant,
}

impl ThrottledWatch {
    /// Throttles `view`.
    pub(crate) fn new(view: Receiver<State>) -> Self {
        Self {
            view,
            next: Instant::now(),
        }
    }

    /// Returns the latest state and marks it as seen.
    pub(crate) fn latest(&mut self) -> State {
        self.view.borrow_and_update().clone()
    }

    /// Whether the log has stopped.
    pub(crate) fn has_stopped(&self) -> bool {
        self.view.has_changed().is_err()
    }

    /// Waits for a change.
    ///
    /// # Errors
    /// The log has stopped.
    pub(crate) async fn changed(&mut self) -> Result<(), RecvError> {
        self.view.changed().await?;
        sleep_until(self.next).await;
        self.next = Instant::now() + MIN_INTERVAL;
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    #![expect(clippy::unwrap_used, reason = "tests")]
    use tokio::sync::watch;

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn the_first_change_is_immediate_and_the_last_is_never_lost() {
        let (states, view) = watch::channel(State::default());
        let mut throttled = ThrottledWatch::new(view);
        let begun = Instant::now();
        states.send_replace(State::default());
        throttled.changed().await.unwrap();
        assert_eq!(begun.elapsed(), Duration::ZERO);
        throttled.latest();
        for _ in 0..1000 {
            states.send_replace(State::default());
        }
        throttled.changed().await.unwrap();
        assert_eq!(begun.elapsed(), MIN_INTERVAL);
        throttled.latest();
        assert!(!throttled.view.has_changed().unwrap());
    }
}
