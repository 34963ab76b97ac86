//! The status of a Volume, and of workloads that cannot mount theirs.

use kelson_model::agent::AgentState;
use kelson_model::object::{Health, RolloutState};
use kelson_model::view::Explanation;
use kelson_model::volume::VolumeState;

use super::conditions::explain_undersized_volumes;
use super::transfers::{explain_transfer, explain_unconverted};
use crate::object::Object;
use crate::placement::SharedVolumes;
use crate::state::State;

/// A Volume is healthy before its first user starts, because that user may depend on it.
pub(super) fn volume_health(
    state: &State,
    object: &Object,
) -> (Health, Option<String>, Option<String>, Option<RolloutState>) {
    let status = |health, reason: Option<&str>, message: String| {
        (health, reason.map(str::to_owned), Some(message), None)
    };
    if let Some((health, it)) = explain_transfer(state, object) {
        return status(health, Some(&it.reason), it.message);
    }
    let Some(volume) = state.shared_volume(&object.key.namespace, &object.key.name) else {
        return status(
            Health::Healthy,
            None,
            "it is created with its first task".to_owned(),
        );
    };
    let (id, agent) = (volume.id, volume.agent);
    let is_gone = state
        .agents
        .get(&agent)
        .is_none_or(|it| it.state == AgentState::Gone);
    if is_gone || volume.state == VolumeState::Missing {
        let message = format!(
            "{id} on {agent} is lost; restore it with `kelson backup restore`, or `kelson volumes delete {id} --yes` lets its users start with an empty one"
        );
        return status(Health::Degraded, Some("VolumeMissing"), message);
    }
    match explain_undersized_volumes(state, object).or_else(|| explain_unconverted(state, object)) {
        Some(it) => status(Health::Healthy, Some(&it.reason), it.message),
        None => status(Health::Healthy, None, format!("{id} on {agent}")),
    }
}

/// Explains why no new task of a workload can mount its Volumes, even if the current ones run.
pub(super) fn explain_unmountable(state: &State, object: &Object) -> Option<Explanation> {
    object.shared_volumes().next()?;
    let templates = (0..).zip(&object.generation_of(object.generation)?.templates);
    let mut all = templates
        .filter_map(|(index, _)| SharedVolumes::of(state, object, object.generation, index));
    all.find_map(|it| it.locate(state).err())
}
