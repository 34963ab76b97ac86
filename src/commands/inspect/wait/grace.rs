//! Makes a provisional verdict final once it has outlasted the lag of a status.

use tokio::time::Instant;

use super::STATUS_LAG;
use super::verdict::Verdict;

/// The grace period of the current run of provisional verdicts.
#[derive(Default)]
pub(super) struct Grace {
    end: Option<Instant>,
}

impl Grace {
    /// The verdict to act on. Any that is not provisional resets the period.
    pub(super) fn resolve(&mut self, verdict: Verdict, now: Instant) -> Verdict {
        let end = self.end.take().unwrap_or(now + STATUS_LAG);
        match verdict {
            Verdict::Provisional(_, verdict) if end <= now => *verdict,
            provisional @ Verdict::Provisional(..) => {
                self.end = Some(end);
                provisional
            }
            other => other,
        }
    }

    /// When the verdict becomes final without a change.
    pub(super) fn deadline(&self) -> Option<Instant> {
        self.end
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_provisional_verdict_is_final_once_it_has_lasted_without_interruption() {
        let failed = Verdict::Failed("it has errors".to_owned());
        let provisional = || Verdict::Provisional(String::new(), Box::new(failed.clone()));
        let (mut grace, start) = (Grace::default(), Instant::now());
        assert_eq!(grace.resolve(provisional(), start), provisional());
        assert_eq!(grace.deadline(), Some(start + STATUS_LAG));
        grace.resolve(Verdict::Pending(String::new()), start);
        assert_eq!(grace.deadline(), None);
        let later = start + STATUS_LAG;
        assert_eq!(grace.resolve(provisional(), later), provisional());
        assert_eq!(grace.resolve(provisional(), later + STATUS_LAG), failed);
    }
}
