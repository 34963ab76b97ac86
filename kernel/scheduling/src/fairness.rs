//! Fairness: who is furthest below its share.
//!
//! Namespaces are a tree, and so are those that want something. At each level the one comes first
//! that has least of what it is sure of, or has somebody below it who has; after them, the one that
//! room is held back for, and then the one with the smallest share: the largest of its parts of all
//! that there is, divided by its weight. What somebody is sure of counts for a task that takes some
//! of it, and for no other. What stands in a namespace itself counts as one more namespace in it,
//! of weight 1; among the seats there, the one that holds least comes first. Shares are integers.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use kelson_model::namespace::NamespaceSpec;
use kelson_model::object::Namespace;
use kelson_model::resources::Resources;
use kelson_scheduler_api::{Demand, SeatId};
use kelson_state::State;

/// The whole of a resource, as a share.
const WHOLE: u128 = 1_000_000_000_000;

/// How large a part of its whole something is, where it has one.
fn part((held, whole): (u64, u64)) -> Option<u128> {
    if held == 0 {
        return (whole > 0).then_some(0);
    }
    (u128::from(held) * WHOLE).checked_div(whole.into())
}

/// Where one stands among its neighbours: the least comes first.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Rank {
    /// It has this much of what it is sure of, or somebody below it has, and that is not all.
    Owed(u128),
    /// Room is held back for it, or for somebody below it.
    Awaited,
    /// It has this share.
    Share(u128),
}

/// One place in the tree.
struct Node {
    /// What it is in; the root is in nothing.
    parent: Option<usize>,
    /// The seat that it is, as long as that wants something.
    seat: Option<SeatId>,
    /// Whether room is held back for that seat.
    is_awaited: bool,
    /// What its manifest says, where it is a namespace that has one.
    spec: Option<Arc<NamespaceSpec>>,
    weight: u32,
    used: Resources,
    /// What the next task takes, of a seat or of the first one below; absent: nobody has looked.
    takes: Option<Resources>,
    rank: Rank,
    /// Those right in it that want something, or have somebody in them who does.
    waiting: BTreeSet<(Rank, usize)>,
}

impl Node {
    fn new(parent: Option<usize>, used: Resources) -> Self {
        Self {
            parent,
            seat: None,
            is_awaited: false,
            spec: None,
            weight: 1,
            used,
            takes: None,
            rank: Rank::Share(0),
            waiting: BTreeSet::new(),
        }
    }

    /// How much of what it is sure of there is in `used`: of the resources that the next task
    /// takes, the one counts of which there is most. As long as nobody has looked, it may be any.
    fn part_held(&self, used: &Resources) -> Option<u128> {
        let takes = self.takes.as_ref();
        let sure = self.spec.as_ref()?.guarantee.iter();
        let counted = sure.filter(|(name, _)| takes.is_none_or(|it| it.amount_of(name) > 0));
        let parts = counted.filter_map(|(name, sure)| part((used.amount_of(name), sure)));
        if takes.is_some() {
            parts.max()
        } else {
            parts.min()
        }
    }

    /// Its rank if it held `used`, and the first of those in it had the rank `first`.
    fn rank_with(&self, used: &Resources, first: Option<Rank>, total: &Resources) -> Rank {
        let own = self.part_held(used);
        let below = match first {
            Some(Rank::Owed(has)) => Some(has),
            Some(Rank::Awaited | Rank::Share(_)) | None => None,
        };
        let owed = own.filter(|has| *has < WHOLE).into_iter().chain(below);
        owed.min().map_or_else(
            || {
                if self.is_awaited || first == Some(Rank::Awaited) {
                    return Rank::Awaited;
                }
                let share = used.parts_of(total).filter_map(part).max().unwrap_or(0);
                Rank::Share(share / u128::from(self.weight.max(1)))
            },
            Rank::Owed,
        )
    }
}

/// What turns under way may come to hold.
#[derive(Debug, Clone, Default)]
pub(crate) struct Held {
    /// By namespace: in itself, and with all below it.
    paths: BTreeMap<String, [Resources; 2]>,
    /// All of it.
    pub(crate) all: Resources,
    /// What their seats want beyond that.
    pub(crate) rests: BTreeMap<SeatId, Arc<Vec<Demand>>>,
}

impl Held {
    /// Changes what may come to be held in a namespace.
    pub(crate) fn change(
        &mut self,
        namespace: &Namespace,
        change: impl Fn(&Resources) -> Resources,
    ) {
        self.all = change(&self.all);
        for path in namespace.around() {
            let [own, all] = self.paths.entry(path.to_owned()).or_default();
            *all = change(all);
            if path == namespace.as_str() {
                *own = change(own);
            }
            if *all == Resources::default() {
                self.paths.remove(path);
            }
        }
    }
}

/// Seats that want something, ordered so that the one furthest below its share is first.
pub(crate) struct Queue {
    total: Resources,
    /// The root first, and each node behind the one that it is in.
    nodes: Vec<Node>,
    seats: BTreeMap<SeatId, usize>,
    /// Namespaces by path. What stands in one itself is the node right behind it.
    spaces: BTreeMap<String, usize>,
}

impl Queue {
    /// Ranks these seats by what they and their namespaces hold now.
    pub(crate) fn new<'a>(state: &State, seats: impl Iterator<Item = &'a SeatId>) -> Self {
        Self::beside(state, seats, &Held::default())
    }

    /// The same, where their namespaces may come to hold so much more.
    pub(crate) fn beside<'a>(
        state: &State,
        seats: impl Iterator<Item = &'a SeatId>,
        held: &Held,
    ) -> Self {
        let mut queue = Self {
            total: state.capacity(),
            nodes: vec![Node::new(None, Resources::default())],
            seats: BTreeMap::new(),
            spaces: BTreeMap::new(),
        };
        for id in seats {
            queue.add_unplaced(state, id, held);
        }
        for at in (0..queue.nodes.len()).rev() {
            queue.place(at);
        }
        queue
    }

    /// Ranks one more seat.
    pub(crate) fn add_seat(&mut self, state: &State, id: &SeatId, held: &Held) {
        let at = self.add_unplaced(state, id, held);
        self.add_used(at, &Resources::default());
    }

    fn add_unplaced(&mut self, state: &State, id: &SeatId, held: &Held) -> usize {
        let namespace = self.add_namespace(state, &id.namespace, held);
        let seat = state.seats.get(id);
        let used = seat.map(|seat| seat.used.clone()).unwrap_or_default();
        let at = self.add(Node {
            seat: Some(id.clone()),
            ..Node::new(Some(namespace), used)
        });
        self.seats.insert(id.clone(), at);
        at
    }

    fn add(&mut self, node: Node) -> usize {
        self.nodes.push(node);
        self.nodes.len() - 1
    }

    /// The node of what stands in a namespace itself, made where there is none yet.
    fn add_namespace(&mut self, state: &State, namespace: &Namespace, held: &Held) -> usize {
        let mut at = 0;
        for path in namespace.around() {
            if let Some(known) = self.spaces.get(path) {
                at = *known;
                continue;
            }
            let [own_more, all_more] = held.paths.get(path).cloned().unwrap_or_default();
            at = self.add(Node {
                spec: state.declared(path).cloned(),
                weight: state.weight_of(path),
                ..Node::new(Some(at), state.held_in(path).plus(&all_more))
            });
            let own = state.namespaces.get(path);
            let own = own.map(|record| record.used.clone()).unwrap_or_default();
            self.add(Node::new(Some(at), own.plus(&own_more)));
            self.spaces.insert(path.to_owned(), at);
        }
        at + 1
    }

    /// Puts a node where it belongs among its neighbours, after those in it; returns what it is in.
    fn place(&mut self, at: usize) -> Option<usize> {
        let first = self.nodes.get(at)?.waiting.first().copied();
        let next = first.and_then(|(_, next)| self.nodes.get(next));
        let takes = next.map(|next| next.takes.clone());
        let node = self.nodes.get_mut(at)?;
        if let Some(takes) = takes {
            node.takes = takes;
        }
        let before = node.rank;
        node.rank = node.rank_with(&node.used, first.map(|(rank, _)| rank), &self.total);
        let (rank, parent) = (node.rank, node.parent?);
        let is_waiting = node.seat.is_some() || !node.waiting.is_empty();
        let neighbours = &mut self.nodes.get_mut(parent)?.waiting;
        neighbours.remove(&(before, at));
        if is_waiting {
            neighbours.insert((rank, at));
        }
        Some(parent)
    }

    /// Adds to what a node holds, and each one that it is in.
    fn add_used(&mut self, at: usize, more: &Resources) {
        let mut next = Some(at);
        while let Some(at) = next {
            if let Some(node) = self.nodes.get_mut(at) {
                node.used = node.used.plus(more);
            }
            next = self.place(at);
        }
    }

    /// The seat that is furthest below its share.
    pub(crate) fn first(&self) -> Option<SeatId> {
        let mut node = self.nodes.first()?;
        while let Some((_, next)) = node.waiting.first() {
            node = self.nodes.get(*next)?;
        }
        node.seat.clone()
    }

    /// Notes what the next task of a seat takes; nothing: nobody has looked. Says whether the seat
    /// that was first is so still.
    pub(crate) fn note_next(&mut self, seat: &SeatId, takes: Option<&Resources>) -> bool {
        let Some(at) = self.seats.get(seat).copied() else {
            return true;
        };
        match self.nodes.get_mut(at) {
            Some(node) if node.takes.as_ref() != takes => node.takes = takes.cloned(),
            Some(_) | None => return true,
        }
        self.add_used(at, &Resources::default());
        self.first().as_ref() == Some(seat)
    }

    /// Takes a seat out: it wants nothing more, or nothing that fits, or not yet.
    pub(crate) fn remove(&mut self, seat: &SeatId) {
        self.set_waiting(seat, false);
    }

    /// Takes a seat in again.
    pub(crate) fn put_back(&mut self, seat: &SeatId) {
        self.set_waiting(seat, true);
    }

    fn set_waiting(&mut self, seat: &SeatId, is_waiting: bool) {
        let Some(at) = self.seats.get(seat).copied() else {
            return;
        };
        if let Some(node) = self.nodes.get_mut(at)
            && node.seat.is_some() != is_waiting
        {
            node.seat = is_waiting.then(|| seat.clone());
            self.add_used(at, &Resources::default());
        }
    }

    /// Says whether room is held back for a seat, which then comes right after all that have less
    /// than they are sure of.
    pub(crate) fn set_awaited(&mut self, seat: &SeatId, is_awaited: bool) {
        let Some(at) = self.seats.get(seat).copied() else {
            return;
        };
        if let Some(node) = self.nodes.get_mut(at)
            && node.is_awaited != is_awaited
        {
            node.is_awaited = is_awaited;
            self.add_used(at, &Resources::default());
        }
    }

    /// Charges a seat, its namespace and those around it.
    pub(crate) fn charge(&mut self, seat: &SeatId, resources: &Resources) {
        if let Some(at) = self.seats.get(seat).copied() {
            self.add_used(at, resources);
        }
    }

    /// How many tasks of a shape the seat that is first takes in one go: as many as it would get
    /// one after another before somebody else is first, and at most `most`. 0: the limit of a
    /// namespace around it leaves room for none.
    pub(crate) fn run(&self, seat: &SeatId, shape: &Resources, most: u32) -> u32 {
        let Some(at) = self.seats.get(seat).copied() else {
            return 0;
        };
        let most = self.room_below_limits(at, shape, most.into());
        // After so many it is first still; what is added grows until it is not, and shrinks again.
        let (mut first_after, mut more) = (0, 1);
        let stays = |count: u64| count < most && self.stays_first(at, &shape.times(count));
        while stays(first_after + more) {
            first_after += more;
            more *= 2;
        }
        while more > 1 {
            more /= 2;
            if stays(first_after + more) {
                first_after += more;
            }
        }
        u32::try_from(most.min(first_after + 1)).unwrap_or(u32::MAX)
    }

    /// How many tasks of a shape a seat may take at once, whoever is first: `most`, unless the
    /// limit of a namespace around it leaves room for fewer.
    pub(crate) fn run_at_once(&self, seat: &SeatId, shape: &Resources, most: u32) -> u32 {
        let at = self.seats.get(seat).copied();
        let room = at.map_or(0, |at| self.room_below_limits(at, shape, most.into()));
        u32::try_from(room).unwrap_or(most)
    }

    /// How many tasks of a shape the limits of the namespaces around a seat leave room for.
    fn room_below_limits(&self, seat: usize, shape: &Resources, most: u64) -> u64 {
        let around =
            std::iter::successors(self.nodes.get(seat), |node| self.nodes.get(node.parent?));
        around.fold(most, |most, node| match &node.spec {
            Some(spec) => spec.limit.count_of(&node.used, shape, most),
            None => most,
        })
    }

    /// Whether the seat that is first is so still once it holds so much more.
    fn stays_first(&self, seat: usize, more: &Resources) -> bool {
        let (mut at, mut below) = (seat, None);
        while let Some(node) = self.nodes.get(at) {
            let rank = node.rank_with(&node.used.plus(more), below, &self.total);
            let Some(parent) = node.parent else {
                return true;
            };
            let neighbours = self.nodes.get(parent).map(|parent| &parent.waiting);
            let second = neighbours.and_then(|all| all.iter().nth(1));
            if second.is_some_and(|second| *second < (rank, at)) {
                return false;
            }
            (at, below) = (parent, Some(rank));
        }
        true
    }

    /// All seats, furthest below its share first.
    pub(crate) fn in_order(&self) -> Vec<SeatId> {
        let mut order = Vec::new();
        let mut left = vec![0];
        while let Some(node) = left.pop().and_then(|at| self.nodes.get(at)) {
            order.extend(node.seat.clone());
            left.extend(node.waiting.iter().rev().map(|(_, at)| *at));
        }
        order
    }
}

#[cfg(test)]
#[path = "fairness_tests.rs"]
mod tests;
