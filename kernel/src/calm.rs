//! Calm: the newest state, for loops that nobody waits for.
//!
//! There may be thousands of entries in a second, and most concern none of these loops. *Flow:* the
//! first change is told at once, the next ones at most fifty times a second, each time with all
//! that has changed meanwhile. *Guarantees:* the last change is always told.

use std::time::Duration;

use kelson_state::State;
use tokio::sync::watch::Receiver;
use tokio::sync::watch::error::RecvError;
use tokio::time::{Instant, sleep_until};

/// Between two looks.
const REST: Duration = Duration::from_millis(20);

/// Follows the state without haste.
pub(crate) struct Calm {
    view: Receiver<State>,
    next: Instant,
}

impl Calm {
    /// Follows this view.
    pub(crate) fn new(view: Receiver<State>) -> Self {
        Self {
            view,
            next: Instant::now(),
        }
    }

    /// The newest state, which is no news from now on.
    pub(crate) fn newest(&mut self) -> State {
        self.view.borrow_and_update().clone()
    }

    /// Whether the log has stopped.
    pub(crate) fn has_stopped(&self) -> bool {
        self.view.has_changed().is_err()
    }

    /// Waits for news.
    ///
    /// # Errors
    /// The log has stopped.
    pub(crate) async fn changed(&mut self) -> Result<(), RecvError> {
        self.view.changed().await?;
        sleep_until(self.next).await;
        self.next = Instant::now() + REST;
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    #![expect(clippy::unwrap_used, reason = "tests")]
    use tokio::sync::watch;

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn the_first_change_is_told_at_once_and_the_last_one_always() {
        let (states, view) = watch::channel(State::default());
        let mut calm = Calm::new(view);
        let begun = Instant::now();
        states.send_replace(State::default());
        calm.changed().await.unwrap();
        assert_eq!(begun.elapsed(), Duration::ZERO);
        calm.newest();
        for _ in 0..1000 {
            states.send_replace(State::default());
        }
        calm.changed().await.unwrap();
        assert_eq!(begun.elapsed(), REST);
        calm.newest();
        assert!(!calm.view.has_changed().unwrap());
    }
}
