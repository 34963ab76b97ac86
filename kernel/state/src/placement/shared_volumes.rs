//! Binds the tasks that mount a Volume to its agent.
//!
//! *Flow*: every demand for such a task gets a constraint to one agent: that of its Volumes, or the
//! one that `volume_node.rs` chooses for new ones. The first launch creates them there.
//! *Guarantees*: schedulers need no knowledge of Volumes. If two first users are offered different
//! agents, the second launch is rejected, and its demand then follows the first.

use std::collections::BTreeSet;
use std::sync::Arc;

use kelson_model::agent::AgentState;
use kelson_model::capability::Capability;
use kelson_model::id::AgentId;
use kelson_model::object::{Namespace, ObjectKey};
use kelson_model::placement::{Constraint, NODE_ATTRIBUTE};
use kelson_model::resources::Resources;
use kelson_model::template::TaskTemplate;
use kelson_model::view::Explanation;
use kelson_model::volume::{VOLUME, VolumeState};
use kelson_scheduler_api::Demand;

use super::matchers::{Matchers, VOLUME_AGENT, attribute};
use super::volume_node::{can_enforce, can_store, choose_node};
use crate::object::Object;
use crate::record::Volume;
use crate::state::State;

/// The Volumes that decide where a task runs.
#[derive(Debug)]
pub(crate) struct SharedVolumes<'a> {
    pub(super) namespace: &'a Namespace,
    pub(super) names: BTreeSet<&'a str>,
}

fn blocked(reason: &str, message: String) -> Explanation {
    Explanation {
        reason: reason.to_owned(),
        message,
    }
}

impl<'a> SharedVolumes<'a> {
    /// Those of a template and of the templates that run on its agent: a main task and its
    /// sidecars, or the tasks of one `group`. `None` if there are none.
    pub(crate) fn of(
        state: &State,
        object: &'a Object,
        generation: u64,
        template: u32,
    ) -> Option<Self> {
        let generation = object.generation_of(generation)?;
        generation
            .templates
            .iter()
            .flat_map(|it| it.shared_volumes())
            .next()?;
        let spec = generation.spec.value();
        let pointers = state.template_reader(&object.key).pointers(&spec);
        let instance = |index: usize| {
            let pointer = pointers.get(index)?.as_str();
            if pointer.is_empty() || pointer.starts_with("/sidecars/") {
                return Some("");
            }
            let group = spec
                .pointer(pointer)?
                .get("group")
                .and_then(|it| it.as_str());
            Some(group.unwrap_or(pointer))
        };
        let all = generation.templates.iter().enumerate();
        let together = all.filter(|(index, _)| instance(*index) == instance(template as usize));
        let names: BTreeSet<_> = together.flat_map(|(_, it)| it.shared_volumes()).collect();
        let namespace = &object.key.namespace;
        (!names.is_empty()).then_some(Self { namespace, names })
    }

    pub(crate) fn keys(&self) -> impl Iterator<Item = ObjectKey> {
        self.names
            .iter()
            .map(|it| ObjectKey::new(VOLUME, self.namespace.clone(), it))
    }

    /// One of those that exist, and the disk that the others need. An error needs a user to act.
    pub(crate) fn locate<'s>(
        &self,
        state: &'s State,
    ) -> Result<(Option<&'s Volume>, Resources), Explanation> {
        let (mut first, mut disk) = (None, Resources::default());
        for key in self.keys() {
            let Some(request) = state.shared_volume_request(&key) else {
                let message =
                    format!("{key} is not declared: add its manifest, or remove the mount");
                return Err(blocked("VolumeUndeclared", message));
            };
            let Some(volume) = state.volume_of(&key, 0, &key.name).map(AsRef::as_ref) else {
                disk = disk.plus(&Volume::disk(request.size));
                continue;
            };
            let other: &Volume = first.get_or_insert(volume);
            let (id, agent) = (volume.id, volume.agent);
            if volume.state == VolumeState::Missing {
                let message = format!("{agent} no longer has {key}; {}", delete_hint(volume));
                return Err(blocked("VolumeMissing", message));
            }
            if other.agent != agent {
                let message = format!(
                    "{} is on {}, and {key} on {agent}: no task can mount both; `kelson volumes move {id} --to {}` joins them",
                    other.object, other.agent, other.agent
                );
                return Err(blocked("VolumesApart", message));
            }
        }
        Ok((first, disk))
    }

    /// The agent for a task, which must be `pinned` if that is given, and the disk for new Volumes.
    pub(crate) fn place(
        &self,
        state: &State,
        template: &TaskTemplate,
        pinned: Option<AgentId>,
    ) -> Result<(AgentId, Resources), Explanation> {
        if let Some(key) = self.keys().find(|it| state.is_frozen(it, 0)) {
            return Err(blocked(
                "VolumeInUse",
                format!("{key} is being moved or restored"),
            ));
        }
        let (existing, disk) = self.locate(state)?;
        let home = existing.map(|it| it.agent);
        if let Some(agent) = state.awaited_for_volumes(home) {
            let message = format!(
                "{agent} may have its Volumes, and has not reported them since the restore; rejoin it, or run `kelson agents gone {agent}`"
            );
            return Err(blocked("AgentAwaited", message));
        }
        if let Some((volume, pinned)) = existing.zip(pinned).filter(|it| it.0.agent != it.1) {
            let message = format!(
                "{} is on {}, but the task must run on {pinned}",
                volume.object, volume.agent
            );
            return Err(blocked("VolumesApart", message));
        }
        self.check_removed_users(state)?;
        if let Some(home) = home.filter(|_| disk.disk.0 == 0) {
            return Ok((home, disk));
        }
        let needed = disk.plus(&Volume::disk(template.resources.disk));
        if let Some(quota) = state.exceeded_quota(self.namespace, &needed) {
            return Err(blocked(
                "NamespaceLimit",
                format!("its Volumes cannot be created: {quota}"),
            ));
        }
        let chosen = home
            .or(pinned)
            .or_else(|| choose_node(state, self, template, &needed));
        let agent = chosen.and_then(|it| state.agents.get(&it));
        if self.needs_enforcement(state) && !agent.is_some_and(|it| can_enforce(it)) {
            let message = format!(
                "its new Volumes need {} of disk on an agent that supports `enforceSize`; {}",
                disk.disk.humanize(),
                Capability::ENFORCED_SIZES.fix
            );
            return Err(blocked("VolumeUnplaceable", message));
        }
        match agent {
            Some(agent) if can_store(agent, self.namespace, &needed) => Ok((agent.id, disk)),
            _ => {
                let any = match state.avoids_ephemeral_agents(template) {
                    true => "any eligible agent that is not ephemeral",
                    false => "any eligible agent",
                };
                let which = chosen.map_or_else(|| any.to_owned(), |it| it.to_string());
                let message = format!(
                    "its new Volumes need {} of disk, which is not free on {which}; lower their `size`",
                    disk.disk.humanize()
                );
                Err(blocked("VolumeUnplaceable", message))
            }
        }
    }

    /// Whether a new one has `enforceSize`.
    pub(super) fn needs_enforcement(&self, state: &State) -> bool {
        let new = self
            .keys()
            .filter(|it| state.volume_of(it, 0, &it.name).is_none());
        new.filter_map(|it| state.shared_volume_request(&it))
            .any(|it| it.enforce_size)
    }

    /// A workload that replaces a deleted one must not open the data before that one has exited.
    fn check_removed_users(&self, state: &State) -> Result<(), Explanation> {
        let volumes = self
            .names
            .iter()
            .filter_map(|it| state.shared_volume(self.namespace, it));
        for volume in volumes {
            let mut stopping = state.users_of(volume).filter(|it| it.stop().is_some());
            if let Some(task) = stopping.find(|it| {
                state
                    .object_of(it.workload())
                    .is_none_or(|it| it.is_removed)
            }) {
                let message = format!(
                    "{} of the deleted {} still uses {}",
                    task.id(),
                    task.object(),
                    volume.object
                );
                return Err(blocked("VolumeInUse", message));
            }
        }
        Ok(())
    }
}

fn delete_hint(volume: &Volume) -> String {
    format!(
        "`kelson volumes delete {} --yes` deletes its data, and its users restart with an empty one",
        volume.id
    )
}

/// Constrains a demand's template to the agent of its Volumes, or to none while they are unusable.
pub(super) fn with_shared_volumes(
    state: &State,
    object: &Object,
    demand: &Demand,
    mut template: Arc<TaskTemplate>,
) -> Arc<TaskTemplate> {
    let Some(volumes) = SharedVolumes::of(state, object, demand.generation, demand.template) else {
        return template;
    };
    let placed = volumes.place(state, &template, demand.agent).ok();
    let agent = placed.and_then(|(agent, _)| state.agents.get(&agent));
    let is = |name: &str, value: Option<String>| Constraint {
        attribute: name.to_owned(),
        is: Some(value.unwrap_or_default()),
        ..Constraint::default()
    };
    // The allocator has an index of node names, but they need not be unique.
    let node = agent
        .and_then(|it| attribute(it, NODE_ATTRIBUTE))
        .map(str::to_owned);
    let constraints = [
        is(VOLUME_AGENT, agent.map(|it| it.id.to_string())),
        is(NODE_ATTRIBUTE, node),
    ];
    Arc::make_mut(&mut template)
        .placement
        .constraints
        .extend(constraints);
    template
}

/// Explains a demand that its Volumes block. `template` is the demanded one.
pub fn explain_shared_volumes(
    state: &State,
    demand: &Demand,
    template: &TaskTemplate,
) -> Option<Explanation> {
    let object = state.object_of(demand.workload)?;
    let volumes = SharedVolumes::of(state, object, demand.generation, demand.template)?;
    let mut template = template.clone();
    let constraints = &mut template.placement.constraints;
    constraints.truncate(
        constraints
            .iter()
            .rposition(|it| it.attribute == VOLUME_AGENT)?,
    );
    let rules = Matchers::new(state, Some(volumes.namespace), &template.placement);
    let existing = volumes.locate(state).map(|it| it.0);
    if existing == Ok(None)
        && state.awaited_for_volumes(None).is_none()
        && !state
            .agents
            .values()
            .any(|it| it.is_schedulable() && rules.matches(it))
    {
        return None;
    }
    if let Err(why) = volumes.place(state, &template, demand.agent) {
        return Some(why);
    }
    let volume = existing.ok()??;
    let why = match state.agents.get(&volume.agent) {
        Some(agent) if agent.is_schedulable() => {
            let broken = rules.constraints().iter().find(|it| !it.matches(agent))?;
            format!("does not meet `{}`", broken.constraint)
        }
        Some(agent) if agent.state == AgentState::Ready => "is drained or cordoned".to_owned(),
        Some(_) | None => format!("cannot be reached; {}", delete_hint(volume)),
    };
    Some(blocked(
        "AgentAwaited",
        format!("{} is on {}, which {why}", volume.object, volume.agent),
    ))
}
