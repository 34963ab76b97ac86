//! Schedules a check's probes and derives its state from their results.

use kelson_model::quantity::Millis;
use kelson_model::task::CheckState;
use kelson_model::template::Check;
use serde::{Deserialize, Serialize};

use crate::boot_time::BootTime;

/// The longest probe interval until the first success.
const STARTUP_INTERVAL: Millis = Millis(100);
/// A check that is unhealthy and has never passed waits this fraction of the task's age. A
/// readiness check can stay in that state for the life of the task.
const FAILED_STARTUP_DIVISOR: u64 = 100;
/// Maximum delay before the first probe of an adopted task with no recorded success.
const MAX_ADOPTION_DELAY: Millis = Millis(1000);
/// Failures before the first success are reported only after this delay, because most programs
/// refuse connections at first. The message then changes at most once per [`MESSAGE_INTERVAL`].
const FIRST_MESSAGE_DELAY: Millis = Millis(2000);
const MESSAGE_INTERVAL: Millis = Millis(5000);
/// Consecutive failures that span this time are reported before they reach the threshold.
const LASTING_FAILURE: Millis = Millis(10_000);
/// Lower bound on the interval and timeout that a manifest can set.
const MIN_INTERVAL: Millis = Millis(10);

/// The timing and failure threshold of one check.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct ProbeTiming {
    /// The probe interval after the first success.
    pub interval: Millis,
    /// The timeout of one probe.
    pub timeout: Millis,
    /// The startup period in which failures do not count, unless a probe has already succeeded.
    pub grace: Millis,
    /// This many failures in a row make it unhealthy.
    pub failures: u32,
}

impl From<&Check> for ProbeTiming {
    fn from(check: &Check) -> Self {
        Self {
            interval: check.interval.max(MIN_INTERVAL),
            timeout: check.timeout.max(MIN_INTERVAL),
            grace: check.grace,
            failures: check.failures.max(1),
        }
    }
}

/// The state of a check that a restarted agent resumes from.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct ProbeCheckpoint {
    /// Whether a probe has ever succeeded.
    pub succeeded: bool,
    /// The check's state.
    pub state: CheckState,
    /// Since when it has been healthy without a break.
    pub since: Option<BootTime>,
}

/// The probe schedule and state of one check of a running task.
///
/// *Flow*: [`due`](Self::due) reports that a probe must be sent, and
/// [`record_result`](Self::record_result) takes its result.
///
/// *Guarantees*: one probe at a time. The interval counts from the result, so a slow program is not
/// probed continuously. Deterministic jitter shortens each interval by up to a tenth, which spreads
/// out the probes of tasks that started together.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ProbeSchedule {
    timing: ProbeTiming,
    started: BootTime,
    next: Option<BootTime>,
    failures: u32,
    state: CheckState,
    since: Option<BootTime>,
    succeeded: bool,
    /// Whether the task has yet to pass its readiness check.
    awaits_readiness: bool,
    /// Whether the short startup interval applies until the first success.
    is_eager: bool,
    last_failure: String,
    /// The reported failure message, and when it was set.
    failure_message: Option<(BootTime, String)>,
    seed: u64,
    jitter_count: u64,
}

impl ProbeSchedule {
    /// Creates the schedule of a task that started at `started`. The first probe is due
    /// immediately. `seed` must be unique to this check.
    pub fn new(timing: ProbeTiming, started: BootTime, seed: u64) -> Self {
        Self {
            timing,
            started,
            next: Some(started),
            failures: 0,
            state: CheckState::Unknown,
            since: None,
            succeeded: false,
            awaits_readiness: false,
            is_eager: true,
            last_failure: String::new(),
            failure_message: None,
            seed,
            jitter_count: 0,
        }
    }

    /// Resumes the schedule of an adopted task from its checkpoint. Without one, the first probe
    /// comes soon, but failures accumulate at the normal interval, so that an agent crash does not
    /// get the task stopped right away.
    pub fn adopt(
        timing: ProbeTiming,
        started: BootTime,
        seed: u64,
        checkpoint: Option<ProbeCheckpoint>,
        now: BootTime,
    ) -> Self {
        let mut schedule = Self::new(timing, started, seed);
        let known = checkpoint.unwrap_or_default();
        schedule.succeeded = known.succeeded;
        schedule.state = known.state;
        schedule.since = known.since;
        schedule.is_eager = now < started.after(timing.grace);
        let within = match checkpoint {
            Some(checkpoint) if checkpoint.succeeded => timing.interval,
            Some(_) | None => timing.interval.min(MAX_ADOPTION_DELAY),
        };
        schedule.next = Some(now.after(Millis(schedule.jitter(within.0))));
        schedule
    }

    /// Returns the state that a restarted agent needs.
    pub fn checkpoint(&self) -> ProbeCheckpoint {
        ProbeCheckpoint {
            succeeded: self.succeeded,
            state: self.state,
            since: self.since,
        }
    }

    /// When the next probe is due; absent while one is in flight.
    pub fn next(&self) -> Option<BootTime> {
        self.next
    }

    /// Whether a probe must be sent now; the caller sends it.
    pub fn due(&mut self, now: BootTime) -> bool {
        let due = self.next.is_some_and(|at| at <= now);
        if due {
            self.next = None;
        }
        due
    }

    /// Keeps the grace period going until `readiness` has passed too. A program may answer its
    /// health check early, and then not while it initializes.
    pub(crate) fn follow(&mut self, readiness: Option<&Self>) {
        self.awaits_readiness = readiness.is_some_and(|it| !it.succeeded);
    }

    /// Records a probe's result and returns whether the state changed.
    pub fn record_result(&mut self, now: BootTime, result: Result<(), String>) -> bool {
        let before = self.state;
        let is_first = result.is_ok() && !self.succeeded;
        match result {
            Ok(()) => {
                self.failures = 0;
                self.succeeded = true;
                self.last_failure.clear();
                self.failure_message = None;
                if self.state != CheckState::Healthy {
                    self.state = CheckState::Healthy;
                    self.since = Some(now);
                }
            }
            Err(reason) => {
                self.last_failure = reason.chars().take(300).collect();
                let is_starting = !self.succeeded || self.awaits_readiness;
                let in_grace = is_starting && now < self.started.after(self.timing.grace);
                if !in_grace {
                    self.failures = self.failures.saturating_add(1);
                    if self.failures >= self.timing.failures {
                        self.state = CheckState::Unhealthy;
                        self.since = None;
                    }
                }
                self.update_failure_message(now, before);
            }
        }
        let pause = if self.succeeded || !self.is_eager {
            self.timing.interval.0
        } else if self.state == CheckState::Unhealthy {
            let share = Millis(now.since(self.started).0 / FAILED_STARTUP_DIVISOR);
            self.timing.interval.min(share.max(STARTUP_INTERVAL)).0
        } else if self.failures == 0 {
            // Requests may be waiting for this task, and many programs listen within milliseconds.
            let half = Millis(now.since(self.started).0 / 2).max(MIN_INTERVAL);
            self.timing.interval.min(half).min(STARTUP_INTERVAL).0
        } else {
            self.timing.interval.min(STARTUP_INTERVAL).0
        };
        // Wider jitter after the first success spreads checks across the interval.
        let width = if is_first { pause / 2 } else { pause / 10 };
        let pause = pause.saturating_sub(self.jitter(width));
        self.next = Some(now.after(Millis(pause)));
        before != self.state
    }

    /// Replaces the reported message with the last failure, subject to the rate limit.
    fn update_failure_message(&mut self, now: BootTime, before: CheckState) {
        let failing_for = self
            .timing
            .interval
            .0
            .saturating_mul(self.failures.saturating_sub(1).into());
        let is_lasting = failing_for >= LASTING_FAILURE.0;
        let is_due = match &self.failure_message {
            _ if self.state == CheckState::Healthy && !is_lasting => false,
            _ if self.state != before => true,
            Some((at, failure_message)) => {
                *failure_message != self.last_failure && now >= at.after(MESSAGE_INTERVAL)
            }
            None => now >= self.started.after(FIRST_MESSAGE_DELAY),
        };
        if is_due {
            self.failure_message = Some((now, self.last_failure.clone()));
        }
    }

    /// The next pseudo-random number from 0 to `width`, determined by the seed.
    fn jitter(&mut self, width: u64) -> u64 {
        self.jitter_count = self.jitter_count.wrapping_add(1);
        let mut mixed = self
            .seed
            .wrapping_mul(0x9e37_79b9_7f4a_7c15)
            .wrapping_add(self.jitter_count.wrapping_mul(0xd1b5_4a32_d192_ed03));
        mixed = (mixed ^ (mixed >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
        mixed = (mixed ^ (mixed >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
        (mixed ^ (mixed >> 31)) % width.saturating_add(1)
    }

    /// The check's current state.
    pub fn state(&self) -> CheckState {
        self.state
    }

    /// Since when it has been healthy without a break.
    pub fn healthy_since(&self) -> Option<BootTime> {
        self.since
    }

    /// The failure message for users. Its changes are rate-limited.
    pub fn failure_message(&self) -> Option<&str> {
        self.failure_message
            .as_ref()
            .map(|(_, failure_message)| failure_message.as_str())
    }

    /// Why the last probe failed; empty if it succeeded.
    pub fn last_failure(&self) -> &str {
        &self.last_failure
    }
}

#[cfg(test)]
mod tests {
    #![expect(clippy::unwrap_used, reason = "tests")]
    use super::*;

    const TIMING: ProbeTiming = ProbeTiming {
        interval: Millis(10_000),
        timeout: Millis(2000),
        grace: Millis(1000),
        failures: 3,
    };

    fn fail(schedule: &mut ProbeSchedule, at: u64) -> bool {
        schedule.record_result(BootTime(at), Err("refused".to_owned()))
    }

    fn next_after(schedule: &ProbeSchedule, now: u64) -> u64 {
        schedule.next().unwrap().since(BootTime(now)).0
    }

    #[test]
    fn it_is_probed_often_until_the_first_success_and_then_at_its_interval() {
        let mut schedule = ProbeSchedule::new(TIMING, BootTime(0), 7);
        assert!(schedule.due(BootTime(0)));
        assert!(!schedule.due(BootTime(50)), "one probe at a time");
        assert!(!fail(&mut schedule, 5));
        assert!((9..=10).contains(&next_after(&schedule, 5)));
        assert!(schedule.due(BootTime(105)));
        assert!(schedule.record_result(BootTime(106), Ok(())));
        assert_eq!(schedule.state(), CheckState::Healthy);
        assert_eq!(schedule.healthy_since(), Some(BootTime(106)));
        assert!((5000..=10_000).contains(&next_after(&schedule, 106)));
        assert!(!schedule.record_result(BootTime(10_106), Ok(())));
        assert!((9000..=10_000).contains(&next_after(&schedule, 10_106)));
    }

    #[test]
    fn the_startup_interval_grows_with_the_age_and_is_not_shortened_once_failures_count() {
        for (grace, age, pause) in [(1000, 60, 30), (1000, 500, 100), (0, 5, 100)] {
            let grace = Millis(grace);
            let mut schedule = ProbeSchedule::new(ProbeTiming { grace, ..TIMING }, BootTime(0), 1);
            fail(&mut schedule, age);
            assert!((pause * 9 / 10..=pause).contains(&next_after(&schedule, age)));
        }
    }

    #[test]
    fn a_check_that_never_passes_slows_down_to_its_interval() {
        let mut schedule = ProbeSchedule::new(TIMING, BootTime(0), 7);
        for (at, pause) in [
            (1000, 100),
            (1100, 100),
            (1200, 100),
            (60_000, 600),
            (3_600_000, 10_000),
        ] {
            fail(&mut schedule, at);
            assert!(
                (pause * 9 / 10..=pause).contains(&next_after(&schedule, at)),
                "{at}"
            );
        }
    }

    #[test]
    fn lasting_failures_are_reported_before_they_reach_the_threshold() {
        let mut schedule = ProbeSchedule::new(TIMING, BootTime(0), 7);
        schedule.record_result(BootTime(0), Ok(()));
        fail(&mut schedule, 10_000);
        assert_eq!(schedule.failure_message(), None);
        fail(&mut schedule, 20_000);
        assert_eq!(
            (schedule.state(), schedule.failure_message()),
            (CheckState::Healthy, Some("refused"))
        );
    }

    #[test]
    fn jitter_spreads_checks_deterministically() {
        let second_probes = |seeds: std::ops::Range<u64>| {
            let probes = seeds.map(|seed| {
                let mut schedule = ProbeSchedule::new(TIMING, BootTime(0), seed);
                schedule.record_result(BootTime(0), Ok(()));
                schedule.next().unwrap().0 / 500
            });
            probes.collect::<Vec<_>>()
        };
        let all = second_probes(0..1000);
        for slot in 10..20 {
            let share = all.iter().filter(|one| **one == slot).count();
            assert!((50..=150).contains(&share), "slot {slot}: {share}");
        }
        assert_eq!(all, second_probes(0..1000));
    }

    #[test]
    fn failures_do_not_count_within_the_grace() {
        let mut schedule = ProbeSchedule::new(TIMING, BootTime(0), 7);
        for at in 0..10 {
            assert!(!fail(&mut schedule, at * 99));
        }
        assert!(!fail(&mut schedule, 1000));
        assert!(!fail(&mut schedule, 1100));
        assert!(
            fail(&mut schedule, 1200),
            "the third failure after the grace"
        );
        assert_eq!(schedule.state(), CheckState::Unhealthy);
    }

    #[test]
    fn the_grace_period_lasts_until_the_task_has_been_ready() {
        let timing = ProbeTiming {
            failures: 1,
            ..TIMING
        };
        for (is_ready, at, is_failed) in [(false, 999, false), (false, 1000, true), (true, 2, true)]
        {
            let [mut health, mut readiness] =
                [1, 2].map(|it| ProbeSchedule::new(timing, BootTime(0), it));
            health.record_result(BootTime(1), Ok(()));
            readiness.record_result(BootTime(1), is_ready.then_some(()).ok_or_else(String::new));
            health.follow(Some(&readiness));
            assert_eq!(fail(&mut health, at), is_failed);
        }
    }

    #[test]
    fn failures_count_after_the_first_success_even_within_the_grace() {
        let mut schedule = ProbeSchedule::new(TIMING, BootTime(0), 7);
        schedule.record_result(BootTime(1), Ok(()));
        fail(&mut schedule, 2);
        fail(&mut schedule, 3);
        assert_eq!(
            schedule.state(),
            CheckState::Healthy,
            "two in a row are not three"
        );
        schedule.record_result(BootTime(4), Ok(()));
        assert_eq!(
            schedule.healthy_since(),
            Some(BootTime(1)),
            "healthy without a break"
        );
        fail(&mut schedule, 5);
        fail(&mut schedule, 6);
        assert!(fail(&mut schedule, 7));
        assert_eq!(schedule.healthy_since(), None);
        assert!(
            schedule.record_result(BootTime(8), Ok(())),
            "it may recover"
        );
        assert_eq!(schedule.healthy_since(), Some(BootTime(8)));
    }

    #[test]
    fn an_adopted_check_resumes_from_its_checkpoint() {
        let mut first = ProbeSchedule::new(TIMING, BootTime(0), 7);
        first.record_result(BootTime(40), Ok(()));
        let now = BootTime(900_000);
        let mut adopted =
            ProbeSchedule::adopt(TIMING, BootTime(0), 7, Some(first.checkpoint()), now);
        assert_eq!(
            (adopted.state(), adopted.healthy_since()),
            (CheckState::Healthy, Some(BootTime(40)))
        );
        assert!(next_after(&adopted, now.0) <= 10_000);
        assert!(!adopted.record_result(now, Err("busy".to_owned())));
        assert_eq!(adopted.state(), CheckState::Healthy, "one is not three");
        assert!(next_after(&adopted, now.0) >= 9000);
    }

    #[test]
    fn an_adopted_check_without_a_checkpoint_fails_at_the_normal_interval() {
        let now = BootTime(900_000);
        let mut adopted = ProbeSchedule::adopt(TIMING, BootTime(0), 7, None, now);
        assert!(
            next_after(&adopted, now.0) <= 1000,
            "an answer is wanted soon"
        );
        adopted.record_result(now, Err("busy".to_owned()));
        assert!(next_after(&adopted, now.0) >= 9000);
        // A task that is still starting keeps the startup interval.
        let mut young = ProbeSchedule::adopt(TIMING, BootTime(0), 7, None, BootTime(500));
        fail(&mut young, 600);
        assert!(next_after(&young, 600) <= 100);
    }
}
