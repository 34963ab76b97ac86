//! Computes how reservations divide an agent's free capacity among namespaces.
//!
//! *Guarantees:* reserved capacity goes only to the namespace and its descendants, which use it
//! before shared capacity. With nested reservations, a task uses the innermost first. *Limits:*
//! other tasks keep what they held when it was reserved. As they exit, reservations fill one at a
//! time, so that two cannot block each other. Specific ports cannot be reserved, and devices only
//! whole.

use std::sync::Arc;

use kelson_model::id::AgentId;
use kelson_model::namespace::Reservation;
use kelson_model::object::Namespace;
use kelson_model::resources::Resources;

use super::State;
use crate::record::Agent;

/// Maximum number of reservations per agent.
const MAX_PER_AGENT: usize = 64;

/// The part of `free` that these reservations withhold from a namespace or, for `None`, from one
/// without reservations. Descendants must precede their ancestors in `reservations`.
pub(crate) fn reserved_from(
    reservations: &[Reservation],
    free: &Resources,
    namespace: Option<&Namespace>,
) -> Resources {
    let (mut reserved, mut left) = (Resources::default(), free.clone());
    let mut taken: Vec<(&Namespace, Resources)> = Vec::new();
    for one in reservations {
        let within = taken.iter();
        let within = within.filter(|(other, _)| other.is_within(&one.namespace));
        let within: Resources = within.map(|(_, taken)| taken).sum();
        let open = one.resources.minus(&one.used.minus(&within));
        taken.push((&one.namespace, one.resources.minus(&open)));
        let others = left.minus(&open);
        if namespace.is_none_or(|namespace| !namespace.is_within(&one.namespace)) {
            reserved = reserved.plus(&left.minus(&others));
        }
        left = others;
    }
    reserved
}

/// Updates the usage of the reservations that cover a namespace.
pub(crate) fn update_usage(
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
    /// The free resources, excluding those reserved for other namespaces.
    pub fn free_for(&self, namespace: &Namespace) -> Resources {
        let free = self.free();
        if self.reservations.is_empty() {
            return free;
        }
        free.minus(&reserved_from(&self.reservations, &free, Some(namespace)))
    }

    /// The resources that a namespace could use if the agent had no tasks.
    pub fn max_for(&self, namespace: &Namespace) -> Resources {
        let all = self.reservations.iter();
        let others = all.filter(|one| !namespace.is_within(&one.namespace));
        let others: Resources = others.map(|one| &one.resources).sum();
        self.description.resources.minus(&others)
    }

    /// Changes a namespace's usage on this agent.
    pub(crate) fn account(
        &mut self,
        namespace: &Namespace,
        change: impl Fn(&Resources) -> Resources,
    ) {
        self.used = change(&self.used);
        update_usage(&mut self.reservations, namespace, change);
    }

    /// Whether it has this reservation of a namespace.
    pub fn has_reservation(&self, namespace: &Namespace, name: &str) -> bool {
        let mut all = self.reservations.iter();
        all.any(|one| one.name == name && one.namespace == *namespace)
    }

    /// The total reserved. It exceeds the agent's resources if they have shrunk.
    pub(crate) fn reserved(&self) -> Resources {
        self.reservations.iter().map(|one| &one.resources).sum()
    }

    /// Whether it can hold this amount in addition to its other reservations.
    pub(crate) fn can_reserve(&self, amount: &Resources) -> bool {
        let reserved = self.reserved().plus(amount);
        self.reservations.len() < MAX_PER_AGENT && self.description.resources.fits(&reserved)
    }

    /// Adds a reservation.
    pub(crate) fn reserve(&mut self, reservation: Reservation) {
        let place = |one: &Reservation| (one.namespace.clone(), one.name.clone());
        let own = place(&reservation);
        // A namespace sorts after its descendants.
        let at = self.reservations.partition_point(|one| place(one) > own);
        self.reservations.insert(at, reservation);
    }
}

impl State {
    /// The agents that hold reservations of this namespace, by ID.
    pub fn reservation_holders(&self, path: &str) -> impl Iterator<Item = &Arc<Agent>> {
        let ids = self.directory.reservation_holders_of(path).into_iter();
        let ids = ids.flat_map(|ids| ids.iter());
        ids.filter_map(|id| self.agents.get(id))
    }

    /// Whether any reservation, used or not, covers a namespace.
    pub fn has_reservations(&self, namespace: &Namespace) -> bool {
        let mut ancestors = namespace.ancestors();
        ancestors.any(|path| self.directory.reservation_holders_of(path).is_some())
    }

    /// The usage of a namespace and its descendants on an agent, including volumes.
    pub(crate) fn usage_on(&self, agent: AgentId, namespace: &Namespace) -> Resources {
        let tasks = self.tasks_on(agent).filter(|task| {
            !task.state().is_terminal() && task.object().namespace.is_within(namespace)
        });
        let held = tasks.fold(Resources::default(), |sum, task| sum.plus(task.resources()));
        let volumes = self.volumes_on(agent);
        let volumes = volumes.filter(|volume| volume.object.namespace.is_within(namespace));
        volumes.fold(held, |sum, volume| sum.plus(&volume.resources()))
    }
}
