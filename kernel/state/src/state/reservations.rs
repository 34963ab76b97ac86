//! Reservations: room that agents keep for a namespace, and what of an agent is open to whom.
//!
//! *Guarantees:* what is kept for a namespace goes to tasks in it and in all below it alone, and
//! these take it before what is open to all. Where one namespace is within another and both have
//! some, its tasks take their own first, then that of the other. *Caveats:* what others held when
//! it was reserved stays theirs until it ends; what comes free then fills one reservation after the
//! other, so that no two wait for each other. No particular ports are kept, and of devices whole
//! ones alone.

use std::sync::Arc;

use kelson_model::id::AgentId;
use kelson_model::namespace::Reservation;
use kelson_model::object::Namespace;
use kelson_model::resources::Resources;

use super::State;
use crate::record::Agent;

/// Reservations of one agent, at most.
const MOST: usize = 64;

/// What of all that is free on an agent is kept from a namespace by these reservations, or, where
/// none is named, from those that have nothing reserved there. Those of namespaces within others
/// stand before those of the others.
pub(crate) fn kept_from(
    reservations: &[Reservation],
    free: &Resources,
    namespace: Option<&Namespace>,
) -> Resources {
    let (mut kept, mut left) = (Resources::default(), free.clone());
    let mut taken: Vec<(&Namespace, Resources)> = Vec::new();
    for one in reservations {
        let within = taken.iter();
        let within = within.filter(|(other, _)| other.is_within(&one.namespace));
        let within: Resources = within.map(|(_, taken)| taken).sum();
        let open = one.resources.minus(&one.used.minus(&within));
        taken.push((&one.namespace, one.resources.minus(&open)));
        let others = left.minus(&open);
        if namespace.is_none_or(|namespace| !namespace.is_within(&one.namespace)) {
            kept = kept.plus(&left.minus(&others));
        }
        left = others;
    }
    kept
}

/// Notes what the tasks of a namespace come to hold of what is kept for them.
pub(crate) fn note_use(
    reservations: &mut [Reservation],
    namespace: &Namespace,
    change: impl Fn(&Resources) -> Resources,
) {
    let all = reservations.iter_mut();
    for one in all.filter(|one| namespace.is_within(&one.namespace)) {
        one.used = change(&one.used);
    }
}

impl Agent {
    /// What is free on it for tasks of a namespace: what others have reserved is not.
    pub fn free_for(&self, namespace: &Namespace) -> Resources {
        let free = self.free();
        if self.reservations.is_empty() {
            return free;
        }
        free.minus(&kept_from(&self.reservations, &free, Some(namespace)))
    }

    /// What tasks of a namespace could have there if there were no others.
    pub fn most_for(&self, namespace: &Namespace) -> Resources {
        let all = self.reservations.iter();
        let others = all.filter(|one| !namespace.is_within(&one.namespace));
        let others: Resources = others.map(|one| &one.resources).sum();
        self.description.resources.minus(&others)
    }

    /// Changes what the tasks and volumes of a namespace hold there.
    pub(crate) fn account(
        &mut self,
        namespace: &Namespace,
        change: impl Fn(&Resources) -> Resources,
    ) {
        self.used = change(&self.used);
        note_use(&mut self.reservations, namespace, change);
    }

    /// Whether it has this reservation of a namespace.
    pub fn keeps(&self, namespace: &Namespace, name: &str) -> bool {
        let mut all = self.reservations.iter();
        all.any(|one| one.name == name && one.namespace == *namespace)
    }

    /// What it keeps for all together: more than it has where it has come back with less.
    pub(crate) fn kept(&self) -> Resources {
        self.reservations.iter().map(|one| &one.resources).sum()
    }

    /// Whether it is large enough to keep so much beside all that it keeps.
    pub(crate) fn could_keep(&self, amount: &Resources) -> bool {
        let kept = self.kept().plus(amount);
        self.reservations.len() < MOST && self.description.resources.fits(&kept)
    }

    /// Keeps room from now on.
    pub(crate) fn keep(&mut self, reservation: Reservation) {
        let place = |one: &Reservation| (one.namespace.clone(), one.name.clone());
        let own = place(&reservation);
        // A namespace comes behind those within it.
        let at = self.reservations.partition_point(|one| place(one) > own);
        self.reservations.insert(at, reservation);
    }
}

impl State {
    /// The agents that keep room for the namespace with this path, by id.
    pub fn keepers_of(&self, path: &str) -> impl Iterator<Item = &Arc<Agent>> {
        let ids = self.directory.keepers_of(path).into_iter();
        let ids = ids.flat_map(|ids| ids.iter());
        ids.filter_map(|id| self.agents.get(id))
    }

    /// Whether agents keep room for tasks of a namespace, taken or not.
    pub fn has_keepers(&self, namespace: &Namespace) -> bool {
        let mut around = namespace.around();
        around.any(|path| self.directory.keepers_of(path).is_some())
    }

    /// What the tasks and volumes of a namespace, and of all below it, hold on an agent.
    pub(crate) fn held_on(&self, agent: AgentId, namespace: &Namespace) -> Resources {
        let tasks = self.tasks_on(agent).filter(|task| {
            !task.state().is_terminal() && task.object().namespace.is_within(namespace)
        });
        let held = tasks.fold(Resources::default(), |sum, task| sum.plus(task.resources()));
        let volumes = self.volumes_on(agent);
        let volumes = volumes.filter(|volume| volume.object.namespace.is_within(namespace));
        volumes.fold(held, |sum, volume| sum.plus(&volume.takes()))
    }
}
