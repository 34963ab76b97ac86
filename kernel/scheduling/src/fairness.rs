//! Orders seats by hierarchical, weighted dominant resource fairness.
//!
//! At each level of the namespace tree, the node furthest below its guarantee, or with a descendant
//! that is, comes first. Next is the one with precedence, and then the one with the smallest share:
//! its largest fraction of any cluster resource, divided by its weight. A guarantee counts only for
//! a task that uses a guaranteed resource. A namespace's own workloads count as one more child of
//! weight 1, and among its seats the one with the least usage is first. Shares are integers.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use kelson_model::namespace::NamespaceSpec;
use kelson_model::object::Namespace;
use kelson_model::resources::Resources;
use kelson_scheduler_api::{Demand, SeatId};
use kelson_state::State;

/// The whole of a resource, as a share.
const WHOLE: u128 = 1_000_000_000_000;

/// The fraction `held / whole`, unless `whole` is 0.
fn part((held, whole): (u64, u64)) -> Option<u128> {
    if held == 0 {
        return (whole > 0).then_some(0);
    }
    (u128::from(held) * WHOLE).checked_div(whole.into())
}

/// A node's rank among its siblings. The lowest comes first.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Rank {
    /// It or a descendant has only this fraction of its guarantee.
    BelowGuarantee(u128),
    /// Capacity is being held for it or a descendant.
    HasPrecedence,
    /// Its weighted dominant share.
    Share(u128),
}

/// One node of the tree.
struct Node {
    /// Its parent; `None` for the root.
    parent: Option<usize>,
    /// Its seat, while that has demand.
    seat: Option<SeatId>,
    /// Whether capacity is being held for that seat.
    has_precedence: bool,
    /// Its specification, if it is a declared namespace.
    spec: Option<Arc<NamespaceSpec>>,
    weight: u32,
    used: Resources,
    /// The resources of the next task of this seat or of its first descendant, if known.
    next_request: Option<Resources>,
    rank: Rank,
    /// Its children that have demand, directly or through descendants.
    waiting: BTreeSet<(Rank, usize)>,
}

impl Node {
    fn new(parent: Option<usize>, used: Resources) -> Self {
        Self {
            parent,
            seat: None,
            has_precedence: false,
            spec: None,
            weight: 1,
            used,
            next_request: None,
            rank: Rank::Share(0),
            waiting: BTreeSet::new(),
        }
    }

    /// The fraction of its guarantee that `used` reaches: the largest among the resources of the
    /// next task or, while that is unknown, the smallest of all.
    fn guarantee_fraction(&self, used: &Resources) -> Option<u128> {
        let next_request = self.next_request.as_ref();
        let guaranteed = self.spec.as_ref()?.guarantee.iter();
        let counted =
            guaranteed.filter(|(name, _)| next_request.is_none_or(|it| it.amount_of(name) > 0));
        let parts =
            counted.filter_map(|(name, guaranteed)| part((used.amount_of(name), guaranteed)));
        if next_request.is_some() {
            parts.max()
        } else {
            parts.min()
        }
    }

    /// Its rank if its usage were `used` and its first child had rank `first`.
    fn rank_with(&self, used: &Resources, first: Option<Rank>, total: &Resources) -> Rank {
        let own = self.guarantee_fraction(used);
        let below = match first {
            Some(Rank::BelowGuarantee(has)) => Some(has),
            Some(Rank::HasPrecedence | Rank::Share(_)) | None => None,
        };
        let owed = own.filter(|has| *has < WHOLE).into_iter().chain(below);
        owed.min().map_or_else(
            || {
                if self.has_precedence || first == Some(Rank::HasPrecedence) {
                    return Rank::HasPrecedence;
                }
                let share = used.paired_with(total).filter_map(part).max().unwrap_or(0);
                Rank::Share(share / u128::from(self.weight.max(1)))
            },
            Rank::BelowGuarantee,
        )
    }
}

/// The resources that turns in flight may consume.
#[derive(Debug, Clone, Default)]
pub(crate) struct InFlightUsage {
    /// By namespace: its own, and including its descendants.
    paths: BTreeMap<String, [Resources; 2]>,
    /// The total.
    pub(crate) all: Resources,
    /// The demand of their seats beyond their offers.
    pub(crate) remainders: BTreeMap<SeatId, Arc<Vec<Demand>>>,
}

impl InFlightUsage {
    /// Changes a namespace's potential usage.
    pub(crate) fn change(
        &mut self,
        namespace: &Namespace,
        change: impl Fn(&Resources) -> Resources,
    ) {
        self.all = change(&self.all);
        for path in namespace.ancestors() {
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

/// The seats with demand, ordered so that the one furthest below its share is first.
pub(crate) struct FairShareQueue {
    total: Resources,
    /// The root first, and each node after its parent.
    nodes: Vec<Node>,
    seats: BTreeMap<SeatId, usize>,
    /// Namespace nodes by path. The node for a namespace's own workloads follows it directly.
    namespaces: BTreeMap<String, usize>,
}

impl FairShareQueue {
    /// Ranks these seats by their own and their namespaces' current usage.
    pub(crate) fn new<'a>(state: &State, seats: impl Iterator<Item = &'a SeatId>) -> Self {
        Self::with_in_flight(state, seats, &InFlightUsage::default())
    }

    /// Like `new`, adding the usage of turns in flight.
    pub(crate) fn with_in_flight<'a>(
        state: &State,
        seats: impl Iterator<Item = &'a SeatId>,
        held: &InFlightUsage,
    ) -> Self {
        let mut queue = Self {
            total: state.capacity(),
            nodes: vec![Node::new(None, Resources::default())],
            seats: BTreeMap::new(),
            namespaces: BTreeMap::new(),
        };
        for id in seats {
            queue.add_unplaced(state, id, held);
        }
        for at in (0..queue.nodes.len()).rev() {
            queue.rerank(at);
        }
        queue
    }

    /// Ranks one more seat.
    pub(crate) fn add_seat(&mut self, state: &State, id: &SeatId, held: &InFlightUsage) {
        let at = self.add_unplaced(state, id, held);
        self.add_used(at, &Resources::default());
    }

    fn add_unplaced(&mut self, state: &State, id: &SeatId, held: &InFlightUsage) -> usize {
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

    /// The node for a namespace's own workloads, which is created if needed.
    fn add_namespace(
        &mut self,
        state: &State,
        namespace: &Namespace,
        held: &InFlightUsage,
    ) -> usize {
        let mut at = 0;
        for path in namespace.ancestors() {
            if let Some(known) = self.namespaces.get(path) {
                at = *known;
                continue;
            }
            let [own_more, all_more] = held.paths.get(path).cloned().unwrap_or_default();
            at = self.add(Node {
                spec: state.declared(path).cloned(),
                weight: state.weight_of(path),
                ..Node::new(Some(at), state.usage_of(path).plus(&all_more))
            });
            let own = state.namespaces.get(path);
            let own = own.map(|record| record.used.clone()).unwrap_or_default();
            self.add(Node::new(Some(at), own.plus(&own_more)));
            self.namespaces.insert(path.to_owned(), at);
        }
        at + 1
    }

    /// Repositions a node among its siblings and returns its parent. Its children must be ranked
    /// already.
    fn rerank(&mut self, at: usize) -> Option<usize> {
        let first = self.nodes.get(at)?.waiting.first().copied();
        let next = first.and_then(|(_, next)| self.nodes.get(next));
        let next_request = next.map(|next| next.next_request.clone());
        let node = self.nodes.get_mut(at)?;
        if let Some(next_request) = next_request {
            node.next_request = next_request;
        }
        let before = node.rank;
        node.rank = node.rank_with(&node.used, first.map(|(rank, _)| rank), &self.total);
        let (rank, parent) = (node.rank, node.parent?);
        let is_waiting = node.seat.is_some() || !node.waiting.is_empty();
        let siblings = &mut self.nodes.get_mut(parent)?.waiting;
        siblings.remove(&(before, at));
        if is_waiting {
            siblings.insert((rank, at));
        }
        Some(parent)
    }

    /// Adds usage to a node and its ancestors.
    fn add_used(&mut self, at: usize, more: &Resources) {
        let mut next = Some(at);
        while let Some(at) = next {
            if let Some(node) = self.nodes.get_mut(at) {
                node.used = node.used.plus(more);
            }
            next = self.rerank(at);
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

    /// Sets the resources of a seat's next task, or `None` if unknown. Returns whether the seat is
    /// still first.
    pub(crate) fn set_next_request(
        &mut self,
        seat: &SeatId,
        next_request: Option<&Resources>,
    ) -> bool {
        let Some(at) = self.seats.get(seat).copied() else {
            return true;
        };
        match self.nodes.get_mut(at) {
            Some(node) if node.next_request.as_ref() != next_request => {
                node.next_request = next_request.cloned()
            }
            Some(_) | None => return true,
        }
        self.add_used(at, &Resources::default());
        self.first().as_ref() == Some(seat)
    }

    /// Removes a seat whose demand is met, does not fit, or is not due yet.
    pub(crate) fn remove(&mut self, seat: &SeatId) {
        self.set_waiting(seat, false);
    }

    /// Reinserts a seat.
    pub(crate) fn reinsert(&mut self, seat: &SeatId) {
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

    /// Sets whether capacity is held for a seat. If so, it ranks right after those below their
    /// guarantee.
    pub(crate) fn set_precedence(&mut self, seat: &SeatId, has_precedence: bool) {
        let Some(at) = self.seats.get(seat).copied() else {
            return;
        };
        if let Some(node) = self.nodes.get_mut(at)
            && node.has_precedence != has_precedence
        {
            node.has_precedence = has_precedence;
            self.add_used(at, &Resources::default());
        }
    }

    /// Charges a seat, its namespace and their ancestors.
    pub(crate) fn charge(&mut self, seat: &SeatId, resources: &Resources) {
        if let Some(at) = self.seats.get(seat).copied() {
            self.add_used(at, resources);
        }
    }

    /// How many tasks of this size, up to `max`, the first seat would get one by one before another
    /// becomes first. It is 0 if a quota allows none.
    pub(crate) fn batch_size(&self, seat: &SeatId, shape: &Resources, max: u32) -> u32 {
        let Some(at) = self.seats.get(seat).copied() else {
            return 0;
        };
        let max = self.count_within_quotas(at, shape, max.into());
        // An exponential search, then a binary one, for the largest count after which it is still
        // first.
        let (mut first_after, mut more) = (0, 1);
        let stays = |count: u64| count < max && self.stays_first(at, &shape.times(count));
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
        u32::try_from(max.min(first_after + 1)).unwrap_or(u32::MAX)
    }

    /// How many tasks of this size, up to `max`, a seat's quotas allow, regardless of its rank.
    pub(crate) fn quota_batch_size(&self, seat: &SeatId, shape: &Resources, max: u32) -> u32 {
        let at = self.seats.get(seat).copied();
        let allowed = at.map_or(0, |at| self.count_within_quotas(at, shape, max.into()));
        u32::try_from(allowed).unwrap_or(max)
    }

    /// How many tasks of this size fit in the quotas of a seat's ancestors.
    fn count_within_quotas(&self, seat: usize, shape: &Resources, max: u64) -> u64 {
        let ancestors =
            std::iter::successors(self.nodes.get(seat), |node| self.nodes.get(node.parent?));
        ancestors.fold(max, |max, node| match &node.spec {
            Some(spec) => spec.limit.fit_count(&node.used, shape, max),
            None => max,
        })
    }

    /// Whether the first seat stays first with this additional usage.
    fn stays_first(&self, seat: usize, more: &Resources) -> bool {
        let (mut at, mut below) = (seat, None);
        while let Some(node) = self.nodes.get(at) {
            let rank = node.rank_with(&node.used.plus(more), below, &self.total);
            let Some(parent) = node.parent else {
                return true;
            };
            let siblings = self.nodes.get(parent).map(|parent| &parent.waiting);
            let second = siblings.and_then(|all| all.iter().nth(1));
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
