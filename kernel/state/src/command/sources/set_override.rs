//! Sets or lifts a suspension, pin, promotion or approval.

use kelson_model::access::Role;
use kelson_model::code::Code;
use kelson_model::feature::Feature;
use kelson_model::history::{Happening, Outcome};
use kelson_model::id::Revision;
use kelson_model::overrides::{Automatic, Order, Override, SetOverride};
use kelson_model::ownership::other_cluster_denial;
use kelson_model::principal::Principal;
use kelson_model::request::Refusal;
use kelson_model::source::SourceRecord;

use super::override_checks::{
    check_pin, check_promoted, check_resumed, check_seen, check_unpin, protected_changes,
};
use super::roles;
use crate::access_scope::AccessScope;
use crate::command::ClientCommand;
use crate::compat;
use crate::context::Context;
use crate::reply::{Reply, refusal};
use crate::state::{State, binding_denial};

form!(SetOverride {
    source as Name, order, lifts, reason, lasts, soak, by_team since 4, seen since 5,
    anyway since 5, automatic since 5,
});

impl ClientCommand for SetOverride {
    fn required_role(&self, state: &State) -> (Role, AccessScope) {
        roles::for_override(state, self)
    }

    fn audit_target(&self) -> Option<String> {
        let end = if self.lifts { " no more" } else { "" };
        Some(format!("{} {}{end}", self.source, self.order))
    }
}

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
    // An override from before a move can still be lifted, because it would block the move back.
    let is_leftover = command.lifts && before.is_some();
    if !is_leftover
        && command.automatic.is_none()
        && let Some(cluster) = state.deploying_cluster(source)
    {
        let (message, hint) = other_cluster_denial(source, &cluster);
        return Err(refused(message, &hint));
    }
    let by_team = command.by_team && state.has(Feature::TeamOperators);
    let binds = |it: &&Override| {
        it.binds_team() && !compat::team_may_change(state.cluster_version, &it.order)
    };
    if let Some(binding) = before.as_ref().filter(|it| by_team && binds(it)) {
        return Err(binding_denial(source, binding));
    }
    let mut protected = Vec::new();
    let (outcome, order, message) = match (command.lifts, before) {
        (true, Some(before)) => {
            if state.has(Feature::SourceTracking) {
                check_seen(command, &before)?;
                match order {
                    _ if command.anyway => {}
                    Order::Pin(pinned) => check_unpin(&record, pinned, context.wall)?,
                    Order::Suspend(_) => protected = protected_changes(state, context.wall),
                    Order::Promote(_) | Order::Approve(_) => {}
                }
            }
            if matches!(order, Order::Pin(_)) {
                (record.rolled_back.iter_mut()).for_each(|it| it.is_under_pin = false);
            }
            let message = before.order.lifted_message();
            (Outcome::Lifted, before.order, message)
        }
        (false, Some(before)) if command.automatic == Some(Automatic::Revision) => {
            check(state, context, command, &record)?;
            let order = order.clone();
            record.overrides.push(Override { order, ..before });
            state.put_source(record);
            return Ok(context.done(None));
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
    check_resumed(state, protected, context.wall)?;
    if !command.lifts && matches!(order, Order::Pin(_) | Order::Suspend(None)) {
        state.update_soak(source, |soak| soak.pause(context.soak_clock()));
    }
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
    if command.by_team {
        state.check_team_override(source, None, context.wall)?;
    }
    if command.automatic.is_some() && !matches!(command.order, Order::Promote(_)) {
        let message = "only a promotion can be automatic".to_owned();
        return Err(refused(message, "remove `automatic` from the request"));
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
        Order::Pin(revision) if !command.anyway => check_pin(state, record, revision),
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
    let known = state.sources.get(&before);
    let now = known.map_or(context.wall, |it| it.soak_time(context.wall));
    let record = known.map(|it| it.as_deployed());
    let short = revision.short();
    let is_automatic = command.automatic.is_some();
    // A user promotes what the preceding environment runs now.
    let record = record.filter(|it| is_automatic || it.applied.as_ref() == Some(revision));
    let Some(record) = record else {
        let message = format!("{before} is not at {short}");
        return Err(refusal(
            Code::StalePlan,
            message,
            "review its revision, and retry",
        ));
    };
    if !is_automatic && !command.anyway {
        check_promoted(state, source, revision)?;
    }
    let declared = || state.declaration(source).and_then(|it| it.soak);
    let soak = match is_automatic {
        true => Some(declared().unwrap_or_default()),
        false => command.soak,
    };
    let Some(soak) = soak else {
        return Ok(());
    };
    let versions = record.soak();
    let due = versions.due(soak).find(|(it, _)| *it == revision);
    let is_healthy = is_automatic || record.healthy().is_some();
    // A rolled-back release never soaks, so health alone must do for one that a user asks for.
    let is_due = match due {
        Some((_, due)) => due <= now,
        None => command.anyway && !is_automatic && soak.0 == 0,
    };
    if is_healthy && is_due {
        return Ok(());
    }
    let is_crashing = versions.clock.is_some_and(|it| it.wall > now);
    let message = match due.filter(|_| is_healthy) {
        Some(_) if is_crashing && soak.0 == 0 => {
            format!("tasks of {short} keep crashing in {before}")
        }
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
