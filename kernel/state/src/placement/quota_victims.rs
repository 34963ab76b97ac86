//! Selects the tasks to evict from a namespace that exceeds an enforced quota.
//!
//! *Flow:* while any namespace enforces its quota, the leader polls and proposes eviction notices
//! (`command/tasks/enforce_quota.rs`), which `lifecycle/eviction.rs` carries out. *Guarantees:*
//! only tasks that use an exceeded resource are evicted: lowest priority first, then newest, within
//! disruption budgets, and none that could stay once the others are gone. No task is evicted for a
//! resource that volumes alone exceed. No entry is proposed without victims. *Limits:* a victim
//! whose agent is unreachable or already has a claim waits, and no other task takes its place. Each
//! check and each entry scans all tasks of a namespace that is over quota.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};

use kelson_model::agent::AgentState;
use kelson_model::id::{AgentId, TaskId};
use kelson_model::object::{Namespace, ObjectKey};
use kelson_model::priority::Priority;
use kelson_model::resources::Resources;

use super::victims::DisruptionBudgets;
use crate::record::Claim;
use crate::state::State;
use crate::tasks::TaskRef;

/// Maximum number of agents on which one entry gives notice.
const MAX_AGENTS: usize = 1000;

/// The tasks to give notice now for a namespace's quota, by agent.
pub fn quota_victims(state: &State, namespace: &Namespace) -> BTreeMap<AgentId, Vec<TaskId>> {
    let mut victims: BTreeMap<AgentId, Vec<TaskId>> = BTreeMap::new();
    let chosen = |namespace| {
        QuotaEviction::for_namespace(state, namespace).map_or_else(Vec::new, |it| it.chosen)
    };
    let own = chosen(namespace);
    // Pending evictions in child namespaces may be enough.
    let mut inner = state
        .enforcing()
        .filter(|it| *it != namespace && it.is_within(namespace));
    if own.is_empty() || inner.any(|inner| !chosen(inner).is_empty()) {
        return victims;
    }
    for task in own {
        let agent = state.agents.get(&task.agent());
        let is_free = agent.is_some_and(|it| it.claim.is_none() && it.state == AgentState::Ready);
        if is_free && (victims.len() < MAX_AGENTS || victims.contains_key(&task.agent())) {
            victims.entry(task.agent()).or_default().push(task.id());
        }
    }
    victims
}

/// The victims of a namespace's quota, and the tasks that disruption budgets protect.
pub struct QuotaEviction<'a> {
    /// The number of tasks that already have notice or a stop order.
    pub leaving: usize,
    /// The additional tasks to evict.
    pub chosen: Vec<TaskRef<'a>>,
    /// Tasks that use a resource that is still exceeded, but that their budgets protect.
    pub protected: Vec<TaskRef<'a>>,
    /// The usage after the evictions.
    pub left: Resources,
}

impl<'a> QuotaEviction<'a> {
    /// `None` if the namespace is within its quota or does not enforce it.
    pub fn for_namespace(state: &'a State, namespace: &Namespace) -> Option<Self> {
        let (mut excess, live) = Excess::for_namespace(state, namespace)?;
        let is_leaving = |task: &TaskRef<'_>| {
            task.stop().is_some() || state.claim_on(*task).is_some_and(Claim::stops_tasks)
        };
        let (leaving, mut others): (Vec<TaskRef<'a>>, Vec<TaskRef<'a>>) =
            live.into_iter().partition(is_leaving);
        leaving.iter().for_each(|task| excess.subtract(*task));
        others.retain(|task| excess.is_reduced_by(*task));
        others.sort_by_cached_key(|task| eviction_order(state, *task));
        let mut budgets = DisruptionBudgets::new(state);
        let (mut chosen, mut protected) = (Vec::new(), Vec::new());
        for task in others {
            if !excess.is_reduced_by(task) {
                continue;
            }
            let rank = state.priority_of(task.workload(), task.template());
            if budgets.left(state, task.workload()) > 0 || rank.is_revocable() {
                budgets.spend(state, &[task.id()]);
                excess.subtract(task);
                chosen.push(task);
            } else {
                protected.push(task);
            }
        }
        excess.reprieve(&mut chosen);
        protected.retain(|task| excess.is_reduced_by(*task));
        Some(Self {
            leaving: leaving.len(),
            chosen,
            protected,
            left: excess.held,
        })
    }
}

/// Which tasks with a quota notice must still be evicted, by namespace. The quota may have been
/// raised, or other tasks may have exited. Computed once per entry.
#[derive(Debug, Default)]
pub(crate) struct RequiredEvictions(BTreeMap<String, BTreeSet<TaskId>>);

impl RequiredEvictions {
    /// Whether a task is among them.
    pub(crate) fn has(&mut self, state: &State, task: TaskRef<'_>) -> bool {
        let mut around = task.object().namespace.ancestors();
        around.any(|path| {
            let known = self.0.entry(path.to_owned());
            let known =
                known.or_insert_with(|| required_evictions_in(state, path).unwrap_or_default());
            known.contains(&task.id())
        })
    }
}

/// The tasks with notice that still exceed one namespace's quota.
fn required_evictions_in(state: &State, path: &str) -> Option<BTreeSet<TaskId>> {
    let namespace: Namespace = path.parse().ok()?;
    let (mut excess, live) = Excess::for_namespace(state, &namespace)?;
    let mut victims = Vec::new();
    for task in live {
        let claim = state.claim_on(task);
        if task.stop().is_some() || claim.is_some_and(|claim| claim.workload.is_some()) {
            excess.subtract(task);
        } else if claim.is_some_and(Claim::is_for_quota) {
            victims.push(task);
        }
    }
    victims.sort_by_cached_key(|task| eviction_order(state, *task));
    victims.retain(|task| excess.subtract_if_needed(*task));
    excess.reprieve(&mut victims);
    Some(victims.into_iter().map(TaskRef::id).collect())
}

/// The lowest priority is evicted first, then the newest task.
fn eviction_order(state: &State, task: TaskRef<'_>) -> (Priority, Reverse<TaskId>) {
    let rank = state.priority_of(task.workload(), task.template());
    (rank, Reverse(task.id()))
}

/// A namespace's usage, and those of its limits that evicting tasks can satisfy.
struct Excess<'a> {
    limits: Vec<(&'a str, u64)>,
    held: Resources,
}

impl<'a> Excess<'a> {
    /// Also returns the namespace's live tasks. `None` if no enforced limit is exceeded.
    fn for_namespace(state: &'a State, namespace: &Namespace) -> Option<(Self, Vec<TaskRef<'a>>)> {
        let limit = state.enforced_quota(namespace.as_str())?;
        let held = state.usage_of(namespace.as_str());
        limit.exceeded_by(&held)?;
        let live = live_within(state, namespace);
        let of_tasks: Resources = live.iter().copied().map(TaskRef::resources).sum();
        let of_volumes = held.minus(&of_tasks);
        let limits = limit.iter();
        let limits = limits.filter(|(name, max)| of_volumes.amount_of(name) <= *max);
        let limits = limits.collect();
        Some((Self { limits, held }, live))
    }

    /// Whether a task uses an exceeded resource.
    fn is_reduced_by(&self, task: TaskRef<'_>) -> bool {
        self.limits.iter().any(|(name, max)| {
            self.held.amount_of(name) > *max && task.resources().amount_of(name) > 0
        })
    }

    /// Subtracts a task's resources.
    fn subtract(&mut self, task: TaskRef<'_>) {
        self.held = self.held.minus(task.resources());
    }

    /// Subtracts a task if it uses an exceeded resource, and returns whether it does.
    fn subtract_if_needed(&mut self, task: TaskRef<'_>) -> bool {
        let is_needed = self.is_reduced_by(task);
        if is_needed {
            self.subtract(task);
        }
        is_needed
    }

    /// Removes the victims that can stay after all, in reverse order of selection.
    fn reprieve(&mut self, taken: &mut Vec<TaskRef<'_>>) {
        taken.reverse();
        taken.retain(|task| {
            self.held = self.held.plus(task.resources());
            self.subtract_if_needed(*task)
        });
        taken.reverse();
    }
}

/// The live tasks of a namespace and its descendants.
fn live_within<'a>(state: &'a State, namespace: &Namespace) -> Vec<TaskRef<'a>> {
    let mut live = Vec::new();
    for kind in state.kinds() {
        let first = ObjectKey::new(kind, namespace.clone(), "");
        for (key, object) in state.objects.range(first..) {
            if key.kind != kind || !key.namespace.as_str().starts_with(namespace.as_str()) {
                break;
            }
            // `shop-2` sorts between `shop` and `shop/web`.
            let workload = object.workload;
            if let Some(workload) = workload.filter(|_| key.namespace.is_within(namespace)) {
                live.extend(state.live_tasks_of(workload));
            }
        }
    }
    live
}
