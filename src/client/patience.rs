//! Going on where the member that was listened to ends.

use std::time::Duration;

use kelson_model::code::Code;
use tokio::time::{Instant, sleep};

use crate::exit::{Exit, exit_of, failure_of};
use crate::output::{plain, say};

/// How long a cluster that was heard may be away: longer than a kernel takes to start again.
const AWAY: Duration = Duration::from_secs(30);
/// Between two attempts.
pub(crate) const PAUSE: Duration = Duration::from_millis(200);

/// Whether a cluster was heard, and since when it is away.
#[derive(Debug, Default)]
pub(crate) struct Patience {
    was_heard: bool,
    since: Option<Instant>,
}

impl Patience {
    /// Notes that the cluster has answered.
    pub(crate) fn hear(&mut self) {
        self.was_heard = true;
        self.since = None;
    }

    /// Whether to ask again after an error: another member may answer, or the kernel be back, and
    /// agents come to another member too.
    pub(crate) fn bears(&mut self, error: &anyhow::Error) -> bool {
        let since = *self.since.get_or_insert_with(Instant::now);
        let code = failure_of(error).and_then(|failure| failure.code.clone());
        let is_away = matches!(exit_of(error), Exit::NothingListens | Exit::TimedOut)
            || code == Some(Code::OutputAway.into());
        is_away && self.was_heard && since.elapsed() < AWAY
    }

    /// Rests before the cluster is asked again, and says why.
    ///
    /// # Errors
    /// `error`, where asking again is of no use.
    pub(crate) async fn rest(&mut self, error: anyhow::Error) -> anyhow::Result<()> {
        let is_told = self.since.is_some();
        if !self.bears(&error) {
            return Err(error);
        }
        if !is_told {
            say(&format!("{}; asking again", plain(&error.to_string())));
        }
        sleep(PAUSE).await;
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::exit::Failure;

    #[tokio::test(start_paused = true)]
    async fn a_cluster_that_was_heard_may_be_away_for_a_while() {
        let failed = |exit| anyhow::Error::from(Failure::new(exit, "no"));
        let mut patience = Patience::default();
        let rested = patience.rest(failed(Exit::NothingListens)).await;
        assert!(rested.is_err(), "nobody was heard");
        patience.hear();
        let mut rests = 0;
        while patience.rest(failed(Exit::NothingListens)).await.is_ok() {
            rests += 1;
        }
        assert!(rests > 1, "{rests}");
        patience.hear();
        let rested = patience.rest(failed(Exit::TimedOut)).await;
        assert!(rested.is_ok(), "a member that hangs is unavailable too");
        let rested = patience.rest(failed(Exit::Refused)).await;
        assert!(rested.is_err(), "a refusal is an answer");
    }
}
