//! Detects clock skew on the leader and keeps the log's wall time correct.
//!
//! *Flow:* members report their clocks in heartbeat responses. Once a second, the leader compares
//! its clock with theirs, and then the log's wall time with its own. *Guarantees:* the log tracks a
//! clock that a majority of voters agrees with, and nothing is written while clocks simply advance.
//! A skewed leader reports the skew and, subject to a cooldown, steps down for a member whose clock
//! has a majority. *Caveats:* until then, or without such a member, the log's wall time advances
//! with cluster time. A new leader needs a moment to learn the other clocks.

use std::sync::Arc;
use std::time::Duration;

use kelson_backoff::Backoff;
use kelson_model::id::MemberId;
use kelson_model::time::{ClusterTime, WallTime};
use kelson_state::State;
use kelson_state::command::{Command, SetClock};
use parking_lot::Mutex;
use tokio::time::sleep;
use tracing::{error, info, warn};

use crate::handle::leader_term::{LeaderLoopResult, LeaderTerm};
use crate::handle::proposals::SubmitError;
use kelson_kernel_raft::{MemberView, Role};

/// The first interval of a term, before the others have responded. It doubles after each check.
const FIRST_INTERVAL: Duration = Duration::from_millis(50);
/// The steady-state interval.
const CHECK_INTERVAL: Duration = Duration::from_secs(1);
/// Watchdog deadline for one pass.
const WATCHDOG_DEADLINE: Duration = Duration::from_secs(30);
/// The tolerated error of the log's wall time, which drifts because cluster time pauses without a
/// leader.
const EPOCH_TOLERANCE_MS: u64 = 1000;
/// Clocks within this difference agree.
const MAX_SKEW_MS: u64 = 5000;

/// The leader loop that checks for skew and syncs the log's wall time.
pub(crate) async fn run_clock(leader: LeaderTerm) -> LeaderLoopResult {
    let watchdog = leader.watchdog().register("clock");
    let warning: Arc<Mutex<Option<String>>> = Arc::default();
    let shared = Arc::clone(&warning);
    let read = move || shared.lock().clone();
    leader.watchdog().set_check("clock", read);
    let (mut successor, mut was_logged) = (None, false);
    let mut intervals = Backoff::new(FIRST_INTERVAL, CHECK_INTERVAL);
    loop {
        watchdog.working("compares clocks", WATCHDOG_DEADLINE);
        let members = leader.member().members();
        let differ = describe_skew(&members);
        if !differ.is_empty() && !was_logged {
            warn!("clock skew between this leader and other members: {differ}");
        }
        was_logged = !differ.is_empty();
        let verdict = judge(&members);
        let is_wrong = matches!(verdict, Verdict::Skewed(_));
        *warning.lock() =
            is_wrong.then(|| format!("this node's clock disagrees with the majority: {differ}"));
        match verdict {
            Verdict::Undecided => {}
            Verdict::Agreed => match sync_epoch(&leader).await {
                Ok(()) => {}
                Err(error) if error.has_stopped() => return Ok(()),
                Err(error) => info!(%error, "the log has no cluster time yet"),
            },
            Verdict::Skewed(next) => {
                // Require two consecutive checks, since clocks differ briefly while they are being
                // set.
                let is_sure = next.is_some() && next == successor;
                if let Some(next) = next.filter(|_| is_sure && leader.clock().try_step_down()) {
                    let successor = MemberId(next);
                    error!(%successor, "this node's clock disagrees with the majority; stepping down");
                    if let Err(error) = leader.member().transfer(next).await {
                        warn!(%successor, %error, "this member remains the leader despite its clock skew");
                    }
                }
                successor = next;
            }
        }
        let separator = if differ.is_empty() {
            ""
        } else {
            "; of the clocks, "
        };
        let pause = intervals.next_delay();
        watchdog.waiting(
            format!("for its next look{separator}{differ}"),
            Some(pause + WATCHDOG_DEADLINE),
        );
        sleep(pause).await;
    }
}

/// Sets the log's wall time from this node's clock, if they differ.
pub(crate) async fn sync_epoch(leader: &LeaderTerm) -> Result<(), SubmitError> {
    match epoch_update(&leader.state(), leader.now(), leader.wall()) {
        Some(set) => leader.propose(Command::SetClock(set)).await.map(drop),
        None => Ok(()),
    }
}

/// Waits briefly until the log's wall time includes the time without a leader. That entry tells
/// schedulers of the outage, which they must know before they act on stale rows.
pub(super) async fn await_epoch(leader: &LeaderTerm) {
    let mut view = leader.watch();
    let is_behind = || epoch_update(&leader.state(), leader.now(), leader.wall()).is_some();
    let is_set = async { while is_behind() && view.changed().await.is_ok() {} };
    if tokio::time::timeout(CHECK_INTERVAL * 2, is_set)
        .await
        .is_err()
    {
        info!("scheduling begins before the members have agreed on the time");
    }
}

/// The command that aligns the log with `wall`, if one is needed.
fn epoch_update(state: &State, now: ClusterTime, wall: WallTime) -> Option<SetClock> {
    let epoch = WallTime(wall.0.saturating_sub(now.0));
    let is_other = state.epoch.0.abs_diff(epoch.0) > EPOCH_TOLERANCE_MS;
    is_other.then_some(SetClock { epoch })
}

/// How this member's clock compares with the others.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Verdict {
    /// Too few members have reported their clocks.
    Undecided,
    /// A majority of the voters agrees with it.
    Agreed,
    /// No majority agrees with it. Holds a successor whose clock has a majority, if any.
    Skewed(Option<u64>),
}

fn judge(members: &[MemberView]) -> Verdict {
    let voters = || members.iter().filter(|one| one.role == Role::Voter);
    let reported = || voters().filter_map(|one| Some((one, one.clock_ahead?)));
    let majority = voters().count() / 2 + 1;
    let is_agreed = |clock: i64| {
        let agree = reported().filter(|(_, other)| clock.abs_diff(*other) <= MAX_SKEW_MS);
        agree.count() >= majority
    };
    if is_agreed(0) {
        return Verdict::Agreed;
    }
    if reported().count() < majority {
        return Verdict::Undecided;
    }
    let right =
        reported().filter(|(one, clock)| one.is_reachable == Some(true) && is_agreed(*clock));
    let newest = right.max_by_key(|(one, _)| one.matched);
    Verdict::Skewed(newest.map(|(one, _)| one.id))
}

/// Describes the clocks that differ from this one. Empty if none does.
fn describe_skew(members: &[MemberView]) -> String {
    let differ = members.iter().filter_map(|one| {
        let ahead = one.clock_ahead?;
        let way = if ahead > 0 { "ahead" } else { "behind" };
        let seconds = ahead.unsigned_abs() / 1000;
        let is_off = ahead.unsigned_abs() > MAX_SKEW_MS;
        is_off.then(|| format!("that of {} is {seconds} s {way}", MemberId(one.id)))
    });
    differ.collect::<Vec<String>>().join(", ")
}

#[cfg(test)]
#[path = "clock_skew_tests.rs"]
mod tests;
