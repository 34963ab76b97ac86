//! Decides which instances of a fleet get a release now, and what the others wait for.
//!
//! *Guarantees*: an instance is updated only after every instance of an earlier step that the same
//! release changes is healthy and has soaked, apart from `maxFailed` of them. Instances that the
//! release does not change delay nothing, even if they have failed.

use std::collections::{BTreeMap, BTreeSet};

use kelson_model::declared::FleetStep;
use kelson_model::time::WallTime;

/// The state of an instance with respect to its desired declaration.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Standing {
    /// It has an earlier declaration.
    Outdated {
        /// The number of the first change that it lacks.
        since: u64,
        /// Whether it has failed with that declaration, so that the new one may be the fix.
        has_failed: bool,
    },
    /// It has the declaration, and is not healthy yet.
    Updating,
    /// It is healthy, and completes the soak of its step at this time.
    Healthy(WallTime),
    /// It is degraded, invalid, held or rolled back.
    Failed,
    /// It does not run the release, and that is no failure: it is pinned, suspended or edited.
    Exempt,
}

/// An instance of a fleet.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Member<'a> {
    /// The name of its Environment.
    pub name: &'a str,
    /// The position of its step.
    pub step: usize,
    /// Its state.
    pub standing: Standing,
    /// The number of the last change to its desired declaration. Later changes have higher numbers.
    pub changed: u64,
}

/// The outdated instances that are not updated now.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Schedule<'a> {
    /// What each waits for, by name.
    pub waiting: BTreeMap<&'a str, String>,
    /// When a soak that delays any of them ends.
    pub wake: Option<WallTime>,
    /// Those of them that cannot continue without a commit or a user's action.
    pub stopped: BTreeSet<&'a str>,
}

/// Schedules a release. The messages have no counts, so that they change rarely.
pub fn schedule<'a>(steps: &[FleetStep], members: &[Member<'a>], now: WallTime) -> Schedule<'a> {
    let rest = FleetStep::default();
    let steps = Vec::from_iter(steps.iter().chain([&rest]));
    let releases = members.iter().filter_map(|it| match it.standing {
        Standing::Outdated { since, .. } => Some(since),
        Standing::Updating | Standing::Healthy(_) | Standing::Failed | Standing::Exempt => None,
    });
    let mut result = Schedule::default();
    let mut started = vec![0_usize; steps.len()];
    for release in BTreeSet::from_iter(releases) {
        let mut blocker: Option<Blocker> = None;
        for ((position, step), started) in steps.iter().enumerate().zip(&mut started) {
            let own = members.iter();
            let own = Vec::from_iter(own.filter(|it| it.step == position && it.changed >= release));
            let number = position + 1;
            let stop = stop(step, number, &own);
            let updating = own.iter().filter(|it| it.standing == Standing::Updating);
            let updating = updating.count();
            for member in &own {
                let Standing::Outdated { since, has_failed } = member.standing else {
                    continue;
                };
                if since != release {
                    continue;
                }
                let limit = step
                    .at_once
                    .filter(|it| updating + *started >= *it as usize);
                let own_stop = stop.as_ref().filter(|_| !has_failed);
                let message = match (blocker.as_ref().or(own_stop), limit) {
                    (Some(blocker), _) => {
                        result
                            .stopped
                            .extend(blocker.is_final.then_some(member.name));
                        result.wake = result.wake.into_iter().chain(blocker.until).min();
                        blocker.message.clone()
                    }
                    (None, Some(limit)) => {
                        format!("waits for its turn in step {number} (`atOnce: {limit}`)")
                    }
                    (None, None) => {
                        *started += 1;
                        continue;
                    }
                };
                result.waiting.insert(member.name, message);
            }
            blocker = blocker.or(stop).or_else(|| unfinished(number, &own, now));
        }
    }
    result
}

/// Why the instances of later steps wait.
struct Blocker {
    message: String,
    until: Option<WallTime>,
    is_final: bool,
}

/// The blocker of a step that has too many failures.
fn stop(step: &FleetStep, number: usize, members: &[&Member<'_>]) -> Option<Blocker> {
    let mut failed = members.iter().filter(|it| it.standing == Standing::Failed);
    let (name, max) = (failed.nth(step.max_failed as usize)?.name, step.max_failed);
    Some(Blocker {
        message: format!(
            "waits for step {number}, which has stopped: {name} has failed, and `maxFailed` is \
             {max}; commit a fix, or suspend {name} to continue without it"
        ),
        until: None,
        is_final: true,
    })
}

/// The blocker of a step that has not stopped, unless it is complete.
fn unfinished(number: usize, members: &[&Member<'_>], now: WallTime) -> Option<Blocker> {
    let (mut soaked, mut is_busy, mut is_tried) = (None, false, members.is_empty());
    for member in members {
        match member.standing {
            Standing::Outdated { .. } | Standing::Updating => is_busy = true,
            Standing::Healthy(at) => soaked = soaked.max(Some(at)),
            Standing::Failed | Standing::Exempt => {}
        }
        is_tried |= member.standing != Standing::Exempt;
    }
    let until = soaked.filter(|at| !is_busy && *at > now);
    let state = match until {
        Some(until) => format!("which soaks until {until}"),
        None if is_busy => "which is in progress".to_owned(),
        None if is_tried => return None,
        None => "whose instances are all pinned, suspended, edited or invalid".to_owned(),
    };
    Some(Blocker {
        message: format!("waits for step {number}, {state}"),
        until,
        is_final: !is_tried,
    })
}

#[cfg(test)]
mod tests {
    #![expect(clippy::indexing_slicing, reason = "tests")]
    use super::Standing::{Exempt, Failed, Healthy, Updating};
    use super::*;

    const NOW: WallTime = WallTime(1000);
    const OLD: Standing = Standing::Outdated {
        since: 1,
        has_failed: false,
    };
    const NAMES: [&str; 6] = ["canary", "a", "b", "c", "d", "e"];

    /// One canary, then two at a time with one tolerated failure.
    fn steps() -> [FleetStep; 2] {
        let rest = FleetStep {
            at_once: Some(2),
            max_failed: 1,
            ..FleetStep::default()
        };
        [FleetStep::default(), rest]
    }

    fn members(standings: &[Standing]) -> Vec<Member<'static>> {
        let member = |(name, standing): (&'static str, &Standing)| Member {
            name,
            step: usize::from(name != "canary"),
            standing: *standing,
            changed: 1,
        };
        NAMES.into_iter().zip(standings).map(member).collect()
    }

    fn waiting(standings: &[Standing]) -> Vec<&'static str> {
        let result = schedule(&steps(), &members(standings), NOW);
        result.waiting.into_keys().collect()
    }

    #[test]
    fn a_step_begins_once_the_one_before_is_healthy_and_has_soaked() {
        for canary in [OLD, Updating, Healthy(WallTime(1001))] {
            assert_eq!(waiting(&[canary, OLD, OLD]), ["a", "b"]);
        }
        let soaking = schedule(&steps(), &members(&[Healthy(WallTime(1500)), OLD]), NOW);
        assert_eq!(soaking.wake, Some(WallTime(1500)));
        assert!(soaking.stopped.is_empty());
        assert!(waiting(&[Healthy(NOW), OLD, OLD]).is_empty());
    }

    #[test]
    fn at_once_counts_neither_healthy_nor_failed_instances() {
        let done = Healthy(NOW);
        assert_eq!(waiting(&[done, OLD, OLD, OLD, OLD]), ["c", "d"]);
        assert_eq!(waiting(&[done, Updating, OLD, OLD]), ["c"]);
        assert_eq!(waiting(&[done, done, Failed, OLD, OLD, OLD]), ["e"]);
    }

    #[test]
    fn more_failures_than_max_failed_stop_the_release_but_not_a_fix() {
        let stopped = schedule(&steps(), &members(&[Failed, OLD]), NOW);
        assert!(
            stopped.stopped.contains("a") && stopped.waiting["a"].contains("canary has failed")
        );
        let fixed = Standing::Outdated {
            since: 1,
            has_failed: true,
        };
        assert_eq!(waiting(&[Healthy(NOW), Failed, Failed, OLD, fixed]), ["c"]);
    }

    #[test]
    fn a_step_that_no_instance_has_tried_is_not_complete() {
        assert_eq!(waiting(&[Exempt, OLD]), ["a"]);
        assert!(waiting(&[Healthy(NOW), Exempt, Exempt, OLD]).is_empty());
    }

    #[test]
    fn a_change_of_one_instance_does_not_wait_for_an_earlier_failure() {
        let mut members = members(&[Failed, OLD, OLD]);
        members[2].changed = 2;
        let later = Standing::Outdated {
            since: 2,
            has_failed: false,
        };
        assert_eq!(schedule(&steps(), &members, NOW).waiting.len(), 2);
        members[2].standing = later;
        let waiting = schedule(&steps(), &members, NOW).waiting;
        assert_eq!(Vec::from_iter(waiting.into_keys()), ["a"]);
    }
}
