//! The delay before a slot is retried.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::problem::{Field, Problem};
use crate::quantity::Span;
use crate::rows::Task;

/// Exponential backoff after consecutive failures of a slot.
#[derive(Debug, Clone, Copy, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct Backoff {
    /// Initial delay.
    pub initial: Span,
    /// Multiplier for each further delay.
    #[schemars(range(min = 1, max = 100))]
    pub factor: f64,
    /// Maximum delay.
    pub max: Span,
}

impl Default for Backoff {
    fn default() -> Self {
        Self {
            initial: Span(1000),
            factor: 1.15,
            max: Span(300_000),
        }
    }
}

impl Backoff {
    /// The number of consecutive failures that make a crash loop.
    pub const LOOP: u32 = 3;
    /// A failure after this many ms of health resets the count of consecutive failures.
    pub const STEADY: u64 = 60_000;

    /// The delay in ms after `attempts` consecutive failures.
    pub fn pause(&self, attempts: u32) -> u64 {
        let (mut pause, max) = (self.initial.0, self.max.0);
        let thousandths = (self.factor * 1000.0).round() as u64;
        if thousandths <= 1000 {
            return pause.min(max);
        }
        for _ in 1..attempts {
            if pause == 0 || pause >= max {
                break;
            }
            let longer = pause.saturating_mul(thousandths) / 1000;
            pause = longer.max(pause.saturating_add(1));
        }
        pause.min(max)
    }

    /// Validates it, given its field in the specification.
    pub fn problem(&self, at: &Field) -> Option<Problem> {
        let message = "must not be shorter than initial";
        (self.max < self.initial).then(|| Problem::new(at.then("max"), message))
    }

    /// The cluster time from which the slot of a terminated task may be retried.
    ///
    /// There is no delay if a user stopped the task, its agent was lost, it was healthy for long,
    /// or it was the slot's first attempt and healthy for `min_healthy`. None of these can cause a
    /// loop. Any other termination is delayed, including an unexplained signal, which looks like a
    /// crash.
    pub fn retry_at(&self, ended: &Task, min_healthy: u64) -> u64 {
        let pause = match is_forgiven(ended, min_healthy) {
            true => 0,
            false => self.pause(ended.attempts.max(1)),
        };
        ended.state_since.saturating_add(pause)
    }
}

/// Whether [`Backoff::retry_at`] retries the task without a delay.
pub(crate) fn is_forgiven(ended: &Task, min_healthy: u64) -> bool {
    let healthy_for = ended
        .healthy_since
        .map(|since| ended.state_since.saturating_sub(since));
    let is_by_order = ended.is_ended_by_hand && ended.is_stop_asked;
    let was_healthy = healthy_for
        .is_some_and(|ms| ms >= Backoff::STEADY || ms >= min_healthy && ended.attempts <= 1);
    is_by_order || ended.is_agent_lost || was_healthy
}

#[cfg(test)]
mod tests {
    use super::*;

    const USUAL: Backoff = Backoff {
        initial: Span(1000),
        factor: 1.15,
        max: Span(300_000),
    };

    #[test]
    fn pauses_grow_by_the_factor_up_to_the_longest() {
        assert_eq!(USUAL.pause(1), 1000);
        assert_eq!(USUAL.pause(2), 1150);
        assert_eq!(USUAL.pause(3), 1322);
        assert_eq!(USUAL.pause(1000), 300_000);
        assert_eq!(USUAL.pause(u32::MAX), 300_000);
    }

    #[test]
    fn a_tiny_pause_still_grows_and_a_factor_of_one_stays() {
        let tiny = Backoff {
            initial: Span(1),
            factor: 1.15,
            max: Span(10),
        };
        assert_eq!(tiny.pause(3), 3);
        assert_eq!(tiny.pause(u32::MAX), 10);
        let flat = Backoff {
            factor: 1.0,
            ..USUAL
        };
        assert_eq!(flat.pause(u32::MAX), 1000);
    }
}
