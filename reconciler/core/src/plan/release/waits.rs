//! Determines what each step waits for. This depends only on the states of adjacent objects, not on
//! their own waits: an object with a step blocks others whether or not that step can run yet.

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::ops::Bound::{Excluded, Unbounded};

use kelson_model::lifecycle::Condition;
use kelson_model::object::{Health, Namespace};

use super::graph::{GraphNode, ObjectState, ReleaseGraph};
use crate::order::{Rank, WavePhase, depths};

/// What a step waits for.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Wait {
    /// Another object.
    For(usize, Link),
    /// A deletion is blocked while this node's manifest depends on the object.
    NeededBy(usize),
    /// A hook is still running for an earlier revision.
    OwnRun,
    /// A registry or a download.
    Download,
    /// An `onFailure` hook waits for a failure, which may never occur.
    Failure,
    /// The step is ready, but its source's windows are closed.
    Window,
}

/// Why one object waits for another.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Link {
    /// The other's rank or wave comes first.
    Order,
    /// It depends on the other.
    Needs,
    /// It is a Route that switches to the other.
    Backend,
    /// Its new allow list names the other.
    Peer,
    /// The other depends on it.
    UsedBy,
    /// The other waits for a download, and the source applies atomically.
    Atomic,
}

/// The likely order of a step, for display.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum StepOrder {
    Change(Option<Rank>, usize),
    Removal(Reverse<i32>, usize),
    Last(Option<Rank>, usize),
}

/// The wait and the display order of each node, by index.
#[derive(Debug)]
pub(super) struct Waits(Vec<(Option<Wait>, StepOrder)>);

impl Waits {
    pub(super) fn new(graph: &ReleaseGraph<'_>, is_closed: bool, is_atomic: bool) -> Self {
        let is_delayed =
            |it: &GraphNode<'_>| it.delay.is_some() && it.rank != Some(Rank::OnFailure);
        let delayed = graph.iter().find(|(_, it)| is_atomic && is_delayed(it));
        let delayed = delayed.map(|(at, _)| Wait::For(at, Link::Atomic));
        let gate = is_closed.then_some(Wait::Window).or(delayed);
        let blockers = Blockers::new(graph);
        let pending = |(on, _): &(usize, Condition)| {
            let other = graph.get(*on)?;
            other.state.is_pending().then_some(*on)
        };
        let needs = graph.iter().map(|(_, node)| {
            let needs = node.dependencies.iter().filter_map(pending);
            let routing = routing_waits(node).map(|(on, _)| on);
            needs.chain(routing).collect::<Vec<usize>>()
        });
        let change_depths = depths(&needs.collect::<Vec<_>>());
        let all = graph.iter().map(|(at, node)| {
            let depth = |depths: &[Option<usize>]| depths.get(at).copied().flatten().unwrap_or(0);
            if node.state == ObjectState::PendingDeletion {
                let wave = Reverse(node.accepted_wave());
                let order = StepOrder::Removal(wave, depth(&blockers.removal_depths));
                return (blockers.removal_wait(at, node).or(gate), order);
            }
            let order = match node.rank {
                Some(Rank::After(_) | Rank::OnFailure) => StepOrder::Last,
                Some(Rank::Wave(..)) | None => StepOrder::Change,
            };
            let gate = gate.filter(|_| node.rank != Some(Rank::OnFailure));
            let wait = node
                .state
                .is_pending()
                .then(|| blockers.change_wait(node).or(gate));
            (wait.flatten(), order(node.rank, depth(&change_depths)))
        });
        let mut waits = Self(all.collect());
        if !waits.has_failed(graph, blockers.ranks.keys().next().copied()) {
            for ((_, node), (wait, _)) in graph.iter().zip(&mut waits.0) {
                if node.rank == Some(Rank::OnFailure) && node.state.is_pending() {
                    *wait = Some(Wait::Failure);
                }
            }
        }
        waits
    }

    /// What a node's step waits for. `None` if it has no step or can run now.
    pub(super) fn wait_of(&self, at: usize) -> Option<Wait> {
        self.0.get(at)?.0
    }

    pub(super) fn order(&self, at: usize) -> Option<StepOrder> {
        self.0.get(at).map(|(_, order)| *order)
    }

    /// Whether the release has stalled on a failure: the first unfinished rank has a failed object
    /// and nothing in progress that might fix it.
    fn has_failed(&self, graph: &ReleaseGraph<'_>, first: Option<Rank>) -> bool {
        let peers = || (graph.iter()).filter(|(_, it)| first.is_some() && it.rank == first);
        let is_in_progress = |(at, node): (usize, &GraphNode<'_>)| {
            node.state == ObjectState::Current(Health::Progressing)
                || node.state.is_pending()
                    && matches!(self.wait_of(at), None | Some(Wait::OwnRun | Wait::Download))
        };
        peers().any(|(_, node)| node.state.has_failed()) && !peers().any(is_in_progress)
    }
}

/// The unfinished work, indexed by the most severe node of each group.
struct Blockers<'a> {
    graph: &'a ReleaseGraph<'a>,
    /// Unfinished desired objects, by rank.
    ranks: BTreeMap<Rank, usize>,
    /// Those of them that block the changes of later waves.
    gates: BTreeMap<Rank, usize>,
    /// Deletions and unfinished desired objects, by wave. They block the deletions of lower waves.
    waves: BTreeMap<i32, usize>,
    /// An unfinished `before` hook.
    hook: Option<usize>,
    /// New objects that wait for a download, by namespace. Each may replace one that is being
    /// deleted.
    downloading: BTreeMap<Namespace, usize>,
    /// A deletion that needs no confirmation.
    removal: Option<usize>,
    /// For each node, the first remaining object whose manifest depends on it.
    needed_by: BTreeMap<usize, usize>,
    /// For each node to delete, the nodes whose accepted versions depend on it.
    dependents: Vec<Vec<usize>>,
    /// The length of the chain of dependents before each deletion, or `None` in a cycle.
    removal_depths: Vec<Option<usize>>,
}

impl<'a> Blockers<'a> {
    fn new(graph: &'a ReleaseGraph<'a>) -> Self {
        let users = dependents(graph);
        let mut blockers = Self {
            graph,
            ranks: BTreeMap::new(),
            gates: BTreeMap::new(),
            waves: BTreeMap::new(),
            hook: None,
            downloading: BTreeMap::new(),
            removal: None,
            needed_by: BTreeMap::new(),
            removal_depths: depths(&users),
            dependents: users,
        };
        for (at, node) in graph.iter() {
            blockers.record(at, node);
        }
        blockers
    }

    fn record(&mut self, at: usize, node: &GraphNode<'_>) {
        let graph = self.graph;
        let keep = |known: &mut usize| {
            if severity(graph, at) > severity(graph, *known) {
                *known = at;
            }
        };
        if node.state.is_being_deleted() {
            keep(self.waves.entry(node.accepted_wave()).or_insert(at));
            if node.state != ObjectState::Held {
                keep(self.removal.get_or_insert(at));
            }
            return;
        }
        let is_as_accepted = !node.state.is_pending();
        let uses = node.live_dependencies.iter().filter(|_| is_as_accepted);
        for on in node.dependencies.iter().map(|(on, _)| on).chain(uses) {
            self.needed_by.entry(*on).or_insert(at);
        }
        let Some(rank) = node.rank.filter(|_| !node.satisfies(Condition::Healthy)) else {
            return;
        };
        if node.delay.is_some() && node.live.is_none() && matches!(rank, Rank::Wave(..)) {
            self.downloading.insert(node.key.namespace.clone(), at);
        }
        match rank {
            Rank::Wave(_, WavePhase::Hooks) => keep(self.hook.get_or_insert(at)),
            Rank::Wave(wave, WavePhase::Objects) => keep(self.waves.entry(wave).or_insert(at)),
            Rank::After(_) => {}
            Rank::OnFailure => return,
        }
        keep(self.ranks.entry(rank).or_insert(at));
        if node.is_in_release {
            keep(self.gates.entry(rank).or_insert(at));
        }
    }

    fn change_wait(&self, node: &GraphNode<'_>) -> Option<Wait> {
        if node.delay.is_some() {
            return Some(Wait::Download);
        }
        let rank = (node.rank).filter(|rank| *rank != Rank::OnFailure && !node.skips_order);
        let lower = rank.and_then(|rank| match rank {
            Rank::Wave(..) => self.gates.range(..rank).next_back(),
            Rank::After(_) | Rank::OnFailure => self.ranks.range(..rank).next_back(),
        });
        let removal = self
            .removal
            .filter(|_| matches!(rank, Some(Rank::After(_))));
        let order = removal.into_iter().chain(lower.map(|(_, at)| *at));
        let needs = node.dependencies.iter().filter(|(on, condition)| {
            let other = self.graph.get(*on);
            other.is_some_and(|other| !other.satisfies(*condition))
        });
        let needs = needs
            .map(|(on, _)| (*on, Link::Needs))
            .chain(routing_waits(node));
        let wait = self.most_severe(order.map(|on| (on, Link::Order)).chain(needs));
        let is_running = (node.live).is_some_and(|live| live.health == Health::Progressing);
        wait.or((node.state == ObjectState::PendingRun && is_running).then_some(Wait::OwnRun))
    }

    fn removal_wait(&self, at: usize, node: &GraphNode<'_>) -> Option<Wait> {
        if let Some(by) = self.needed_by.get(&at) {
            return Some(Wait::NeededBy(*by));
        }
        let above = (Excluded(node.accepted_wave()), Unbounded);
        let above = self.waves.range(above).next().map(|(_, at)| *at);
        let successor = self.downloading.get(&node.key.namespace).copied();
        let order = above.into_iter().chain(self.hook).chain(successor);
        // Lifecycles accepted at different times can form a cycle that no commit can fix, so ignore
        // it.
        let is_in_cycle = |at: &usize| self.removal_depths.get(*at) == Some(&None);
        let dependents = self.dependents.get(at).into_iter().flatten();
        let dependents = dependents.filter(|dependent| !is_in_cycle(dependent));
        let dependents = dependents.map(|dependent| (*dependent, Link::UsedBy));
        self.most_severe(order.map(|on| (on, Link::Order)).chain(dependents))
    }

    /// The most severe blocker, or the last one in a tie.
    fn most_severe(&self, all: impl Iterator<Item = (usize, Link)>) -> Option<Wait> {
        let (on, link) = all.max_by_key(|(on, _)| severity(self.graph, *on))?;
        Some(Wait::For(on, link))
    }
}

/// What a node waits for because a Route switches backends, or an allow list changes.
fn routing_waits(node: &GraphNode<'_>) -> impl Iterator<Item = (usize, Link)> {
    let backend = node.new_backend.iter().map(|(on, _)| (*on, Link::Backend));
    backend
        .chain(node.missing_peer.as_ref().map(|(on, _)| (*on, Link::Peer)))
        .chain(node.serves_route.map(|on| (on, Link::UsedBy)))
}

fn severity(graph: &ReleaseGraph<'_>, at: usize) -> Option<u8> {
    graph.get(at).map(|node| node.state.severity())
}

/// For each node to delete, the nodes whose accepted versions depend on it. If both are deleted and
/// their waves conflict with the dependency, the waves take precedence.
fn dependents(graph: &ReleaseGraph<'_>) -> Vec<Vec<usize>> {
    let mut dependents: Vec<Vec<usize>> = graph.iter().map(|_| Vec::new()).collect();
    for (at, dependent) in graph.iter() {
        for on in &dependent.live_dependencies {
            let counts = graph.get(*on).is_some_and(|used| {
                let is_against_waves = dependent.state == ObjectState::PendingDeletion
                    && used.accepted_wave() > dependent.accepted_wave();
                used.state == ObjectState::PendingDeletion && !is_against_waves
            });
            if let Some(dependents) = dependents.get_mut(*on).filter(|_| counts) {
                dependents.push(at);
            }
        }
    }
    dependents
}
