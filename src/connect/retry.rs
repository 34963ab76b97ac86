//! Retries of a long-running command during an outage, with a notice on stderr.

use kelson_api_client::{ErrorKind, RETRY_PAUSE, RetryWindow};
use tokio::time::sleep;

use crate::exit::{Exit, exit_for_error, find_failure};
use crate::output::{eprint_line, sanitize};

/// A [`RetryWindow`] for the errors of a command.
#[derive(Debug, Default)]
pub(crate) struct OutageRetry(RetryWindow);

impl OutageRetry {
    /// Records a successful response.
    pub(crate) fn reset(&mut self) {
        self.0.reset();
    }

    /// Whether to retry after an error.
    pub(crate) fn should_retry(&mut self, error: &anyhow::Error) -> bool {
        let kind = match exit_for_error(error) {
            Exit::CannotConnect => ErrorKind::Unavailable,
            Exit::TimedOut => ErrorKind::TimedOut,
            Exit::Refused => ErrorKind::Refused,
            Exit::Success
            | Exit::CheckFailed
            | Exit::Usage
            | Exit::Interrupted
            | Exit::RemoteStatus(_) => ErrorKind::Invalid,
        };
        let code = find_failure(error).and_then(|failure| failure.code);
        self.0.allows(kind, code.as_ref())
    }

    /// Sleeps before a retry, and prints the error once per outage.
    ///
    /// # Errors
    /// `error`, if it should not be retried.
    pub(crate) async fn backoff(&mut self, error: anyhow::Error) -> anyhow::Result<()> {
        let has_reported = self.0.is_in_outage();
        if !self.should_retry(&error) {
            return Err(error);
        }
        if !has_reported {
            eprint_line(&format!("{}; retrying", sanitize(&error.to_string())));
        }
        sleep(RETRY_PAUSE).await;
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::exit::Failure;

    #[tokio::test(start_paused = true)]
    async fn an_outage_is_tolerated_after_a_successful_response() {
        let failed = |exit| anyhow::Error::from(Failure::new(exit, "no"));
        let mut retry = OutageRetry::default();
        let rested = retry.backoff(failed(Exit::CannotConnect)).await;
        assert!(rested.is_err(), "nobody was heard");
        retry.reset();
        let mut rests = 0;
        while retry.backoff(failed(Exit::CannotConnect)).await.is_ok() {
            rests += 1;
        }
        assert!(rests > 1, "{rests}");
        retry.reset();
        let rested = retry.backoff(failed(Exit::TimedOut)).await;
        assert!(rested.is_ok(), "a member that hangs is unavailable too");
        let rested = retry.backoff(failed(Exit::Refused)).await;
        assert!(rested.is_err(), "a refusal is an answer");
    }
}
