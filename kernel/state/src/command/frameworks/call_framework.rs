//! Queues a call to a framework's scheduler that may have side effects.
//!
//! *Flow:* the call waits in its seat and is shown to each turn until one answers it
//! (`kernel/scheduling/src/round/delivery.rs`). The caller reads the answer from the state.
//! *Guarantees:* a call has one answer, committed with the turn that gives it. Several turns may
//! see it, because a turn can be aborted. *Assumes:* the caller retries with the same sequence
//! number, so that the call is deduplicated.

use std::sync::Arc;

use kelson_model::access::Role;
use kelson_model::code::Code;
use kelson_model::feature::Feature;
use kelson_model::id::Index;
use kelson_model::object::{Namespace, ObjectKey};
use kelson_model::request;
use kelson_model::request::Refusal;
use kelson_scheduler_api::refusal::{OpRejection, RefusalCode};
use kelson_scheduler_api::{CallAnswer, MAX_CALL_BYTES, MAX_CALLS, SeatId};
use serde_json::Value;

use crate::access_scope::AccessScope;
use crate::command::ClientCommand;
use crate::context::Context;
use crate::record::{Call, Seat};
use crate::reply::{Reply, refusal};
use crate::state::State;

/// The calls that leave a workload's version and tasks as they are.
const HARMLESS_VERBS: [&str; 2] = ["pause", "run"];

/// Maximum length of a command name.
const MAX_COMMAND_BYTES: usize = 128;

/// A call to a framework's scheduler.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct CallFramework {
    /// The framework's name.
    pub framework: String,
    /// The seat's namespace.
    pub namespace: Namespace,
    /// A command that the framework defines.
    pub verb: String,
    /// JSON text.
    pub arguments: String,
}

impl CallFramework {
    /// The verb with which the leader reports on a canary analysis, and the state key that asks
    /// for one.
    pub const ANALYSIS: &str = "kelson.analysis";
}

impl From<request::CallFramework> for CallFramework {
    fn from(asked: request::CallFramework) -> Self {
        Self {
            framework: asked.framework,
            namespace: asked.namespace,
            verb: asked.verb,
            arguments: asked.arguments.to_string(),
        }
    }
}

form!(CallFramework { framework as Name, namespace, verb as Name, arguments });

impl ClientCommand for CallFramework {
    fn required_role(&self, state: &State) -> (Role, AccessScope) {
        if state.has(Feature::CanaryAnalysis) && self.verb == Self::ANALYSIS {
            return (Role::Member, AccessScope::ClusterWide);
        }
        (Role::Operator, AccessScope::In(self.namespace.clone()))
    }

    fn audit_target(&self) -> Option<String> {
        Some(format!(
            "{}@{} {}",
            self.framework, self.namespace, self.verb
        ))
    }

    fn changed_objects<'a>(&'a self, state: &'a State) -> Vec<&'a ObjectKey> {
        called_workloads(state, self)
    }
}

pub(crate) fn apply(
    state: &mut State,
    context: &Context,
    command: &CallFramework,
) -> Result<Reply, Refusal> {
    let limit_exceeded = |message: String| {
        Err(refusal(
            Code::RequestLimitExceeded,
            message,
            "shorten the command or its arguments",
        ))
    };
    let (verb, arguments) = (command.verb.len(), command.arguments.len());
    if verb > MAX_COMMAND_BYTES || arguments > MAX_CALL_BYTES {
        return limit_exceeded(format!(
            "the command has {verb} bytes and its arguments {arguments}; the limits are {MAX_COMMAND_BYTES} and {MAX_CALL_BYTES}"
        ));
    }
    let framework = state.frameworks.values().find(|framework| {
        framework.key.name == command.framework
            && framework.component.is_some()
            && framework.serves(&command.namespace)
    });
    let Some(framework) = framework else {
        let (name, namespace) = (&command.framework, &command.namespace);
        return Err(refusal(
            Code::NoSuchObject,
            format!("framework {name} has no active component in namespace {namespace}"),
            "see `kelson frameworks`",
        ));
    };
    let id = SeatId {
        framework: framework.key.clone(),
        namespace: command.namespace.clone(),
    };
    // Seats are permanent, so a caller must not be able to create one for an arbitrary namespace.
    let is_known = state.seats.contains_key(&id)
        || framework.key.namespace == id.namespace
        || framework.namespaces.contains(&id.namespace)
        || state.namespace_paths().contains(id.namespace.as_str());
    if !is_known {
        return Err(refusal(
            Code::NoSuchObject,
            format!("there is nothing in namespace {}", id.namespace),
            "see `kelson namespaces`",
        ));
    }
    state.ensure_seat(&id);
    let Some(mut seat) = state.seats.get(&id).map(|seat| Seat::clone(seat)) else {
        return Ok(context.done(None));
    };
    if seat.pending_calls(context.now).count() >= MAX_CALLS {
        return limit_exceeded(format!("{MAX_CALLS} calls of {id} are already pending"));
    }
    let call = Call {
        verb: command.verb.clone(),
        arguments: command.arguments.as_str().into(),
        by: context.principal.clone(),
        since: context.now,
        answer: None,
    };
    seat.calls.insert(context.index, Arc::new(call));
    evict_finished_calls(&mut seat, context);
    state.put_seat(seat);
    Ok(context.done(None))
}

/// Answers a call of a seat.
///
/// # Errors
/// The call is not pending.
pub(crate) fn answer(
    state: &mut State,
    context: &Context,
    seat: &SeatId,
    call: Index,
    answer: &CallAnswer,
) -> Result<(), OpRejection> {
    let over = || RefusalCode::Over.because("no such pending call");
    let mut seat = Seat::clone(state.seats.get(seat).ok_or_else(over)?);
    let pending = seat.calls.get_mut(&call);
    let pending = pending.filter(|call| call.answer.is_none());
    let pending = Arc::make_mut(pending.ok_or_else(over)?);
    pending.answer = Some(answer.clone());
    pending.arguments = "".into();
    evict_finished_calls(&mut seat, context);
    state.put_seat(seat);
    Ok(())
}

/// Evicts the oldest calls that are no longer pending, if there are too many.
fn evict_finished_calls(seat: &mut Seat, context: &Context) {
    let waiting = seat.pending_calls(context.now).count();
    let surplus = (seat.calls.len() - waiting).saturating_sub(MAX_CALLS);
    let finished = seat
        .calls
        .iter()
        .filter(|(_, call)| !call.is_pending(context.now));
    let finished: Vec<Index> = finished.map(|(at, _)| *at).take(surplus).collect();
    for at in finished {
        seat.calls.remove(&at);
    }
}

/// The workloads that a call names. Without a name, it may act on any of its seat.
fn called_workloads<'a>(state: &'a State, call: &CallFramework) -> Vec<&'a ObjectKey> {
    if HARMLESS_VERBS.contains(&call.verb.as_str()) {
        return Vec::new();
    }
    let arguments: Value = serde_json::from_str(&call.arguments).unwrap_or_default();
    let name = arguments.get("name").and_then(Value::as_str);
    let name = name.and_then(|it| it.rsplit('/').next());
    let is_called = |key: &&ObjectKey| {
        let framework = || state.framework_for(&key.kind, &key.namespace);
        key.namespace == call.namespace
            && name.is_none_or(|it| key.name == it)
            && framework().is_some_and(|it| it.key.name == call.framework)
    };
    state.workloads.values().filter(is_called).collect()
}
