//! What each step waits for. That follows from how its neighbours stand, and not from what they
//! wait for in turn: one that has a step is waited for, whether or not its own turn has come.

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::ops::Bound::{Excluded, Unbounded};

use kelson_model::lifecycle::Condition;
use kelson_model::object::{Health, Namespace};

use super::members::{Member, Members, State};
use crate::order::{Part, Rank, depths};

/// What a step waits for.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Wait {
    /// For another member.
    For(usize, Link),
    /// A removal, as long as the manifest of this member depends on the object.
    NeededBy(usize),
    /// A hook, for the end of its run for an earlier revision.
    OwnRun,
    /// For a registry or a download.
    Download,
    /// A hook, for a failure that need never come.
    Failure,
    /// It would be its turn, and the windows of its source are closed.
    Window,
}

/// Why one member waits for another.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Link {
    /// The other's rank or wave comes first.
    Order,
    /// It depends on the other.
    Needs,
    /// The other depends on it.
    UsedBy,
    /// The other waits for a download, and the source applies all or nothing.
    Atomic,
}

/// When a step is likely to have its turn, for showing an order.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Turn {
    Change(Option<Rank>, usize),
    Removal(Reverse<i32>, usize),
    Last(Option<Rank>, usize),
}

/// The wait and the turn of every member, by its place.
#[derive(Debug)]
pub(super) struct Waits(Vec<(Option<Wait>, Turn)>);

impl Waits {
    pub(super) fn new(members: &Members<'_>, is_closed: bool, is_atomic: bool) -> Self {
        let is_delayed = |it: &Member<'_>| it.delay.is_some() && it.rank != Some(Rank::OnFailure);
        let delayed = members.iter().find(|(_, it)| is_atomic && is_delayed(it));
        let delayed = delayed.map(|(at, _)| Wait::For(at, Link::Atomic));
        let gate = is_closed.then_some(Wait::Window).or(delayed);
        let open = Open::new(members);
        let pending = |(on, _): &(usize, Condition)| {
            let other = members.get(*on)?;
            other.state.is_pending().then_some(*on)
        };
        let needs = members.iter().map(|(_, member)| {
            let needs = member.needs.iter().filter_map(pending);
            needs.collect::<Vec<usize>>()
        });
        let change_depths = depths(&needs.collect::<Vec<_>>());
        let all = members.iter().map(|(at, member)| {
            let depth = |depths: &[Option<usize>]| depths.get(at).copied().flatten().unwrap_or(0);
            if member.state == State::Goes {
                let wave = Reverse(member.accepted_wave());
                let turn = Turn::Removal(wave, depth(&open.removal_depths));
                return (open.of_removal(at, member).or(gate), turn);
            }
            let turn = match member.rank {
                Some(Rank::After(_) | Rank::OnFailure) => Turn::Last,
                Some(Rank::Wave(..)) | None => Turn::Change,
            };
            let gate = gate.filter(|_| member.rank != Some(Rank::OnFailure));
            let wait = member
                .state
                .is_pending()
                .then(|| open.of_change(member).or(gate));
            (wait.flatten(), turn(member.rank, depth(&change_depths)))
        });
        let mut waits = Self(all.collect());
        if !waits.has_failed(members, open.ranks.keys().next().copied()) {
            for ((_, member), (wait, _)) in members.iter().zip(&mut waits.0) {
                if member.rank == Some(Rank::OnFailure) && member.state.is_pending() {
                    *wait = Some(Wait::Failure);
                }
            }
        }
        waits
    }

    /// What the step of a member waits for; `None`: it has none, or it is its turn.
    pub(super) fn of(&self, at: usize) -> Option<Wait> {
        self.0.get(at)?.0
    }

    pub(super) fn turn(&self, at: usize) -> Option<Turn> {
        self.0.get(at).map(|(_, turn)| *turn)
    }

    /// Whether the release has come to a stand by a failure: in the first rank that is not done,
    /// something has failed, and nothing is on its way that might mend it.
    fn has_failed(&self, members: &Members<'_>, first: Option<Rank>) -> bool {
        let peers = || (members.iter()).filter(|(_, it)| first.is_some() && it.rank == first);
        let is_on_its_way = |(at, member): (usize, &Member<'_>)| {
            member.state == State::Is(Health::Progressing)
                || member.state.is_pending()
                    && matches!(self.of(at), None | Some(Wait::OwnRun | Wait::Download))
        };
        peers().any(|(_, member)| member.state.has_failed()) && !peers().any(is_on_its_way)
    }
}

/// What is not done yet, each time by its gravest member.
struct Open<'a> {
    members: &'a Members<'a>,
    /// Of what is wanted, by rank.
    ranks: BTreeMap<Rank, usize>,
    /// Of what comes after an object that goes, by wave: what goes too, and what is wanted.
    waves: BTreeMap<i32, usize>,
    /// Of the hooks that come before.
    hook: Option<usize>,
    /// Of new objects that wait for a download, by namespace: each may replace one that goes.
    downloading: BTreeMap<Namespace, usize>,
    /// Of removals that need no person.
    removal: Option<usize>,
    /// For each member, the first that stays and whose manifest depends on it.
    needed_by: BTreeMap<usize, usize>,
    /// For each member that goes, those that depend on it as the kernel has them.
    users: Vec<Vec<usize>>,
    /// How many removals come before that of each member for that reason; absent in a circle.
    removal_depths: Vec<Option<usize>>,
}

impl<'a> Open<'a> {
    fn new(members: &'a Members<'a>) -> Self {
        let users = users(members);
        let mut open = Self {
            members,
            ranks: BTreeMap::new(),
            waves: BTreeMap::new(),
            hook: None,
            downloading: BTreeMap::new(),
            removal: None,
            needed_by: BTreeMap::new(),
            removal_depths: depths(&users),
            users,
        };
        for (at, member) in members.iter() {
            open.note(at, member);
        }
        open
    }

    fn note(&mut self, at: usize, member: &Member<'_>) {
        let members = self.members;
        let keep = |known: &mut usize| {
            if gravity(members, at) > gravity(members, *known) {
                *known = at;
            }
        };
        if member.state.is_going() {
            keep(self.waves.entry(member.accepted_wave()).or_insert(at));
            if member.state != State::Held {
                keep(self.removal.get_or_insert(at));
            }
            return;
        }
        let is_as_accepted = !member.state.is_pending();
        let uses = member.uses.iter().filter(|_| is_as_accepted);
        for on in member.needs.iter().map(|(on, _)| on).chain(uses) {
            self.needed_by.entry(*on).or_insert(at);
        }
        let Some(rank) = member.rank.filter(|_| !member.is(Condition::Healthy)) else {
            return;
        };
        if member.delay.is_some() && member.live.is_none() && matches!(rank, Rank::Wave(..)) {
            self.downloading.insert(member.key.namespace.clone(), at);
        }
        match rank {
            Rank::Wave(_, Part::Hooks) => keep(self.hook.get_or_insert(at)),
            Rank::Wave(wave, Part::Objects) => keep(self.waves.entry(wave).or_insert(at)),
            Rank::After(_) => {}
            Rank::OnFailure => return,
        }
        keep(self.ranks.entry(rank).or_insert(at));
    }

    fn of_change(&self, member: &Member<'_>) -> Option<Wait> {
        if member.delay.is_some() {
            return Some(Wait::Download);
        }
        let rank = member.rank.filter(|rank| *rank != Rank::OnFailure);
        let lower = rank.and_then(|rank| self.ranks.range(..rank).next_back());
        let removal = self
            .removal
            .filter(|_| matches!(rank, Some(Rank::After(_))));
        let order = removal.into_iter().chain(lower.map(|(_, at)| *at));
        let needs = member.needs.iter().filter(|(on, condition)| {
            let other = self.members.get(*on);
            other.is_some_and(|other| !other.is(*condition))
        });
        let needs = needs.map(|(on, _)| (*on, Link::Needs));
        let wait = self.gravest(order.map(|on| (on, Link::Order)).chain(needs));
        let is_running = (member.live).is_some_and(|live| live.health == Health::Progressing);
        wait.or((member.state == State::Runs && is_running).then_some(Wait::OwnRun))
    }

    fn of_removal(&self, at: usize, member: &Member<'_>) -> Option<Wait> {
        if let Some(by) = self.needed_by.get(&at) {
            return Some(Wait::NeededBy(*by));
        }
        let above = (Excluded(member.accepted_wave()), Unbounded);
        let above = self.waves.range(above).next().map(|(_, at)| *at);
        let successor = self.downloading.get(&member.key.namespace).copied();
        let order = above.into_iter().chain(self.hook).chain(successor);
        // Lifecycles that were accepted at different times may make a circle: nobody can mend it.
        let is_in_circle = |at: &usize| self.removal_depths.get(*at) == Some(&None);
        let users = self.users.get(at).into_iter().flatten();
        let users = users.filter(|user| !is_in_circle(user));
        let users = users.map(|user| (*user, Link::UsedBy));
        self.gravest(order.map(|on| (on, Link::Order)).chain(users))
    }

    /// The last of the gravest.
    fn gravest(&self, all: impl Iterator<Item = (usize, Link)>) -> Option<Wait> {
        let (on, link) = all.max_by_key(|(on, _)| gravity(self.members, *on))?;
        Some(Wait::For(on, link))
    }
}

fn gravity(members: &Members<'_>, at: usize) -> Option<u8> {
    members.get(at).map(|member| member.state.gravity())
}

/// For each member that goes, those that depend on it as the kernel has them. Where both go and
/// their waves say otherwise, the waves count.
fn users(members: &Members<'_>) -> Vec<Vec<usize>> {
    let mut users: Vec<Vec<usize>> = members.iter().map(|_| Vec::new()).collect();
    for (at, user) in members.iter() {
        for on in &user.uses {
            let counts = members.get(*on).is_some_and(|used| {
                let is_against_waves =
                    user.state == State::Goes && used.accepted_wave() > user.accepted_wave();
                used.state == State::Goes && !is_against_waves
            });
            if let Some(users) = users.get_mut(*on).filter(|_| counts) {
                users.push(at);
            }
        }
    }
    users
}
