//! Keeps each autoscaled workload's count consistent with its specification.
//!
//! *Guarantees:* the count is within the bounds in force. No change of the specification resets it,
//! except one that removes the policy. An invalid policy leaves the previous one in force.

use std::collections::BTreeSet;
use std::sync::Arc;

use kelson_model::autoscale::{Autoscale, POINTER, ScaleDecision, ScaleReason};
use kelson_model::code::Code;
use kelson_model::event::Event;
use kelson_model::feature::Feature;
use kelson_model::id::AgentId;
use kelson_model::object::ObjectKey;
use kelson_model::principal::Principal;
use kelson_model::request::Refusal;
use kelson_model::spec::Spec;
use kelson_model::task::TaskState;
use serde_json::{Value, json};

use super::{State, desired_count};
use crate::object::{Generation, Object, ScaleState};
use crate::reply::refusal;
use crate::tasks::TaskRef;

/// How many agents keep the images of an idle workload.
const MAX_WARM_AGENTS: usize = 3;

/// `spec.autoscale`. Most specifications have none, and are not parsed.
fn written_policy(spec: &Spec) -> Option<Value> {
    spec.text()
        .contains("\"autoscale\":")
        .then(|| spec.pointer(POINTER))?
}

/// The reason and message of a decision's event.
pub(crate) fn decision_event(key: &ObjectKey, decision: &ScaleDecision) -> (&'static str, String) {
    let reason = if decision.to > decision.from {
        "ScaledUp"
    } else {
        "ScaledDown"
    };
    (reason, format!("{key} {decision}"))
}

impl State {
    /// The objects that have a [`ScaleState`], by workload ID.
    pub fn autoscaled(&self) -> impl Iterator<Item = &Arc<Object>> {
        self.directory
            .autoscaled()
            .iter()
            .filter_map(|it| self.object_of(*it))
    }

    /// The pointer of the count field, if the object's kind supports autoscaling.
    pub fn autoscaled_count(&self, key: &ObjectKey) -> Option<&str> {
        self.template_reader(key).kind?.autoscaled_count()
    }

    /// The specification that a scheduler reads. Under a policy, every generation has the current
    /// count, and the bounds in force and `stopFirst` as its `autoscale`.
    pub fn scheduler_spec(&self, object: &Object, generation: &Generation) -> String {
        let spec = generation.effective_spec();
        let with_count = || {
            if object.scale.is_none() {
                // The count field of a generation that was autoscaled is meaningless.
                written_policy(spec)?;
            }
            let (parent, field) = self.autoscaled_count(&object.key)?.rsplit_once('/')?;
            let field = field.replace("~1", "/").replace("~0", "~");
            let mut spec = spec.value();
            let count = desired_count(self, object)?;
            spec.pointer_mut(parent)?
                .as_object_mut()?
                .insert(field, count.into());
            let fields = spec.as_object_mut()?;
            fields.remove("autoscale");
            if let Some(scale) = &object.scale {
                let tasks = Vec::from_iter(scale.stop_first.iter().map(|it| it.0));
                let Autoscale { min, max, .. } = scale.policy;
                let shown = json!({"min": min, "max": max, "stopFirst": tasks});
                fields.insert("autoscale".to_owned(), shown);
            }
            Some(spec.to_string())
        };
        with_count().unwrap_or_else(|| spec.text().to_owned())
    }

    /// The newest policy. Neither a quarantined generation nor the undo of a release removes it.
    fn policy_in_force(&self, object: &Object) -> Option<Autoscale> {
        if !self.has(Feature::Autoscaling) || object.is_removed {
            return None;
        }
        let target = object.workload.and(object.target_generation())?;
        let undone = || {
            let rejected = &object.rollback.as_ref()?.rejected;
            // Only an undo from before cluster version 5 drops the policy. If it replaced no task,
            // it was aimed at the policy itself.
            let mut retained = object.history.iter();
            let is_same_version =
                retained.any(|it| it.spec == *rejected && it.template_ids == target.template_ids);
            written_policy(rejected).filter(|_| !is_same_version && object.scale.is_some())
        };
        let written = written_policy(&object.spec)
            .or_else(|| written_policy(&target.spec))
            .or_else(undone)?;
        self.autoscaled_count(&object.key)?;
        if target.templates.iter().any(|it| !it.volumes.is_empty()) {
            return None;
        }
        let previous = || Some(object.scale.as_ref()?.policy.clone());
        Autoscale::parse(&written).ok().or_else(previous)
    }

    /// The count of an object before it is autoscaled.
    fn running_count(&self, object: &Object) -> Option<u32> {
        let before = self.objects.get(&object.key).map_or(object, AsRef::as_ref);
        let spec = &before.target_generation()?.spec;
        let count = spec
            .pointer(self.autoscaled_count(&object.key)?)?
            .as_u64()?;
        u32::try_from(count).ok()
    }

    /// Updates `scale` of an object that is about to be written with a new row or count.
    pub(super) fn settle_scale(&mut self, object: &mut Object) {
        let Some(policy) = self.policy_in_force(object) else {
            if let Some(scale) = object.scale.take().filter(|_| !object.is_removed) {
                let (key, from) = (&object.key, scale.count);
                let to = desired_count(self, object).unwrap_or(0);
                let message = format!(
                    "{key} is no longer autoscaled: its count was {from}, and is now fixed at {to}"
                );
                self.push_kernel_event(key, ("AutoscaleRemoved", message));
            }
            return;
        };
        let mut scale = match object.scale.take() {
            Some(scale) => Arc::unwrap_or_clone(scale),
            None => ScaleState {
                count: policy.clamp(self.running_count(object).unwrap_or(1)),
                since: self.time,
                ..ScaleState::default()
            },
        };
        let (from, to) = (scale.count, policy.clamp(scale.count));
        if from != to {
            let ready = self
                .running_instances(object)
                .filter(|it| it.is_ready())
                .count();
            let decision = ScaleDecision {
                from,
                to,
                reason: ScaleReason::Bounds,
                ready: u32::try_from(ready).unwrap_or(u32::MAX),
                inputs: Vec::new(),
            };
            self.push_kernel_event(&object.key, decision_event(&object.key, &decision));
            (scale.count, scale.since, scale.last) = (to, self.time, Some(decision));
            scale.stop_first.clear();
        }
        if to == 0
            && let Some(agents) = self.agents_with_images(object)
        {
            scale.warm_agents = agents;
        }
        scale.policy = policy;
        object.scale = Some(Arc::new(scale));
    }

    fn running_instances(&self, object: &Object) -> impl Iterator<Item = TaskRef<'_>> {
        let live = object
            .workload
            .into_iter()
            .flat_map(|it| self.live_tasks_of(it));
        live.filter(|it| it.template() == 0 && it.state() == TaskState::Running)
    }

    /// Some agents that run the target generation; `None` if there are none.
    fn agents_with_images(&self, object: &Object) -> Option<Vec<AgentId>> {
        let template = *object.target_generation()?.template_ids.first()?;
        let tasks = self
            .running_instances(object)
            .filter(|it| it.template_id() == template);
        let agents: BTreeSet<AgentId> = tasks.map(|it| it.agent()).collect();
        (!agents.is_empty()).then(|| agents.into_iter().take(MAX_WARM_AGENTS).collect())
    }

    fn push_kernel_event(&mut self, key: &ObjectKey, (reason, message): (&str, String)) {
        self.push_event(Event {
            index: self.index,
            place: 0,
            at: self.wall_at(self.time),
            reason: reason.to_owned(),
            object: Some(key.clone()),
            message,
            by: Principal::kernel(),
        });
    }

    /// Rejects a manual edit that makes the policy invalid, or sets a count that has no effect.
    pub(crate) fn check_scale_edit(&self, object: &Object, edited: &Spec) -> Result<(), Refusal> {
        let key = &object.key;
        let both = written_policy(edited).zip(self.autoscaled_count(key));
        let Some((policy, count)) = both.filter(|_| self.has(Feature::Autoscaling)) else {
            return Ok(());
        };
        let refused =
            |message: String, hint: &str| Err(refusal(Code::UnsettableField, message, hint));
        if let Err(error) = Autoscale::parse(&policy) {
            return refused(format!("{key}: {error}"), "nothing was changed");
        }
        let mut templates = self
            .template_reader(key)
            .read(&edited.value())
            .into_iter()
            .flatten();
        if templates.any(|it| !it.volumes.is_empty()) {
            return refused(
                format!("{key} cannot have both autoscale and per-slot volumes"),
                "nothing was changed",
            );
        }
        let value = edited.pointer(count);
        if value != object.spec.pointer(count) && value != object.accepted_spec().pointer(count) {
            return refused(
                format!(
                    "{key} is autoscaled, so spec{} has no effect",
                    count.replace('/', ".")
                ),
                "set spec.autoscale.min or spec.autoscale.max instead; equal bounds fix the count",
            );
        }
        Ok(())
    }
}
