//! Quota enforcement: selects the tasks to evict from a namespace that exceeds an enforced limit.
//!
//! *Flow:* the leader looks again and again while some namespace asks for it, and has an entry give
//! notice (`command/tasks/enforce_limit.rs`); what becomes of that is in `lifecycle/claims.rs`.
//! *Guarantees:* only tasks go that hold some of what is too much: those of the lowest priority
//! first, then the youngest, within their budgets, and none that could stay once the others have
//! gone. Nobody goes for a resource of which volumes alone hold too much. No entry is asked for
//! that would give nobody notice. *Caveats:* a task whose agent lets others go already, or cannot
//! be reached, waits for that, and no other goes in its place. A look, and an entry, goes through
//! all tasks of a namespace that holds too much.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};

use kelson_model::agent::AgentState;
use kelson_model::id::{AgentId, TaskId};
use kelson_model::object::{Namespace, ObjectKey};
use kelson_model::priority::Priority;
use kelson_model::resources::Resources;

use super::victims::Budgets;
use crate::record::Claim;
use crate::state::State;
use crate::tasks::TaskRef;

/// Agents on which one entry gives notice.
const MOST_AGENTS: usize = 1000;

/// The tasks that are given notice now for the limit of a namespace, by their agents.
pub fn to_be_told(state: &State, namespace: &Namespace) -> BTreeMap<AgentId, Vec<TaskId>> {
    let mut told: BTreeMap<AgentId, Vec<TaskId>> = BTreeMap::new();
    let chosen = |namespace| Choice::of(state, namespace).map_or_else(Vec::new, |it| it.chosen);
    let own = chosen(namespace);
    // What is still to go for those in it may be enough.
    let mut inner = state
        .enforcing()
        .filter(|it| *it != namespace && it.is_within(namespace));
    if own.is_empty() || inner.any(|inner| !chosen(inner).is_empty()) {
        return told;
    }
    for task in own {
        let agent = state.agents.get(&task.agent());
        let is_free = agent.is_some_and(|it| it.claim.is_none() && it.state == AgentState::Ready);
        if is_free && (told.len() < MOST_AGENTS || told.contains_key(&task.agent())) {
            told.entry(task.agent()).or_default().push(task.id());
        }
    }
    told
}

/// Who goes for the limit of a namespace, and who would if it could be spared.
pub struct Choice<'a> {
    /// How many tasks there have notice, or are asked to end.
    pub going: usize,
    /// Those that have to go beside them.
    pub chosen: Vec<TaskRef<'a>>,
    /// Those that hold some of what is too much then, and that their workloads cannot spare.
    pub spared: Vec<TaskRef<'a>>,
    /// What is held then.
    pub left: Resources,
}

impl<'a> Choice<'a> {
    /// Nothing where the namespace is within its limit, or does not ask for this.
    pub fn of(state: &'a State, namespace: &Namespace) -> Option<Self> {
        let (mut excess, live) = Excess::of(state, namespace)?;
        let is_going = |task: &TaskRef<'_>| {
            task.stop().is_some() || state.claim_on(*task).is_some_and(Claim::ends_tasks)
        };
        let (going, mut others): (Vec<TaskRef<'a>>, Vec<TaskRef<'a>>) =
            live.into_iter().partition(is_going);
        going.iter().for_each(|task| excess.lose(*task));
        others.retain(|task| excess.needs(*task));
        others.sort_by_cached_key(|task| order_of(state, *task));
        let mut budgets = Budgets::of(state);
        let (mut chosen, mut spared) = (Vec::new(), Vec::new());
        for task in others {
            if !excess.needs(task) {
                continue;
            }
            let rank = state.priority_of(task.workload(), task.template());
            if budgets.left(state, task.workload()) > 0 || rank.is_revocable() {
                budgets.spend(state, &[task.id()]);
                excess.lose(task);
                chosen.push(task);
            } else {
                spared.push(task);
            }
        }
        excess.give_back(&mut chosen);
        spared.retain(|task| excess.needs(*task));
        Some(Self {
            going: going.len(),
            chosen,
            spared,
            left: excess.held,
        })
    }
}

/// Which of the tasks that have notice for limits still have to go, by namespace: a limit may have
/// been raised, or others may have ended. It is found out once for an entry.
#[derive(Debug, Default)]
pub(crate) struct Needed(BTreeMap<String, BTreeSet<TaskId>>);

impl Needed {
    /// Whether a task is among them.
    pub(crate) fn has(&mut self, state: &State, task: TaskRef<'_>) -> bool {
        let mut around = task.object().namespace.around();
        around.any(|path| {
            let known = self.0.entry(path.to_owned());
            let known = known.or_insert_with(|| needed_in(state, path).unwrap_or_default());
            known.contains(&task.id())
        })
    }
}

/// The tasks with notice that the limit of one namespace has no room for.
fn needed_in(state: &State, path: &str) -> Option<BTreeSet<TaskId>> {
    let namespace: Namespace = path.parse().ok()?;
    let (mut excess, live) = Excess::of(state, &namespace)?;
    let mut told = Vec::new();
    for task in live {
        let claim = state.claim_on(task);
        if task.stop().is_some() || claim.is_some_and(|claim| claim.workload.is_some()) {
            excess.lose(task);
        } else if claim.is_some_and(Claim::is_for_limit) {
            told.push(task);
        }
    }
    told.sort_by_cached_key(|task| order_of(state, *task));
    told.retain(|task| excess.takes(*task));
    excess.give_back(&mut told);
    Some(told.into_iter().map(TaskRef::id).collect())
}

/// The lowest priority goes first, and then the youngest.
fn order_of(state: &State, task: TaskRef<'_>) -> (Priority, Reverse<TaskId>) {
    let rank = state.priority_of(task.workload(), task.template());
    (rank, Reverse(task.id()))
}

/// What a namespace holds, against those of its limits that the end of tasks can meet.
struct Excess<'a> {
    limits: Vec<(&'a str, u64)>,
    held: Resources,
}

impl<'a> Excess<'a> {
    /// With the tasks that live there; nothing where no limit is exceeded that is enforced.
    fn of(state: &'a State, namespace: &Namespace) -> Option<(Self, Vec<TaskRef<'a>>)> {
        let limit = state.enforced_limit(namespace.as_str())?;
        let held = state.held_in(namespace.as_str());
        limit.exceeded_by(&held)?;
        let live = live_within(state, namespace);
        let of_tasks: Resources = live.iter().copied().map(TaskRef::resources).sum();
        let of_volumes = held.minus(&of_tasks);
        let limits = limit.iter();
        let limits = limits.filter(|(name, most)| of_volumes.amount_of(name) <= *most);
        let limits = limits.collect();
        Some((Self { limits, held }, live))
    }

    /// Whether a task holds some of what is too much.
    fn needs(&self, task: TaskRef<'_>) -> bool {
        self.limits.iter().any(|(name, most)| {
            self.held.amount_of(name) > *most && task.resources().amount_of(name) > 0
        })
    }

    /// Leaves out what a task holds.
    fn lose(&mut self, task: TaskRef<'_>) {
        self.held = self.held.minus(task.resources());
    }

    /// The same if it holds some of what is too much; says whether it does.
    fn takes(&mut self, task: TaskRef<'_>) -> bool {
        let is_needed = self.needs(task);
        if is_needed {
            self.lose(task);
        }
        is_needed
    }

    /// Lets whoever can stay of those that were taken in this order, the last ones first.
    fn give_back(&mut self, taken: &mut Vec<TaskRef<'_>>) {
        taken.reverse();
        taken.retain(|task| {
            self.held = self.held.plus(task.resources());
            self.takes(*task)
        });
        taken.reverse();
    }
}

/// The tasks that have not ended, in a namespace and in all below it.
fn live_within<'a>(state: &'a State, namespace: &Namespace) -> Vec<TaskRef<'a>> {
    let mut live = Vec::new();
    for kind in state.kinds() {
        let first = ObjectKey::new(kind, namespace.clone(), "");
        for (key, object) in state.objects.range(first..) {
            if key.kind != kind || !key.namespace.as_str().starts_with(namespace.as_str()) {
                break;
            }
            // `shop-2` stands between `shop` and `shop/web`.
            let workload = object.workload;
            if let Some(workload) = workload.filter(|_| key.namespace.is_within(namespace)) {
                live.extend(state.live_tasks_of(workload));
            }
        }
    }
    live
}
