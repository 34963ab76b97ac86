//! Records that a running task differs from its assignment, or matches it again.

use std::sync::Arc;

use kelson_model::drift::{DriftItem, DriftState, FieldDrift, Plane};
use kelson_model::id::{AgentId, TaskId};
use kelson_model::principal::Principal;
use serde::Deserialize;
use serde_json::Value;

use super::session::reject_stale_incarnation;
use crate::context::Context;
use crate::reply::Reply;
use crate::state::State;

/// Drift that an agent detected on its node.
#[derive(Debug, Clone, PartialEq, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct RecordAgentDrift {
    /// The reporting agent.
    pub agent: AgentId,
    /// The incarnation of its session.
    pub incarnation: u64,
    /// The affected task.
    pub task: TaskId,
    /// `cgroup/memory.limit_in_bytes`.
    pub field: String,
    /// The assigned value.
    pub desired: Value,
    /// The observed value.
    pub live: Value,
    /// Whether the difference is gone.
    pub is_healed: bool,
}

form!(RecordAgentDrift {
    agent,
    incarnation,
    task,
    field,
    desired,
    live,
    is_healed
});

pub(crate) fn apply(state: &mut State, context: &Context, command: &RecordAgentDrift) -> Reply {
    if let Some(over) = reject_stale_incarnation(state, command.agent, command.incarnation) {
        return over;
    }
    let Some(task) = state
        .tasks
        .get(command.task)
        .filter(|task| task.agent() == command.agent)
    else {
        return context.done(None);
    };
    let Some(object) = state.object_of(task.workload()) else {
        return context.done(None);
    };
    let key = object.key.clone();
    let is_same = |item: &DriftItem| {
        item.plane == Plane::Agent
            && item.task == Some(command.task)
            && item.fields.iter().any(|field| field.path == command.field)
    };
    let mut items: Vec<Arc<DriftItem>> = state.drift.iter().cloned().collect();
    let place = items
        .iter()
        .position(|item| item.state == DriftState::Open && is_same(item));
    let fields = vec![FieldDrift {
        path: command.field.clone(),
        op: "changed".to_owned(),
        desired: command.desired.clone(),
        live: command.live.clone(),
        changed_by: None,
    }];
    match (
        place.and_then(|place| items.get_mut(place)),
        command.is_healed,
    ) {
        (Some(item), true) => {
            let item = Arc::make_mut(item);
            item.state = DriftState::Healed;
            item.healed_at = Some(context.wall);
        }
        (Some(item), false) => {
            let item = Arc::make_mut(item);
            item.count += 1;
            item.fields = fields;
        }
        (None, is_healed) => items.push(Arc::new(DriftItem {
            object: key.clone(),
            task: Some(command.task),
            plane: Plane::Agent,
            state: if is_healed {
                DriftState::Healed
            } else {
                DriftState::Open
            },
            policy: object.lifecycle.drift,
            origin: object.origin.clone(),
            fields,
            changed_by: Principal::new("unknown", "agent"),
            first_seen: context.wall,
            healed_at: is_healed.then_some(context.wall),
            count: 1,
        })),
    }
    state.put_drift(items);
    let is_kept = || {
        let mut open = state.drift.iter();
        open.any(|item| item.state == DriftState::Open && is_same(item))
    };
    let (name, verb) = if command.is_healed {
        ("DriftHealed", "matches its assignment again")
    } else if is_kept() {
        ("DriftSeen", "was changed out of band")
    } else {
        (
            "DriftSeen",
            "was changed out of band (the drift report is full)",
        )
    };
    let message = format!(
        "{} of {} on {} {verb}: {} → {}",
        command.field, command.task, command.agent, command.desired, command.live
    );
    state.push_event(context.event(name, Some(&key), message));
    context.done(None)
}
