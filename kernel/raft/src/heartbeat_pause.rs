//! Pauses the heartbeats of a leader that has no quorum or cannot commit, so that the others elect
//! a new one.
//!
//! *Flow*: the leader's [monitor](super::monitor) ticks once per heartbeat interval. A pause lasts
//! long enough for an election. Heartbeats then resume briefly, in case no other member can take
//! over. *Guarantees*: a leader whose responses are lost is replaced almost as fast as a dead one.
//! One that loses only entries is replaced a little later. *Caveats*: it counts ticks rather than
//! time, so a suspended process does not mistake its own pause for a lost quorum.

use std::time::Duration;

use openraft::alias::InstantOf;

use super::types::TypeConfig;

/// The length of a pause in election timeouts. The others must first time out, then hold an
/// election.
const PAUSE_TIMEOUTS: u32 = 3;
/// How many election timeouts entries may stay uncommitted despite a quorum, since a disk may be
/// slow.
const STUCK_TIMEOUTS: u32 = 10;

/// A leader's replication progress.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub(crate) struct LeaderProgress {
    /// When the latest message that a quorum acknowledged was sent.
    pub(crate) answered: Option<InstantOf<TypeConfig>>,
    /// The last entry, if there is one.
    pub(crate) last: Option<u64>,
    /// The last that is committed.
    pub(crate) committed: Option<u64>,
}

/// The quorum check of one term.
#[derive(Debug)]
pub(crate) struct QuorumCheck {
    /// Ticks per maximum election timeout.
    timeout_ticks: u32,
    progress: LeaderProgress,
    /// Ticks since a quorum responded or the last pause ended.
    unanswered: u32,
    /// Ticks since a quorum responded.
    since_quorum: u32,
    /// Ticks without a commit while entries are pending.
    stuck: u32,
    /// Remaining ticks of the current pause.
    paused: u32,
    /// Whether the last tick began a pause because nothing was committed.
    is_stuck: bool,
}

impl QuorumCheck {
    /// Starts a term's check, with one tick per heartbeat.
    pub(crate) fn new(beat: Duration, election: Duration) -> Self {
        let ticks = election.as_micros().div_ceil(beat.as_micros().max(1));
        Self {
            timeout_ticks: u32::try_from(ticks).unwrap_or(u32::MAX).max(1),
            progress: LeaderProgress::default(),
            unanswered: 0,
            since_quorum: 0,
            stuck: 0,
            paused: 0,
            is_stuck: false,
        }
    }

    /// Advances one tick. Returns whether the leader may send until the next.
    pub(crate) fn tick(&mut self, now: LeaderProgress) -> bool {
        let is_answered = now.answered != self.progress.answered;
        let has_moved = now.committed != self.progress.committed || now.committed >= now.last;
        self.progress = now;
        self.unanswered += 1;
        self.since_quorum = self.since_quorum.saturating_add(1);
        self.stuck += 1;
        if is_answered {
            (self.unanswered, self.since_quorum) = (0, 0);
        }
        if has_moved {
            self.stuck = 0;
        }
        self.is_stuck = false;
        if self.paused > 0 {
            self.paused -= 1;
            (self.unanswered, self.stuck) = (0, 0);
        } else if self.unanswered >= self.timeout_ticks
            || self.stuck >= self.timeout_ticks * STUCK_TIMEOUTS
        {
            self.paused = self.timeout_ticks * PAUSE_TIMEOUTS;
            self.is_stuck = self.unanswered < self.timeout_ticks;
        }
        self.paused == 0
    }

    /// Whether a pause has just begun because nothing commits despite a quorum.
    pub(crate) fn is_stuck(&self) -> bool {
        self.is_stuck
    }

    /// Whether the quorum has been lost for long enough that another leader may exist.
    pub(crate) fn has_lost_quorum(&self) -> bool {
        self.since_quorum >= self.timeout_ticks * PAUSE_TIMEOUTS
    }
}

#[cfg(test)]
mod tests {
    use openraft::type_config::TypeConfigExt as _;

    use super::*;

    const BEAT: Duration = Duration::from_millis(50);
    const ELECTION: Duration = Duration::from_millis(400);

    /// Runs `ticks` ticks and returns those at which sending paused or resumed.
    fn transitions(
        check: &mut QuorumCheck,
        ticks: u32,
        progress: impl Fn(u32) -> LeaderProgress,
    ) -> Vec<(u32, bool)> {
        let mut speaks = true;
        let mut transitions = Vec::new();
        for tick in 1..=ticks {
            let now = check.tick(progress(tick));
            if now != speaks {
                transitions.push((tick, now));
            }
            speaks = now;
        }
        transitions
    }

    #[tokio::test(start_paused = true)]
    async fn a_leader_without_a_quorum_pauses_for_an_election_and_then_retries() {
        let mut check = QuorumCheck::new(BEAT, ELECTION);
        let turned = transitions(&mut check, 64, |_| LeaderProgress::default());
        assert_eq!(turned, [(8, false), (32, true), (40, false), (64, true)]);
        assert!(check.has_lost_quorum());
        let start = TypeConfig::now();
        let answered = LeaderProgress {
            answered: Some(start),
            ..LeaderProgress::default()
        };
        assert!(check.tick(answered) && !check.has_lost_quorum());
    }

    #[tokio::test(start_paused = true)]
    async fn a_committing_or_idle_leader_never_pauses() {
        let start = TypeConfig::now();
        let mut check = QuorumCheck::new(BEAT, ELECTION);
        let idle = |tick| LeaderProgress {
            answered: Some(start + BEAT * tick),
            last: Some(7),
            committed: Some(7),
        };
        assert_eq!(transitions(&mut check, 500, idle), []);
        let slow = |tick| LeaderProgress {
            last: Some(1000),
            committed: Some(7 + u64::from(tick / 60)),
            ..idle(tick)
        };
        assert_eq!(transitions(&mut check, 500, slow), []);
        let stuck = |tick| LeaderProgress {
            last: Some(1001),
            ..idle(tick)
        };
        assert_eq!(transitions(&mut check, 81, stuck), [(81, false)]);
        assert!(check.is_stuck());
        assert_eq!(
            transitions(&mut check, 39, |tick| stuck(81 + tick)),
            [(1, false), (24, true)]
        );
        assert!(!check.is_stuck());
        assert!(!check.has_lost_quorum());
    }
}
