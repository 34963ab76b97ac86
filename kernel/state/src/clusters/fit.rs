//! Lists what an Environment needs, and checks that against the cluster that it moves to.
//!
//! *Caveats*: volumes are placed as for a move between nodes. Other tasks are only packed onto the
//! agents that meet their constraints, without their schedulers or their topology rules.

use std::collections::{BTreeMap, BTreeSet};

use kelson_model::backup_spec::BACKUP_STORE;
use kelson_model::cluster_move::Inventory;
use kelson_model::declared::is_for_reconciler;
use kelson_model::id::{AgentId, Index};
use kelson_model::namespace::NAMESPACE;
use kelson_model::object::{DesiredObject, Namespace, ObjectKey};
use kelson_model::placement::Rule;
use kelson_model::principal::Principal;
use kelson_model::quantity::Bytes;
use kelson_model::resources::Resources;
use kelson_model::time::WallTime;
use kelson_model::volume::{VolumeLabel, VolumeRole};
use kelson_model::volume_transfer::TransferPhase;

use super::forwarding::{forwarders, unforwardable_routes};
use crate::context::Context;
use crate::lifecycle::arrival::key_obstacle;
use crate::lifecycle::set_object;
use crate::object::Object;
use crate::placement::{Matchers, Relocation, companions, missing_capability};
use crate::record::{SlotKey, Transfer, TransferPart, TransferSource, Volume};
use crate::state::State;

/// Maximum number of obstacles that are listed.
const MAX_OBSTACLES: usize = 10;

/// Describes what an Environment has in this cluster, without its secrets.
pub fn inventory(state: &State, source: &str) -> Inventory {
    let volumes = state.moving_labels(source);
    let slots = Vec::from_iter(volumes.iter().map(|it| (it.object.clone(), it.slot)));
    let tied = BTreeSet::from_iter(state.tasks_of_slots(&slots).into_iter().map(|it| it.id()));
    let tasks = state.live_tasks_of_source(source).filter(|task| {
        let kind = state.template_reader(task.object()).kind;
        task.stop().is_none()
            && !tied.contains(&task.id())
            && !kind.is_some_and(|it| it.is_per_agent())
    });
    let objects = state.objects_of_source(source).filter(|it| !it.is_removed);
    Inventory {
        objects: objects.filter_map(as_desired).collect(),
        tasks: tasks
            .map(|it| (it.object().clone(), it.template(), it.resources().clone()))
            .collect(),
        volumes,
        secrets: Vec::new(),
        ingresses: forwarders(state),
    }
}

fn as_desired(object: &Object) -> Option<DesiredObject> {
    Some(DesiredObject {
        key: object.key.clone(),
        labels: object.labels.clone(),
        lifecycle: object.lifecycle.clone(),
        spec: object.accepted_spec().clone(),
        origin: object.origin.clone()?,
        written: None,
        commits: Vec::new(),
    })
}

/// The places of an Environment's volumes.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Fit {
    /// Each volume, in the order of the inventory, with its agent.
    pub volumes: Vec<(VolumeLabel, AgentId)>,
    /// What the tasks that are tied to them need on each agent.
    pub needs: Vec<(AgentId, Resources)>,
}

/// Places an Environment in this cluster.
///
/// # Errors
/// What the cluster lacks, each as a sentence about it.
pub fn fit(state: &State, source: &str, inventory: &Inventory) -> Result<Fit, Vec<String>> {
    let objects = inventory.objects.iter().map(|it| &it.key);
    let keys = BTreeSet::from_iter(objects.chain(inventory.volumes.iter().map(|it| &it.object)));
    let denied = keys
        .into_iter()
        .filter_map(|it| key_obstacle(state, source, it));
    let mut lacks = Vec::from_iter(denied.chain(unhandled_kinds(state, inventory)));
    let mut fit = Fit::default();
    if lacks.is_empty() {
        let mut scratch = with_objects(state, source, inventory);
        fit = place_volumes(&mut scratch, &inventory.volumes, &mut lacks);
        lacks.extend(unplaced_tasks(&scratch, inventory, &fit));
        lacks.extend(exceeded_quotas(state, &scratch, inventory));
        lacks.extend(unusable_stores(&scratch, inventory));
        lacks.extend(missing_issuer(&scratch, inventory));
        lacks.extend(unforwardable_routes(&scratch, inventory));
    }
    lacks.dedup();
    lacks.truncate(MAX_OBSTACLES);
    match lacks.is_empty() {
        true => Ok(fit),
        false => Err(lacks),
    }
}

fn unhandled_kinds(state: &State, inventory: &Inventory) -> Vec<String> {
    let keys = inventory.objects.iter().map(|it| &it.key);
    let lacks = keys.filter_map(|key| {
        if state.is_route(key) {
            return match state.ingress_agents().next() {
                Some(_) => state.outdated_ingress(),
                None => Some(format!("it has no ingress for {key}")),
            };
        }
        let is_handled = [NAMESPACE, "Framework"].contains(&key.kind.as_str())
            || is_for_reconciler(&key.kind)
            || state.is_shared_volume(key)
            || state.is_backup_store(key)
            || state.seat_of(key).is_some();
        (!is_handled).then(|| format!("none of its frameworks handles the kind {}", key.kind))
    });
    lacks.collect()
}

/// Describes the volumes whose backups would end. A store that moves too is the same in both.
fn unusable_stores(scratch: &State, inventory: &Inventory) -> Vec<String> {
    let lacks = inventory.volumes.iter().filter_map(|label| {
        let object = &label.object;
        let name = scratch.backup_spec(object, &label.name)?.store;
        let key = ObjectKey::new(BACKUP_STORE, object.namespace.clone(), &name);
        let moves_too = inventory.objects.iter().any(|it| it.key == key);
        let why = match scratch.backup_store(&object.namespace, &name) {
            Ok(store) => (store.read_only && !moves_too).then(|| format!("{key} is read-only"))?,
            Err(why) => why,
        };
        Some(format!("{object} would not be backed up: {why}"))
    });
    lacks.collect()
}

/// Describes a Route whose certificate could not be renewed.
fn missing_issuer(scratch: &State, inventory: &Inventory) -> Option<String> {
    let mut ingresses = scratch.ingress_pools().filter_map(|it| it.1.ingress);
    if ingresses.any(|it| it.acme.is_some()) {
        return None;
    }
    let keys = inventory.objects.iter().map(|it| &it.key);
    let route = keys
        .filter_map(|it| scratch.objects.get(it))
        .find(|it| scratch.route(it).is_some_and(|it| it.uses_acme()))?;
    Some(format!(
        "it has no ACME CA for {}; set `spec.ingress.acme` in an AgentPool",
        route.key
    ))
}

/// A copy of the state in which the objects exist.
fn with_objects(state: &State, source: &str, inventory: &Inventory) -> State {
    let mut scratch = state.clone();
    let context = Context {
        index: state.index,
        now: state.time,
        wall: WallTime(0),
        term: state.term,
        principal: Principal::kernel(),
    };
    for object in &inventory.objects {
        set_object(&mut scratch, &context, (source, None), object);
    }
    scratch
}

/// A transfer that only makes the placement of later volumes take these slots into account.
fn assumed(number: u64, object: &ObjectKey, slots: Vec<SlotKey>) -> Transfer {
    Transfer {
        id: Index(u64::MAX.saturating_sub(number)),
        object: object.clone(),
        slots,
        emptied: Vec::new(),
        parts: Vec::new(),
        needs: Vec::new(),
        phase: TransferPhase::Copying,
        progress: (Bytes(0), Bytes(0)),
        message: String::new(),
        started: WallTime(0),
        stopped: None,
        ended: None,
        emptied_dependencies: Vec::new(),
        replaced: Vec::new(),
        primaries: Vec::new(),
    }
}

fn slot_of(label: &VolumeLabel) -> SlotKey {
    (label.object.clone(), label.slot)
}

/// Chooses one agent for each group of volumes that must share a node.
fn place_volumes(scratch: &mut State, labels: &[VolumeLabel], lacks: &mut Vec<String>) -> Fit {
    let Some(first) = labels.first() else {
        return Fit::default();
    };
    let mut with_slots = scratch.clone();
    with_slots.put_transfer(assumed(
        0,
        &first.object,
        labels.iter().map(slot_of).collect(),
    ));
    let groups = BTreeSet::from_iter(
        labels
            .iter()
            .map(|it| companions(&with_slots, &slot_of(it))),
    );
    let (mut agents, mut needs) = (BTreeMap::new(), BTreeMap::<AgentId, Resources>::new());
    for (number, group) in (0..).zip(groups) {
        let own = Vec::from_iter(
            labels
                .iter()
                .filter(|it| group.contains(&slot_of(it)))
                .cloned(),
        );
        let object = own.first().map_or(&first.object, |it| &it.object);
        let mut transfer = assumed(number, object, Vec::from_iter(group));
        let relocation = Relocation::new(scratch, &transfer.slots, &own, None);
        let chosen = relocation.choose(None, None);
        let chosen = chosen.map(|it| (it, relocation.needs_on(it)));
        drop(relocation);
        let (agent, tasks) = match chosen {
            Ok(chosen) => chosen,
            Err(why) => {
                lacks.push(format!("the volumes of {object} do not fit: {why}"));
                continue;
            }
        };
        for label in &own {
            let volume = scratch.next_volume();
            scratch.put_volume(Volume {
                id: volume,
                role: VolumeRole::Standby,
                ..Volume::new(label.clone(), agent, WallTime(0))
            });
            agents.insert(label.id, agent);
            transfer.parts.push(TransferPart {
                source: TransferSource::Replaced(volume),
                volume,
                agent,
                commands: None,
            });
        }
        let sum = needs.entry(agent).or_default();
        *sum = sum.plus(&tasks);
        transfer.needs.push((agent, tasks));
        scratch.put_transfer(transfer);
    }
    let placed = labels
        .iter()
        .filter_map(|it| Some((it.clone(), *agents.get(&it.id)?)));
    Fit {
        volumes: placed.collect(),
        needs: needs.into_iter().collect(),
    }
}

/// Describes the tasks without volumes for which no agent is left.
fn unplaced_tasks(scratch: &State, inventory: &Inventory, fit: &Fit) -> Vec<String> {
    let mut used = BTreeMap::from_iter(fit.needs.iter().cloned());
    let unplaced = inventory
        .tasks
        .iter()
        .filter_map(|(key, index, resources)| {
            let template = scratch
                .objects
                .get(key)?
                .newest_templates()
                .nth(*index as usize)?;
            let rules = Matchers::new(scratch, Some(&key.namespace), &template.placement);
            let mut agents = scratch.agents.values().filter(|it| it.is_schedulable());
            let found = agents.find(|agent| {
                let taken = used.get(&agent.id).cloned().unwrap_or_default();
                // The task that it must be with does not run yet either.
                let mut rules = rules.constraints().iter();
                rules.all(|it| {
                    matches!(it.constraint.rule(), Some(Rule::With(_))) || it.matches(agent)
                }) && missing_capability(agent, template).is_none()
                    && agent.free_for(&key.namespace).minus(&taken).fits(resources)
            });
            let Some(agent) = found else {
                return Some(format!(
                    "no eligible agent has {resources} free for a task of {key}"
                ));
            };
            let taken = used.entry(agent.id).or_default();
            *taken = taken.plus(resources);
            None
        });
    unplaced.collect()
}

/// The quotas that the tasks and volumes would exceed, given that they replace earlier volumes.
fn exceeded_quotas(state: &State, scratch: &State, inventory: &Inventory) -> Vec<String> {
    let mut wanted = BTreeMap::<&Namespace, Resources>::new();
    let keys = BTreeSet::from_iter(inventory.volumes.iter().map(|it| &it.object));
    let disks = keys.into_iter().map(|key| {
        let new = inventory.volumes.iter().filter(|it| it.object == *key);
        let new: Resources = new.fold(Resources::default(), |sum, it| {
            sum.plus(&Volume::disk(it.size))
        });
        (
            key,
            state
                .volumes_of(key)
                .fold(new, |left, it| left.minus(&it.resources())),
        )
    });
    let assumed = scratch.active_transfers().filter(|it| it.id > state.index);
    let tied = assumed.flat_map(|it| {
        it.needs
            .iter()
            .map(move |need| (&it.object, need.1.clone()))
    });
    let tasks = inventory.tasks.iter().map(|it| (&it.0, it.2.clone()));
    for (key, resources) in disks.chain(tied).chain(tasks) {
        let sum = wanted.entry(&key.namespace).or_default();
        *sum = sum.plus(&resources);
    }
    let exceeded = wanted
        .into_iter()
        .filter_map(|it| scratch.exceeded_quota(it.0, &it.1));
    exceeded
        .map(|it| it.describe("the Environment needs"))
        .collect()
}
