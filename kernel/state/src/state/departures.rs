//! Answers what an Environment takes with it to another cluster, and what keeps it from leaving.

use std::collections::BTreeSet;
use std::sync::Arc;

use kelson_model::agent::AgentState;
use kelson_model::capability::Capability;
use kelson_model::cluster_move::{Arrival, Departure, IngressNode};
use kelson_model::declared::{POLICY, is_for_reconciler};
use kelson_model::id::{AgentId, Revision};
use kelson_model::object::ObjectKey;
use kelson_model::overrides::Order;
use kelson_model::ownership::Confirmation;
use kelson_model::task::TaskState;
use kelson_model::volume::{VOLUME, VolumeLabel, VolumeRole, VolumeState};

use super::State;
use crate::object::Object;
use crate::record::Volume;
use crate::tasks::TaskRef;

impl State {
    /// Whether an object's Environment has stopped its tasks, in order to move.
    pub(crate) fn is_stopped_for_move(&self, key: &ObjectKey) -> bool {
        let source = self.objects.get(key).and_then(|it| it.source.as_deref());
        source
            .and_then(|it| self.ownership(it))
            .is_some_and(|it| it.is_stopped())
    }

    /// The ingress nodes to which a Route is forwarded, if its Environment has moved.
    pub fn forwarding(&self, route: &Object) -> Option<&[IngressNode]> {
        self.ownership(route.source.as_deref()?)?
            .forward_to
            .as_deref()
    }

    /// The revision that an Environment runs or, just after its arrival, is about to.
    pub fn running_revision(&self, source: &str) -> Option<&Revision> {
        let applied = self.sources.get(source)?.applied.as_ref();
        applied.or_else(|| self.ownership(source)?.landed.as_ref())
    }

    /// The tasks of a source's objects, including terminated ones.
    fn tasks_of_source<'a>(&'a self, source: &'a str) -> impl Iterator<Item = TaskRef<'a>> {
        let workloads = self.objects_of_source(source).filter_map(|it| it.workload);
        workloads.flat_map(move |it| self.tasks_of(it))
    }

    /// The live tasks of a source's objects.
    pub fn live_tasks_of_source<'a>(
        &'a self,
        source: &'a str,
    ) -> impl Iterator<Item = TaskRef<'a>> {
        self.tasks_of_source(source)
            .filter(|it| !it.state().is_terminal())
    }

    /// The volumes of an Environment's objects, and those that have arrived for objects which do
    /// not exist yet. Of several with one slot and name, only the one in use counts.
    fn moving_volumes(&self, source: &str) -> Vec<&Arc<Volume>> {
        let carried = self
            .ownership(source)
            .into_iter()
            .flat_map(|it| &it.carried);
        let carried = carried.filter_map(|it| self.volumes.get(it));
        let objects = self.objects_of_source(source).filter(|it| !it.is_removed);
        let keys = BTreeSet::from_iter(
            objects
                .map(|it| &it.key)
                .chain(carried.map(|it| &it.object)),
        );
        let all = keys.into_iter().flat_map(|it| self.volumes_of(it));
        let is_in_use = |volume: &&Arc<Volume>| {
            let used = self.volume_of(&volume.object, volume.slot, &volume.name);
            used.is_some_and(|it| it.id == volume.id)
        };
        let ids = Vec::from_iter(all.filter(is_in_use).map(|it| it.id));
        ids.iter().filter_map(|it| self.volumes.get(it)).collect()
    }

    /// The volumes that move with an Environment, with the current keys of their objects.
    pub(crate) fn moving_labels(&self, source: &str) -> Vec<VolumeLabel> {
        let label = |it: &Arc<Volume>| VolumeLabel {
            object: it.object.clone(),
            ..it.label()
        };
        self.moving_volumes(source).into_iter().map(label).collect()
    }

    /// Why an Environment cannot leave this cluster now.
    pub fn departure_obstacle(&self, source: &str) -> Option<String> {
        let mut orders = self
            .sources
            .get(source)?
            .overrides
            .iter()
            .map(|it| &it.order);
        let order = orders.find(|it| matches!(it, Order::Pin(_) | Order::Suspend(_)));
        let mut objects = self.objects_of_source(source);
        order
            .map(|it| format!("it has an override ({it}); end that first"))
            .or_else(|| objects.find_map(|it| self.object_obstacle(source, it)))
            .or_else(|| self.volume_obstacle(source))
            .or_else(|| self.agent_obstacle(source))
            .or_else(|| {
                let has_route = self
                    .objects_of_source(source)
                    .any(|it| self.is_route(&it.key));
                has_route.then(|| self.outdated_ingress())?
            })
    }

    /// Describes an ingress that can neither forward a Route nor accept forwarded TLS.
    pub(crate) fn outdated_ingress(&self) -> Option<String> {
        let needed = Capability::TEMPLATE_V5.attribute;
        let agent = self
            .ingress_agents()
            .find(|it| !it.description.attributes.contains_key(needed))?;
        Some(format!(
            "the ingress of agent \"{}\" is too old for forwarded Routes; upgrade that agent",
            agent.description.name
        ))
    }

    fn object_obstacle(&self, source: &str, object: &Object) -> Option<String> {
        let key = &object.key;
        let is_foreign = |other: &Object| other.source.as_deref() != Some(source);
        if is_for_reconciler(&key.kind) && key.kind != POLICY {
            return Some(format!(
                "{key} cannot move; declare it outside of the Environment"
            ));
        }
        if object.rollback.is_some() || object.quarantine.is_some() {
            return Some(format!(
                "{key} is rolled back, and git still has the failed release"
            ));
        }
        let mut mounted = object.shared_volumes().filter_map(|name| {
            self.objects
                .get(&ObjectKey::new(VOLUME, key.namespace.clone(), name))
        });
        if let Some(volume) = mounted.find(|it| is_foreign(it)) {
            return Some(format!("{key} mounts {}, of another source", volume.key));
        }
        if self.serves_shared_volume(key) {
            let mut others = self
                .objects
                .values()
                .filter(|it| it.key.namespace == key.namespace);
            let user =
                others.find(|it| is_foreign(it) && it.shared_volumes().any(|it| it == key.name))?;
            return Some(format!("{}, of another source, mounts {key}", user.key));
        }
        // A name leads to one cluster, and an ingress cannot split a TLS connection by path.
        let hosts = self.route(object)?.hosts;
        let mut others = self.routes().filter(|it| is_foreign(it.0));
        let host = others.find_map(|it| it.1.hosts.into_iter().find(|it| hosts.contains(it)))?;
        Some(format!(
            "{key} shares the host {host} with a Route of another source"
        ))
    }

    fn volume_obstacle(&self, source: &str) -> Option<String> {
        let (volumes, max) = (self.moving_volumes(source), Departure::MAX_VOLUMES);
        if volumes.len() > max {
            return Some(format!(
                "it has more than {max} volumes; split the Environment"
            ));
        }
        volumes.into_iter().find_map(|it| {
            if it.state != VolumeState::Ready {
                return Some(format!("{} is {}", it.id, it.state.as_str()));
            }
            let transfer = self.transfer_of(&it.object, it.slot)?;
            Some(format!(
                "a {} of {} is in progress",
                transfer.operation(),
                it.id
            ))
        })
    }

    /// A task on an unreachable agent may still run, even if it was marked lost.
    fn agent_obstacle(&self, source: &str) -> Option<String> {
        let tasks = self.tasks_of_source(source);
        let tasks = tasks.filter(|it| !it.state().is_terminal() || it.state() == TaskState::Lost);
        let volumes = self.moving_volumes(source).into_iter().map(|it| it.agent);
        let is_away = |id: &AgentId| {
            let agent = self.agents.get(id);
            agent.is_some_and(|it| it.state == AgentState::Unreachable)
        };
        let agent = tasks.map(|it| it.agent()).chain(volumes).find(is_away)?;
        Some(format!(
            "{agent} cannot be reached, and has one of its tasks or volumes"
        ))
    }

    /// An object that the target would run again, unless a user has confirmed that. A Job counts in
    /// every state, because it can start or end at any time. `is_done` decides for other kinds.
    pub(crate) fn unconfirmed_rerun(
        &self,
        source: &str,
        is_done: impl Fn(&Object) -> bool,
    ) -> Option<ObjectKey> {
        if self.sources.get(source)?.is_confirmed(Confirmation::Rerun) {
            return None;
        }
        let runs_again = |object: &Object| match object.key.kind == "Job" {
            true => object
                .spec
                .pointer("/suspend")
                .is_none_or(|it| it.as_bool() != Some(true)),
            false => is_done(object),
        };
        let found = self
            .objects_of_source(source)
            .find(|it| !it.is_removed && it.lifecycle.hook.is_none() && runs_again(it));
        found.map(|it| it.key.clone())
    }

    /// Why a move cannot continue at its source.
    pub(crate) fn departure_failure(&self, source: &str, departure: &Departure) -> Option<String> {
        if self.declared_cluster(source).as_ref() != Some(&departure.to) {
            return Some("its `cluster` has changed".to_owned());
        }
        let (now, before) = (self.moving_labels(source), &departure.volumes);
        let is_same =
            now.len() == before.len() && now.iter().zip(before).all(|it| it.0.is_same(it.1));
        let changed = (!is_same).then(|| "its volumes have changed".to_owned());
        self.departure_obstacle(source).or(changed)
    }

    /// Why the standby volumes of a move are of no use any more.
    pub(crate) fn arrival_failure(&self, arrival: &Arrival) -> Option<String> {
        arrival.volumes.iter().find_map(|(_, id)| {
            let volume = self.volumes.get(id);
            let is_usable = volume.is_some_and(|it| {
                let agent = self.agents.get(&it.agent);
                it.role == VolumeRole::Standby
                    && it.state != VolumeState::Going
                    && agent.is_some_and(|it| it.state != AgentState::Gone)
            });
            (!is_usable).then(|| format!("{id} was deleted, or its agent is gone"))
        })
    }
}
