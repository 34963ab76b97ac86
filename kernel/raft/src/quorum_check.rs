//! Voice: whether a leader speaks. One that no majority answers, or that can commit nothing
//! although it is answered, falls silent, so that the others miss it and elect another.
//!
//! *Flow*: while this member leads, the [monitor](super::monitor) looks once for each beat. Silence
//! lasts long enough for an election; then it speaks again for a moment, in case that nobody can
//! take its place. *Guarantees*: a leader whose answers are lost is replaced almost as quickly as a
//! dead one, and a little later one whose entries get lost although its beats do not. *Caveats*:
//! looks are counted and not time, so a process that was stopped does not take its own absence for
//! that of the others.

use std::time::Duration;

use openraft::alias::InstantOf;

use super::types::TypeConfig;

/// How many times the longest election time-out a silence lasts: the others have to miss the leader
/// first, and then to agree on one of them.
const SILENCE: u32 = 3;
/// How many of them entries may wait for a majority that answers: a disk may be slow.
const STUCK: u32 = 10;

/// What is known of the log of a leader.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub(crate) struct Seen {
    /// When the newest message was sent that a majority has answered.
    pub(crate) answered: Option<InstantOf<TypeConfig>>,
    /// The last entry, if there is one.
    pub(crate) last: Option<u64>,
    /// The last that is committed.
    pub(crate) committed: Option<u64>,
}

/// The voice of one term.
#[derive(Debug)]
pub(crate) struct Voice {
    /// Looks in the longest election time-out.
    patience: u32,
    seen: Seen,
    /// Looks since a majority answered, or since the last silence.
    unanswered: u32,
    /// Looks since a majority answered.
    unheard: u32,
    /// Looks since something was committed, with entries that wait.
    stuck: u32,
    /// Looks that are left of a silence.
    silent: u32,
    /// Whether the last look began a silence because nothing was committed.
    gives_way: bool,
}

impl Voice {
    /// Begins with a term; there is a look for each beat.
    pub(crate) fn new(beat: Duration, election: Duration) -> Self {
        let looks = election.as_micros().div_ceil(beat.as_micros().max(1));
        Self {
            patience: u32::try_from(looks).unwrap_or(u32::MAX).max(1),
            seen: Seen::default(),
            unanswered: 0,
            unheard: 0,
            stuck: 0,
            silent: 0,
            gives_way: false,
        }
    }

    /// Looks once; says whether the leader may speak until the next look.
    pub(crate) fn look(&mut self, now: Seen) -> bool {
        let is_answered = now.answered != self.seen.answered;
        let has_moved = now.committed != self.seen.committed || now.committed >= now.last;
        self.seen = now;
        self.unanswered += 1;
        self.unheard = self.unheard.saturating_add(1);
        self.stuck += 1;
        if is_answered {
            (self.unanswered, self.unheard) = (0, 0);
        }
        if has_moved {
            self.stuck = 0;
        }
        self.gives_way = false;
        if self.silent > 0 {
            self.silent -= 1;
            (self.unanswered, self.stuck) = (0, 0);
        } else if self.unanswered >= self.patience || self.stuck >= self.patience * STUCK {
            self.silent = self.patience * SILENCE;
            self.gives_way = self.unanswered < self.patience;
        }
        self.silent == 0
    }

    /// Says whether it has just fallen silent although it was answered, since nothing is committed.
    pub(crate) fn gives_way(&self) -> bool {
        self.gives_way
    }

    /// Says whether no majority has answered for so long that another may lead by now.
    pub(crate) fn is_forsaken(&self) -> bool {
        self.unheard >= self.patience * SILENCE
    }
}

#[cfg(test)]
mod tests {
    use openraft::type_config::TypeConfigExt as _;

    use super::*;

    const BEAT: Duration = Duration::from_millis(50);
    const ELECTION: Duration = Duration::from_millis(400);

    /// Looks so many times; gives the looks at which the voice came or went.
    fn turns(voice: &mut Voice, looks: u32, seen: impl Fn(u32) -> Seen) -> Vec<(u32, bool)> {
        let mut speaks = true;
        let mut turns = Vec::new();
        for look in 1..=looks {
            let now = voice.look(seen(look));
            if now != speaks {
                turns.push((look, now));
            }
            speaks = now;
        }
        turns
    }

    #[tokio::test(start_paused = true)]
    async fn a_leader_that_nobody_answers_is_silent_for_an_election_and_then_tries_again() {
        let mut voice = Voice::new(BEAT, ELECTION);
        let turned = turns(&mut voice, 64, |_| Seen::default());
        assert_eq!(turned, [(8, false), (32, true), (40, false), (64, true)]);
        assert!(voice.is_forsaken());
        let start = TypeConfig::now();
        let answered = Seen {
            answered: Some(start),
            ..Seen::default()
        };
        assert!(voice.look(answered) && !voice.is_forsaken());
    }

    #[tokio::test(start_paused = true)]
    async fn a_leader_that_commits_or_has_nothing_to_commit_is_never_silent() {
        let start = TypeConfig::now();
        let mut voice = Voice::new(BEAT, ELECTION);
        let idle = |look| Seen {
            answered: Some(start + BEAT * look),
            last: Some(7),
            committed: Some(7),
        };
        assert_eq!(turns(&mut voice, 500, idle), []);
        let slow = |look| Seen {
            last: Some(1000),
            committed: Some(7 + u64::from(look / 60)),
            ..idle(look)
        };
        assert_eq!(turns(&mut voice, 500, slow), []);
        let stuck = |look| Seen {
            last: Some(1001),
            ..idle(look)
        };
        assert_eq!(turns(&mut voice, 81, stuck), [(81, false)]);
        assert!(voice.gives_way());
        assert_eq!(
            turns(&mut voice, 39, |look| stuck(81 + look)),
            [(1, false), (24, true)]
        );
        assert!(!voice.gives_way());
        assert!(!voice.is_forsaken());
    }
}
