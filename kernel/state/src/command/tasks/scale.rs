//! Records the autoscaler's decisions.
//!
//! *Guarantees:* a decision that was made for another count has no effect, and no count leaves its
//! bounds. Each change is applied on its own, so a stale one does not hold up its batch.

use std::sync::Arc;

use kelson_model::autoscale::{ScaleCondition, ScaleDecision};
use kelson_model::id::{TaskId, WorkloadId};
use kelson_model::text;

use crate::context::Context;
use crate::object::Object;
use crate::reply::Reply;
use crate::state::{State, decision_event};

/// Sets the counts and conditions of autoscaled workloads.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Scale {
    /// The changes, applied in order.
    pub changes: Vec<ScaleChange>,
}

/// The change for one workload.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ScaleChange {
    /// The workload.
    pub workload: WorkloadId,
    /// The new count, if it changes.
    pub decision: Option<ScaleDecision>,
    /// For a scale-down: its tasks, least busy first.
    pub stop_first: Vec<TaskId>,
    /// The new condition; `None` clears it.
    pub condition: Option<ScaleCondition>,
}

impl ScaleChange {
    /// How many tasks of `stop_first` are stored.
    pub const MAX_STOP_FIRST: usize = 1024;
}

form!(Scale { changes });
form!(ScaleChange {
    workload,
    decision,
    stop_first,
    condition
});

pub(crate) fn apply(state: &mut State, context: &Context, command: &Scale) -> Reply {
    for change in &command.changes {
        apply_change(state, context, change);
    }
    context.done(None)
}

fn apply_change(state: &mut State, context: &Context, change: &ScaleChange) -> Option<()> {
    let mut object = Object::clone(state.object_of(change.workload)?);
    let before = object.scale.clone()?;
    let (key, scale) = (&object.key, Arc::make_mut(object.scale.as_mut()?));
    scale.condition = change.condition.as_ref().map(|it| ScaleCondition {
        reason: text::message(&it.reason),
        message: text::message(&it.message),
    });
    if scale.condition != before.condition {
        let (reason, message) = match &scale.condition {
            Some(it) => ("ScalingHeld", format!("{key}: {}", it.message)),
            None => ("ScalingResumed", format!("{key} follows its load again")),
        };
        state.push_event(context.event(reason, Some(key), message));
    }
    let decision = change.decision.clone().map(|it| ScaleDecision {
        to: before.policy.clamp(it.to),
        ..it
    });
    if let Some(decision) = decision.filter(|it| it.from == before.count && it.to != it.from) {
        let (reason, message) = decision_event(key, &decision);
        state.push_event(context.event(reason, Some(key), message));
        scale.stop_first.clear();
        if (1..decision.from).contains(&decision.to) {
            scale
                .stop_first
                .extend(change.stop_first.iter().take(ScaleChange::MAX_STOP_FIRST));
        }
        (scale.count, scale.since) = (decision.to, context.now);
        scale.last = Some(decision);
    }
    (*scale != *before).then(|| state.put_object(object))
}
