//! The roll: which agents are there, as the leader of one term was told.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use kelson_model::id::{AgentId, Index};
use kelson_proto::v1;
use tokio::time::Instant;

use crate::attendance::spread::Spread;
use crate::sessions::SessionId;

/// The agents of a cluster in one term.
///
/// *Guarantees:* an agent is overdue when nobody has told of it for the whole patience, counted
/// from the last heartbeat at the earliest; from then on it is not taken back before its fate is
/// known. *Caveats:* costs follow what changes: a member says one word for all its agents, and
/// they are looked at one by one only when it falls silent.
#[derive(Debug)]
pub(crate) struct Roll {
    /// The term that it is about.
    pub(crate) term: u64,
    here: BTreeMap<AgentId, Here>,
    /// How many of these each member has.
    counts: BTreeMap<u64, usize>,
    pub(super) spread: Spread,
    tellers: BTreeMap<u64, Teller>,
    missing: BTreeMap<AgentId, Missing>,
    /// Those that are missed and not overdue yet, by when they were heard of.
    by_time: BTreeSet<(Instant, AgentId)>,
}

#[derive(Debug, Clone, Copy)]
struct Here {
    session: SessionId,
    via: u64,
}

/// A member that tells of agents.
#[derive(Debug, Clone, Copy)]
struct Teller {
    number: u64,
    heard: Instant,
}

#[derive(Debug, Clone, Copy)]
struct Missing {
    session: SessionId,
    heard: Instant,
    is_overdue: bool,
}

impl Roll {
    /// Nobody has told anything yet.
    pub(crate) fn new(term: u64) -> Self {
        Self {
            term,
            here: BTreeMap::new(),
            counts: BTreeMap::new(),
            spread: Spread::default(),
            tellers: BTreeMap::new(),
            missing: BTreeMap::new(),
            by_time: BTreeSet::new(),
        }
    }

    /// Takes what a member tells; false where it does not follow what it told before, and
    /// everything is needed.
    pub(crate) fn take(&mut self, heard: &v1::HeardAgents, now: Instant) -> bool {
        let before = self.tellers.get(&heard.member).copied();
        if heard.number != 1 && before.is_none_or(|before| before.number + 1 != heard.number) {
            return false;
        }
        if heard.number == 1
            && let Some(before) = before
        {
            self.miss_all_of(heard.member, before.heard);
        }
        let teller = Teller {
            number: heard.number,
            heard: now,
        };
        self.tellers.insert(heard.member, teller);
        for came in &heard.came {
            let session = SessionId {
                since: Index(came.since),
                number: came.session,
            };
            self.come(AgentId(came.agent), session, heard.member);
        }
        for went in &heard.went {
            let agent = AgentId(went.agent);
            let session = SessionId {
                since: Index(went.since),
                number: went.session,
            };
            let silent = Duration::from_millis(u64::from(went.silent_ms));
            let is_here = |here: &Here| here.via == heard.member && here.session == session;
            if self.here.get(&agent).is_some_and(is_here) {
                self.strike(agent);
                self.miss(agent, session, now.checked_sub(silent).unwrap_or(now));
            }
        }
        true
    }

    fn come(&mut self, agent: AgentId, session: SessionId, via: u64) {
        if let Some(missing) = self.missing.get(&agent) {
            let is_too_late = missing.is_overdue && missing.session.since == session.since;
            if missing.session > session || is_too_late {
                return;
            }
            self.by_time.remove(&(missing.heard, agent));
            self.missing.remove(&agent);
        }
        if self.here.get(&agent).is_none_or(|it| session >= it.session) {
            self.strike(agent);
            self.here.insert(agent, Here { session, via });
            *self.counts.entry(via).or_default() += 1;
        }
    }

    /// The agent is at no member any more.
    fn strike(&mut self, agent: AgentId) {
        let here = self.here.remove(&agent);
        if let Some(count) = here.and_then(|here| self.counts.get_mut(&here.via)) {
            *count -= 1;
        }
    }

    fn miss(&mut self, agent: AgentId, session: SessionId, heard: Instant) {
        let missing = Missing {
            session,
            heard,
            is_overdue: false,
        };
        if let Some(before) = self.missing.insert(agent, missing) {
            self.by_time.remove(&(before.heard, agent));
        }
        self.by_time.insert((heard, agent));
    }

    fn miss_all_of(&mut self, member: u64, heard: Instant) {
        let of_it = self.here.iter().filter(|(_, here)| here.via == member);
        let lost: Vec<(AgentId, SessionId)> = of_it.map(|(id, here)| (*id, here.session)).collect();
        for (agent, session) in lost {
            self.strike(agent);
            self.miss(agent, session, heard);
        }
    }

    /// By the log this agent is ready since this entry: it is missed from now on where nobody has
    /// told of it.
    pub(crate) fn expect(&mut self, agent: AgentId, since: Index, now: Instant) {
        let here = self.here.get(&agent).map(|here| here.session.since);
        let missing = self
            .missing
            .get(&agent)
            .map(|missing| missing.session.since);
        if here.max(missing).is_none_or(|known| known < since) {
            self.strike(agent);
            self.miss(agent, SessionId { since, number: 0 }, now);
        }
    }

    /// Whether an agent is there with this session, and the log still counts those `since` then;
    /// else the session is forgotten.
    pub(crate) fn confirm(
        &mut self,
        agent: AgentId,
        session: SessionId,
        since: Option<Index>,
    ) -> bool {
        let here = self.here.get(&agent).map(|here| here.session);
        let is_newest = here == Some(session);
        let counts = since == Some(session.since);
        if is_newest && !counts {
            self.strike(agent);
        }
        is_newest && counts
    }

    /// The agents of which nobody has told for that long, each once.
    pub(crate) fn overdue(
        &mut self,
        now: Instant,
        patience: Duration,
    ) -> Vec<(AgentId, SessionId)> {
        let is_over = |heard: Instant| now.saturating_duration_since(heard) >= patience;
        let silent = self.tellers.iter().filter(|(_, one)| is_over(one.heard));
        let silent: Vec<(u64, Instant)> = silent.map(|(id, one)| (*id, one.heard)).collect();
        for (member, heard) in silent {
            self.tellers.remove(&member);
            self.miss_all_of(member, heard);
        }
        let mut overdue = Vec::new();
        while let Some((heard, agent)) = self.by_time.first().copied()
            && is_over(heard)
        {
            self.by_time.pop_first();
            if let Some(missing) = self.missing.get_mut(&agent) {
                missing.is_overdue = true;
                overdue.push((agent, missing.session));
            }
        }
        overdue
    }

    /// What became of an agent that was overdue is in the log.
    pub(crate) fn settle(&mut self, agent: AgentId, session: SessionId) {
        if self.is_overdue(agent, session) {
            self.missing.remove(&agent);
        }
    }

    /// It could not be written: the agent is missed from now on, and may come back.
    pub(crate) fn spare(&mut self, agent: AgentId, session: SessionId, now: Instant) {
        if self.is_overdue(agent, session) {
            self.miss(agent, session, now);
        }
    }

    fn is_overdue(&self, agent: AgentId, session: SessionId) -> bool {
        let missing = self.missing.get(&agent);
        missing.is_some_and(|missing| missing.is_overdue && missing.session == session)
    }

    /// When the next agent is overdue, if nobody tells anything until then.
    pub(crate) fn next(&self, patience: Duration) -> Option<Instant> {
        let missing = self.by_time.first().map(|(heard, _)| *heard);
        let tellers = self.tellers.values().map(|one| one.heard).min();
        let first = [missing, tellers].into_iter().flatten().min()?;
        Some(first + patience)
    }

    /// How many agents are there or missed.
    pub(crate) fn count(&self) -> usize {
        self.here.len() + self.missing.len()
    }

    /// How many are attached to this member.
    pub(crate) fn count_of(&self, member: u64) -> usize {
        self.counts.get(&member).copied().unwrap_or_default()
    }

    /// The member that an agent is attached to.
    pub(crate) fn via(&self, agent: AgentId) -> Option<u64> {
        Some(self.here.get(&agent)?.via)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const PATIENCE: Duration = Duration::from_secs(11);

    fn secs(count: u64) -> Duration {
        Duration::from_secs(count)
    }

    fn id(since: u64, number: u64) -> SessionId {
        let since = Index(since);
        SessionId { since, number }
    }

    /// What a member tells: agents, since when their sessions count, and the numbers of these.
    fn word(
        member: u64,
        number: u64,
        came: &[(u64, u64, u64)],
        went: &[(u64, u64, u64, u32)],
    ) -> v1::HeardAgents {
        let came = came.iter().map(|(agent, since, session)| v1::CameAgent {
            agent: *agent,
            since: *since,
            session: *session,
        });
        let went = went
            .iter()
            .map(|(agent, since, session, silent_ms)| v1::WentAgent {
                agent: *agent,
                since: *since,
                session: *session,
                silent_ms: *silent_ms,
            });
        v1::HeardAgents {
            member,
            term: 1,
            number,
            came: came.collect(),
            went: went.collect(),
        }
    }

    fn one(agent: u64, since: u64, number: u64) -> Vec<(AgentId, SessionId)> {
        vec![(AgentId(agent), id(since, number))]
    }

    #[test]
    fn an_agent_is_overdue_a_patience_after_its_last_heartbeat_and_once() {
        let (mut roll, begin) = (Roll::new(1), Instant::now());
        let came = word(2, 1, &[(7, 70, 1), (8, 80, 1)], &[]);
        assert!(roll.take(&came, begin));
        assert_eq!(roll.via(AgentId(7)), Some(2));
        // It was last heard of two seconds before its member says that it is gone.
        let went = word(2, 2, &[], &[(7, 70, 1, 2000)]);
        assert!(roll.take(&went, begin + secs(5)));
        assert_eq!(roll.next(PATIENCE), Some(begin + secs(3) + PATIENCE));
        assert!(roll.take(&word(2, 3, &[], &[]), begin + secs(13)));
        assert!(roll.overdue(begin + secs(13), PATIENCE).is_empty());
        assert_eq!(roll.overdue(begin + secs(14), PATIENCE), one(7, 70, 1));
        assert!(roll.overdue(begin + secs(14), PATIENCE).is_empty());
    }

    #[test]
    fn all_agents_of_a_member_that_falls_silent_are_overdue_but_those_that_went_elsewhere() {
        let (mut roll, begin) = (Roll::new(1), Instant::now());
        let came = word(2, 1, &[(7, 70, 1), (8, 80, 1)], &[]);
        assert!(roll.take(&came, begin));
        assert!(roll.take(&word(3, 1, &[(8, 80, 2)], &[]), begin + secs(9)));
        assert!(roll.confirm(AgentId(8), id(80, 2), Some(Index(80))));
        // What is said of its old session comes late, from whomever.
        assert!(roll.take(&word(3, 2, &[], &[(8, 80, 1, 0)]), begin + secs(9)));
        assert!(roll.take(&word(4, 1, &[(8, 80, 1)], &[]), begin + secs(9)));
        assert!(!roll.confirm(AgentId(8), id(80, 1), Some(Index(80))));
        assert_eq!([2, 3, 4].map(|member| roll.count_of(member)), [1, 1, 0]);
        assert_eq!(roll.overdue(begin + secs(11), PATIENCE), one(7, 70, 1));
        assert_eq!(roll.via(AgentId(8)), Some(3));
        assert_eq!((roll.count_of(2), roll.count()), (0, 2));
    }

    #[test]
    fn who_is_overdue_comes_back_only_by_the_log_or_when_it_is_spared() {
        let (mut roll, begin) = (Roll::new(1), Instant::now());
        roll.expect(AgentId(7), Index(70), begin);
        roll.expect(AgentId(8), Index(80), begin);
        assert_eq!(roll.overdue(begin + PATIENCE, PATIENCE).len(), 2);
        let came = word(2, 1, &[(7, 70, 3), (8, 81, 1)], &[]);
        assert!(roll.take(&came, begin + PATIENCE));
        assert!(!roll.confirm(AgentId(7), id(70, 3), Some(Index(70))));
        assert!(roll.confirm(AgentId(8), id(81, 1), Some(Index(81))));
        roll.spare(AgentId(7), id(70, 0), begin + PATIENCE);
        let again = word(2, 2, &[(7, 70, 4)], &[]);
        assert!(roll.take(&again, begin + PATIENCE));
        assert!(roll.confirm(AgentId(7), id(70, 4), Some(Index(70))));
        let later = begin + PATIENCE + secs(1);
        assert!(roll.overdue(later, PATIENCE).is_empty());
        // The log has moved on before it was told of this session.
        let late = word(2, 3, &[(7, 70, 5)], &[]);
        assert!(roll.take(&late, later));
        assert!(!roll.confirm(AgentId(7), id(70, 5), Some(Index(99))));
        assert_eq!(roll.via(AgentId(7)), None);
    }

    #[test]
    fn what_does_not_follow_is_not_taken_and_everything_begins_anew() {
        let (mut roll, begin) = (Roll::new(1), Instant::now());
        assert!(!roll.take(&word(2, 5, &[(7, 70, 1)], &[]), begin));
        let both = word(2, 1, &[(7, 70, 1), (8, 80, 1)], &[]);
        assert!(roll.take(&both, begin));
        assert!(!roll.take(&word(2, 3, &[], &[]), begin));
        // It was started again, and only one of the agents is back.
        assert!(roll.take(&word(2, 1, &[(7, 71, 1)], &[]), begin + secs(1)));
        assert_eq!(roll.overdue(begin + PATIENCE, PATIENCE), one(8, 80, 1));
        // The log knows a session that nobody has told of.
        roll.expect(AgentId(7), Index(71), begin);
        assert_eq!(roll.via(AgentId(7)), Some(2));
        roll.expect(AgentId(7), Index(72), begin);
        assert_eq!(roll.via(AgentId(7)), None);
    }
}
