//! Sets or lifts a suspension, pin, promotion or approval.

use kelson_model::code::Code;
use kelson_model::history::{Happening, Outcome};
use kelson_model::id::Revision;
use kelson_model::overrides::{Order, Override, SetOverride};
use kelson_model::principal::Principal;
use kelson_model::request::Refusal;
use kelson_model::source::SourceRecord;

use crate::context::Context;
use crate::reply::{Reply, refusal};
use crate::state::State;

pub(crate) fn apply(
    state: &mut State,
    context: &Context,
    command: &SetOverride,
) -> Result<Reply, Refusal> {
    let SetOverride { source, order, .. } = command;
    expire_overrides(state, context, source);
    let Some(record) = state.sources.get(source) else {
        return Err(no_source(source));
    };
    let mut record = SourceRecord::clone(record);
    let before = record
        .overrides
        .iter()
        .position(|it| order.replaces(&it.order));
    let before = before.map(|place| record.overrides.remove(place));
    let by_team = command.by_team && state.cluster_version >= 4;
    if let Some(binding) = before.as_ref().filter(|it| by_team && it.binds_team()) {
        let message = format!("permission denied: {source} is {binding}");
        let hint = "ask a cluster-wide operator: a namespace role cannot change their override";
        return Err(refusal(Code::Denied, message, hint));
    }
    let (outcome, order, message) = match (command.lifts, before) {
        (true, Some(before)) => {
            let message = before.order.lifted_message();
            (Outcome::Lifted, before.order, message)
        }
        (true, None) => {
            let message = format!("{source} has no such override");
            return Err(refused(message, "`kelson status` lists its overrides"));
        }
        (false, _) => {
            check(state, context, command, &record)?;
            let new = Override {
                order: order.clone(),
                by: context.principal.clone(),
                reason: command.reason.chars().take(Override::MAX_REASON).collect(),
                at: context.wall,
                lasts: command.lasts,
                by_team,
            };
            let message = new.to_string();
            record.overrides.push(new);
            (Outcome::Overridden, order.clone(), message)
        }
    };
    record_change(state, context, source, outcome, &order, &message);
    state.put_source(record);
    Ok(context.done(None))
}

/// Deletes a source's expired overrides, with a history row for each. They lost effect on expiry,
/// however late this runs.
pub(crate) fn expire_overrides(state: &mut State, context: &Context, source: &str) {
    let is_expired = |it: &Override| !it.is_active(context.wall);
    let record = state.sources.get(source);
    let Some(record) = record.filter(|it| it.overrides.iter().any(is_expired)) else {
        return;
    };
    let mut record = SourceRecord::clone(record);
    let as_kernel = Context {
        principal: Principal::kernel(),
        ..context.clone()
    };
    for Override { order, by, .. } in record.overrides.iter().filter(|it| is_expired(it)) {
        let message = format!(
            "{}: the override by {by} has expired",
            order.lifted_message()
        );
        record_change(state, &as_kernel, source, Outcome::Lifted, order, &message);
    }
    record.overrides.retain(|it| !is_expired(it));
    state.put_source(record);
}

/// Emits the event and history row for an override that is set or lifted.
fn record_change(
    state: &mut State,
    context: &Context,
    source: &str,
    outcome: Outcome,
    order: &Order,
    message: &str,
) {
    let (revision, object, plan) = match order {
        Order::Pin(revision) | Order::Promote(revision) => (Some(revision), None, None),
        Order::Suspend(object) => (None, object.as_ref(), None),
        Order::Approve(plan) => (None, None, Some(plan.clone())),
    };
    let reason = if outcome == Outcome::Lifted {
        "OverrideLifted"
    } else {
        "Overridden"
    };
    state.push_event(context.event(reason, object, format!("source {source}: {message}")));
    let row = context.history_row(source, revision, outcome, message);
    state.push_history(Happening { plan, ..row });
}

fn check(
    state: &State,
    context: &Context,
    command: &SetOverride,
    record: &SourceRecord,
) -> Result<(), Refusal> {
    let source = &command.source;
    // Per-object suspensions must leave capacity for a pin and for suspending the whole source.
    let is_one_of_many = matches!(command.order, Order::Suspend(Some(_)) | Order::Approve(_));
    if is_one_of_many && record.overrides.len() + 3 >= Override::MAX_PER_SOURCE {
        let message = format!("{source} has reached its limit of overrides");
        return Err(refused(message, "remove some, or suspend the whole source"));
    }
    match &command.order {
        Order::Suspend(Some(key)) => {
            let owner = state.objects.get(key).and_then(|it| it.source.as_ref());
            if owner == Some(source) {
                return Ok(());
            }
            let message = format!("{source} has no {key}");
            Err(refusal(Code::NoSuchObject, message, "see `kelson status`"))
        }
        Order::Promote(revision) => check_promotion(state, context, command, revision),
        Order::Suspend(None) | Order::Pin(_) | Order::Approve(_) => Ok(()),
    }
}

/// Checks a promotion against the current state of the preceding environment.
fn check_promotion(
    state: &State,
    context: &Context,
    command: &SetOverride,
    revision: &Revision,
) -> Result<(), Refusal> {
    let source = &command.source;
    let Some(before) = state
        .declaration(source)
        .and_then(|it| it.preceding_environment(source))
    else {
        let message = format!("{source} has no preceding environment");
        return Err(refused(message, "set `after:`, or pin it"));
    };
    let record = state.sources.get(&before);
    let short = revision.short();
    let Some(record) = record.filter(|it| it.applied.as_ref() == Some(revision)) else {
        let message = format!("{before} has not applied {short}");
        return Err(refusal(Code::StalePlan, message, "refresh and retry"));
    };
    let Some(soak) = command.soak else {
        return Ok(());
    };
    let healthy = record.soaked(soak);
    if healthy.is_some_and(|(_, due)| due <= context.wall) {
        return Ok(());
    }
    let message = match healthy {
        Some(_) => format!("{short} has not been healthy in {before} for {soak}"),
        None if record.deviates_from_branch() => {
            format!(
                "{before} {}",
                SourceRecord::deviation_reason(&record.overrides)
            )
        }
        None => format!("{short} is not healthy in {before}"),
    };
    Err(refused(message, "wait for it, or use --force"))
}

fn refused(message: String, hint: &str) -> Refusal {
    refusal(Code::OverrideRefused, message, hint)
}

pub(crate) fn no_source(name: &str) -> Refusal {
    let message = format!("there is no source {name:.200}");
    refusal(Code::NoSuchSource, message, "see `kelson source`")
}
