//! Drives a rolling upgrade of the cluster. The leader reports the healthy members for each step,
//! and steps down before its own upgrade.

use std::sync::Arc;
use std::time::Duration;

use kelson_model::id::{Digest, MemberId};
use kelson_state::State;
use kelson_state::command::{AdvanceUpgrade, ChangeUpgrade, Command};
use kelson_state::upgrade::{UpgradePlan, plan_upgrade};
use parking_lot::{Mutex, MutexGuard};
use tokio::time::{Instant, sleep};
use tracing::{info, warn};

use crate::handle::leader_term::{LeaderLoopResult, LeaderTerm};
use crate::handle::proposals::SubmitError;
use kelson_kernel_raft::{MAX_CAUGHT_UP_LAG, MemberView, Role};

/// Polling interval. A pass writes at most one entry, however many nodes have reported.
const POLL_INTERVAL: Duration = Duration::from_millis(250);
/// Watchdog deadline for one pass.
const WATCHDOG_DEADLINE: Duration = Duration::from_secs(60);
/// The upgrade halts if this member is still the leader after this many transfers.
const MAX_TRANSFERS: usize = 4;
/// Delay between transfers. A failed one costs an election, during which nothing commits.
const TRANSFER_BACKOFF: Duration = Duration::from_secs(15);

/// A shared count of leadership transfers. It outlives terms, since each attempt ends one.
#[derive(Debug, Clone, Default)]
pub(crate) struct TransferAttempts(Arc<Mutex<Attempts>>);

#[derive(Debug, Default)]
struct Attempts {
    /// The specification being counted. `None` if there is none or it is halted.
    spec: Option<Digest>,
    count: usize,
    last: Option<Instant>,
}

/// The action of a leader that is next to be upgraded.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum TransferAction {
    TransferTo(MemberId),
    Halt,
}

impl TransferAttempts {
    fn lock(&self) -> MutexGuard<'_, Attempts> {
        self.0.lock()
    }

    /// Resets the count when the specification changes or the upgrade halts.
    fn reset_if_changed(&self, planned: &UpgradePlan) {
        let upgrade = &planned.upgrade;
        let spec = upgrade.spec.clone().filter(|_| upgrade.halt.is_none());
        let mut attempts = self.lock();
        if attempts.spec != spec {
            (attempts.spec, attempts.count) = (spec, 0);
        }
    }

    /// Picks successors round-robin and counts the attempt. `None` means wait.
    fn due(&self, successors: &[MemberId], now: Instant) -> Option<TransferAction> {
        let mut attempts = self.lock();
        let successor = *successors.iter().cycle().nth(attempts.count)?;
        if attempts
            .last
            .is_some_and(|last| now < last + TRANSFER_BACKOFF)
        {
            return None;
        }
        if attempts.count >= MAX_TRANSFERS {
            return Some(TransferAction::Halt);
        }
        attempts.count += 1;
        attempts.last = Some(now);
        Some(TransferAction::TransferTo(successor))
    }
}

/// The leader loop that reconciles the Cluster object.
///
/// *Guarantees:* `apply` decides each step and stores the progress, so the next leader resumes.
/// Nothing is written unless a step is due. The upgrade halts if no other member takes over and
/// stays the leader. *Caveats:* it sleeps while there is no Cluster.
pub(crate) async fn run_upgrade(
    leader_term: LeaderTerm,
    transfers: TransferAttempts,
) -> LeaderLoopResult {
    let watchdog = leader_term.watchdog().register("upgrade");
    let mut view = leader_term.watch();
    let own = leader_term.member().id();
    let mut guard = RestartGuard::default();
    loop {
        watchdog.waiting("for its next look at the Cluster", None);
        sleep(POLL_INTERVAL).await;
        if view.wait_for(State::has_upgrades).await.is_err() {
            return Ok(());
        }
        watchdog.working("looks at the programs of machines", WATCHDOG_DEADLINE);
        let state = leader_term.state();
        let members = leader_term.member().members();
        let plan = |observed: &AdvanceUpgrade| plan_upgrade(&state, observed, leader_term.now());
        let Some((observed, planned)) = guard.check(own, &members, plan) else {
            continue;
        };
        transfers.reset_if_changed(&planned);
        let is_at_rest = state.is_upgrade_idle();
        let proposed = if planned.changes(&state) {
            leader_term
                .propose(planned.command(observed))
                .await
                .map(drop)
        } else if let Some(due) = transfers.due(&planned.successors, Instant::now()) {
            step_down(&leader_term, observed.leader, due).await
        } else if is_at_rest {
            let seen = state.index;
            drop(state);
            watchdog.waiting("for an entry", None);
            if view.wait_for(|state| state.index > seen).await.is_err() {
                return Ok(());
            }
            continue;
        } else {
            continue;
        };
        match proposed {
            Ok(()) => {}
            Err(error) if error.has_stopped() => return Ok(()),
            Err(error) => warn!(%error, "cannot advance the upgrade yet"),
        }
    }
}

async fn step_down(
    leader_term: &LeaderTerm,
    own: MemberId,
    due: TransferAction,
) -> Result<(), SubmitError> {
    match due {
        TransferAction::TransferTo(successor) => {
            info!(%successor, "transferring leadership before this member is upgraded");
            if let Err(error) = leader_term.member().transfer(successor.0).await {
                warn!(%error, "this member remains the leader for now");
            }
            Ok(())
        }
        TransferAction::Halt => {
            let why =
                format!("{own} is still the leader after {MAX_TRANSFERS} leadership transfers");
            let halt = Command::ChangeUpgrade(Box::new(ChangeUpgrade::Halt(why)));
            leader_term.propose(halt).await.map(drop)
        }
    }
}

/// Requires two passes before a member restarts. By the second, the other members must have the
/// whole log as of the first, including the entry that made the restart due. Nothing else reveals a
/// stalled log in a quiet cluster, where it lags by only a few entries.
#[derive(Debug, Default)]
struct RestartGuard {
    /// The member that the previous pass would have restarted, and the last log index then.
    needed: Option<(MemberId, u64)>,
}

impl RestartGuard {
    /// Returns the observed members and the resulting plan, or `None` if a second pass is needed.
    fn check(
        &mut self,
        leader: u64,
        members: &[MemberView],
        plan: impl FnOnce(&AdvanceUpgrade) -> UpgradePlan,
    ) -> Option<(AdvanceUpgrade, UpgradePlan)> {
        let needed = self.needed.take();
        let observed = observe(leader, members, needed);
        let planned = plan(&observed);
        let checked = needed.map(|(restarting, _)| restarting);
        let unchecked = planned
            .released_member
            .filter(|restarting| Some(*restarting) != checked);
        self.needed = unchecked.map(|restarting| (restarting, last_index(leader, members)));
        unchecked.is_none().then_some((observed, planned))
    }
}

/// The last entry of the leader's log.
fn last_index(leader: u64, members: &[MemberView]) -> u64 {
    let own = members.iter().find(|member| member.id == leader);
    own.and_then(|own| own.matched).unwrap_or_default()
}

/// Lists the reachable, caught-up voters. `needed` is a member about to restart and an index that
/// the others must have.
fn observe(leader: u64, members: &[MemberView], needed: Option<(MemberId, u64)>) -> AdvanceUpgrade {
    let last = last_index(leader, members);
    let is_present = |member: &&MemberView| {
        let needed = needed.filter(|(restarting, _)| restarting.0 != member.id);
        let min_index = needed.map_or(0, |(_, index)| index);
        let min_index = min_index.max(last.saturating_sub(MAX_CAUGHT_UP_LAG));
        member.role == Role::Voter
            && member.is_reachable == Some(true)
            && member.matched.is_some_and(|matched| matched >= min_index)
    };
    let present = members.iter().filter(is_present);
    AdvanceUpgrade {
        leader: MemberId(leader),
        present: present.map(|member| MemberId(member.id)).collect(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn transfers_rotate_with_backoff_then_halt_and_reset() {
        let transfers = TransferAttempts::default();
        let mut planned = UpgradePlan::default();
        planned.upgrade.spec = Some(Digest::of(b"cluster"));
        let others = [MemberId(2), MemberId(3)];
        let mut now = Instant::now();
        for asked in [2, 3, 2, 3].map(MemberId) {
            transfers.reset_if_changed(&planned);
            assert_eq!(transfers.due(&[], now), None, "while one is away");
            assert_eq!(
                transfers.due(&others, now),
                Some(TransferAction::TransferTo(asked))
            );
            assert_eq!(transfers.due(&others, now + POLL_INTERVAL), None);
            now += TRANSFER_BACKOFF;
        }
        assert_eq!(transfers.due(&others, now), Some(TransferAction::Halt));
        for halt in [Some("it still leads".to_owned()), None] {
            planned.upgrade.halt = halt;
            transfers.reset_if_changed(&planned);
        }
        assert_eq!(
            transfers.due(&others, now),
            Some(TransferAction::TransferTo(MemberId(2)))
        );
    }

    #[test]
    fn no_member_restarts_while_the_log_of_another_is_stalled() {
        let mut guard = RestartGuard::default();
        // The member that a pass restarts, given these last indexes. The second may restart if all
        // are healthy.
        let mut check = |is_prepared: bool, [first, second, third]: [u64; 3]| {
            let members = [(1, first), (2, second), (3, third)].map(|(id, matched)| MemberView {
                id,
                address: String::new(),
                role: Role::Voter,
                matched: Some(matched),
                is_leader: id == 1,
                is_reachable: Some(true),
                clock_ahead: None,
            });
            let plan = |observed: &AdvanceUpgrade| UpgradePlan {
                released_member: (is_prepared && observed.present.len() == 3)
                    .then_some(MemberId(2)),
                ..UpgradePlan::default()
            };
            let seen = guard.check(1, &members, plan);
            seen.and_then(|(_, planned)| planned.released_member)
        };
        // The third member's disk hangs while the second downloads and reports that in entry 18.
        assert_eq!(check(false, [17, 17, 17]), None);
        for _ in 0..4 {
            assert_eq!(check(true, [18, 18, 17]), None);
        }
        // It recovers. In a busy cluster, it need not have the entries since the previous pass.
        assert_eq!(check(true, [30, 30, 25]), None);
        assert_eq!(check(true, [40, 40, 35]), Some(MemberId(2)));
    }
}
