//! Groups tasks into the instances that are replaced together, and finds what a replacement needs.

use std::collections::{BTreeMap, BTreeSet};

use kelson_model::id::WorkloadId;
use kelson_model::placement::Rule;
use kelson_model::template::TaskTemplate;
use kelson_model::time::ClusterTime;
use kelson_scheduler_api::{Demand, Placement};
use kelson_state::endpoints::slot_of;
use kelson_state::placement::{demanded_template, may_launch};
use kelson_state::{State, TaskRef};

/// The tasks of one slot on one agent, including sidecars.
pub(crate) struct Instance<'a> {
    pub(crate) main: TaskRef<'a>,
    pub(crate) tasks: Vec<TaskRef<'a>>,
}

impl Instance<'_> {
    /// Whether the timeouts of its tasks have passed. Those of sidecars do not delay the main task.
    pub(super) fn is_due(&self, state: &State, now: ClusterTime) -> bool {
        let agent = state.agents.get(&self.main.agent());
        let decisive = self
            .tasks
            .iter()
            .filter(|it| !is_sidecar(**it) || is_sidecar(self.main));
        let mut deadlines = decisive.map(|task| state.lost_at(agent?, *task));
        deadlines.all(|at| at.is_some_and(|at| at <= now))
    }

    /// Whether it needs no replacement: it was told to stop, or only its sidecars are left.
    pub(crate) fn is_obsolete(&self) -> bool {
        self.tasks
            .iter()
            .all(|it| it.stop().is_some() || is_sidecar(*it))
    }

    /// The demand for its replacement, and a template with the needs of all its tasks. `None` if no
    /// replacement could be launched.
    pub(crate) fn replacement(&self, state: &State) -> Option<(Demand, TaskTemplate)> {
        let main = self.main;
        let object = state.object_of(main.workload())?;
        if state.is_skipped(main.seat(), object) {
            return None;
        }
        let generation = match object.quarantine {
            Some(_) => object.good_generation,
            None => object.generation,
        };
        let demand = |template| Demand {
            key: 0,
            workload: main.workload(),
            generation,
            template,
            count: 1,
            placement: Placement::Spread,
            priority: 0,
            agent: None,
            choices: 0,
            together: None,
            spares_others: true,
        };
        let first = demand(main.template());
        let mut whole = TaskTemplate::clone(&*demanded_template(state, &first)?);
        let mut others: BTreeSet<u32> = self.tasks.iter().map(|it| it.template()).collect();
        others.remove(&main.template());
        for sidecar in others
            .into_iter()
            .filter_map(|it| demanded_template(state, &demand(it)))
        {
            crate::replacement_fit::add_sidecar(&mut whole, &sidecar);
        }
        may_launch(state, main.seat(), &first).then_some((first, whole))
    }
}

fn is_sidecar(task: TaskRef<'_>) -> bool {
    slot_of(task) != task.slot()
}

/// Groups tasks into instances, by workload.
pub(crate) fn by_workload<'a>(
    tasks: impl Iterator<Item = TaskRef<'a>>,
) -> BTreeMap<WorkloadId, Vec<Instance<'a>>> {
    let mut slots: BTreeMap<_, Vec<TaskRef<'a>>> = BTreeMap::new();
    for task in tasks {
        slots
            .entry((task.workload(), slot_of(task), task.agent()))
            .or_default()
            .push(task);
    }
    let mut all: BTreeMap<_, Vec<_>> = BTreeMap::new();
    for ((workload, ..), tasks) in slots {
        let main = tasks.iter().copied().min_by_key(|it| it.template());
        all.entry(workload)
            .or_default()
            .extend(main.map(|main| Instance { main, tasks }));
    }
    all
}

/// Splits a workload's instances into those that must move together. Under a `cluster` constraint,
/// one that stayed behind would bind the others to its domain.
pub(super) fn units<'a>(state: &State, due: Vec<Instance<'a>>) -> Vec<Vec<Instance<'a>>> {
    let replacement = due.first().and_then(|it| it.replacement(state));
    let is_one = replacement.is_some_and(|(demand, template)| {
        let mut constraints = template.placement.constraints.iter();
        let tasks: u64 = due.iter().map(|it| it.tasks.len() as u64).sum();
        constraints.any(|it| matches!(it.rule(), Some(Rule::Cluster)))
            && tasks == state.counts_of(demand.workload).live
            && due.iter().all(|it| it.main.template() == demand.template)
    });
    match is_one {
        true => vec![due],
        false => due.into_iter().map(|it| vec![it]).collect(),
    }
}
