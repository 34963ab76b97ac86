//! Conditions shown in the status of namespaces, sources and workloads with volumes.

use std::sync::Arc;

use kelson_model::namespace::ReservationSpec;
use kelson_model::object::{Health, Namespace};
use kelson_model::overrides::{Order, Override};
use kelson_model::quantity::Bytes;
use kelson_model::resources::Resources;
use kelson_model::source::SourceRecord;
use kelson_model::text::pluralize;
use kelson_model::view::Explanation;

use super::wording::{describe_volume, line};
use crate::object::Object;
use crate::placement::Matcher;
use crate::record::Agent;
use crate::state::{State, reserved_from};

/// Explains which quota, of the namespace or an ancestor, blocks one more task of this size.
pub fn explain_quota(
    state: &State,
    namespace: &Namespace,
    shape: &Resources,
) -> Option<Explanation> {
    let reached = state.exceeded_quota(namespace, shape)?;
    let orphans = reached
        .disk_quota_namespace()
        .and_then(|path| explain_orphans(state, path));
    let message = format!("{reached}{}", orphans.unwrap_or_default());
    Some(line("Limit", message))
}

/// Reports how much of a namespace's disk its orphaned volumes use.
fn explain_orphans(state: &State, path: &str) -> Option<String> {
    let orphans = state.volumes.values().filter(|volume| {
        let mut around = volume.object.namespace.ancestors();
        volume.orphaned.is_some() && around.any(|it| it == path)
    });
    let size = orphans.fold(0_u64, |sum, volume| sum.saturating_add(volume.size.0));
    (size > 0).then(|| {
        format!(
            "; orphaned volumes use {} of that: list them with `kelson volumes -A`, and remove \
             them with `kelson volumes delete`",
            Bytes(size).humanize()
        )
    })
}

/// Explains an unmet reservation: too few agents, an agent that is too small or unschedulable, or
/// capacity that others still use.
pub(crate) fn explain_reservations(
    state: &State,
    namespace: &Namespace,
) -> Option<(Health, Explanation)> {
    let spec = state.declared(namespace.as_str())?;
    let requests = spec.reservations.iter();
    let all: Vec<String> = requests
        .filter_map(|it| unmet(state, namespace, it))
        .collect();
    if !all.is_empty() {
        return Some((Health::Degraded, line("Reservation", all.join("; "))));
    }
    let mut holders = state.reservation_holders(namespace.as_str());
    if let Some(small) = holders.find(|agent| !agent.description.resources.fits(&agent.reserved()))
    {
        let (id, has) = (small.id, &small.description.resources);
        let message = format!(
            "{id} came back with {has}, which is less than its reservation: another agent is chosen once the manifest changes"
        );
        return Some((Health::Degraded, line("Reservation", message)));
    }
    let mut holders = state.reservation_holders(namespace.as_str());
    if let Some(away) = holders.find(|agent| !agent.is_schedulable()) {
        let id = away.id;
        let message = match away.cordon {
            Some(_) => {
                format!("{id} holds its reservation and is cordoned; run `kelson uncordon {id}`")
            }
            None => format!(
                "{id} holds its reservation but accepts no tasks: another agent is chosen after `kelson agents gone {id}`"
            ),
        };
        return Some((Health::Degraded, line("Reservation", message)));
    }
    let mut holders = state.reservation_holders(namespace.as_str());
    let waiting = holders.find(|agent| {
        // The part of `free` that is reserved for this namespace alone.
        let own = |free: &Resources| {
            let kept = |from| reserved_from(&agent.reservations, free, from);
            kept(None).minus(&kept(Some(namespace)))
        };
        !own(&agent.free()).fits(&own(&agent.description.resources))
    })?;
    let message = format!(
        "{} reserves capacity for it as it becomes free; tasks that already run there are not \
         evicted",
        waiting.id
    );
    Some((Health::Progressing, line("Reservation", message)))
}

/// Explains that too few agents hold a reservation, and why no others can.
fn unmet(state: &State, namespace: &Namespace, request: &ReservationSpec) -> Option<String> {
    let (name, amount) = (&request.name, &request.resources);
    let holders = state.reservation_holders(namespace.as_str());
    let count = holders
        .filter(|it| it.has_reservation(namespace, name))
        .count();
    if u32::try_from(count).unwrap_or(u32::MAX) >= request.agents {
        return None;
    }
    let wanted = pluralize(request.agents, "agent");
    let other = if count == 0 { "" } else { " other" };
    let lack = unmet_requirement(state, namespace, request);
    Some(format!(
        "{count} of {wanted} reserve {amount} for it ({name}): no{other} agent {lack}"
    ))
}

/// The requirement that no remaining agent meets.
fn unmet_requirement(state: &State, namespace: &Namespace, request: &ReservationSpec) -> String {
    let mut left: Vec<&Arc<Agent>> = state.agents.values().collect();
    left.retain(|agent| agent.is_schedulable() && !agent.has_reservation(namespace, &request.name));
    if left.is_empty() {
        return "accepts tasks".to_owned();
    }
    let mut asked: Vec<String> = Vec::new();
    for constraint in &request.constraints {
        if let Some(matcher) = Matcher::new(state, None, constraint) {
            left.retain(|agent| matcher.matches(agent));
        }
        asked.push(format!("`{constraint}`"));
        if left.is_empty() {
            return format!("that accepts tasks meets {}", asked.join(" and "));
        }
    }
    let which = if asked.is_empty() {
        "accepts tasks"
    } else {
        "meets the constraints"
    };
    format!("that {which} is large enough, given its existing reservations")
}

/// Explains a source's pins and suspended objects.
pub fn explain_overrides(record: &SourceRecord) -> impl Iterator<Item = Explanation> + '_ {
    // A suspension of the whole source is reported as a hold.
    let is_manual = |it: &&Override| matches!(it.order, Order::Pin(_) | Order::Suspend(Some(_)));
    let overrides = record.overrides.iter().filter(is_manual);
    overrides.map(|it| line("Overridden", it.to_string()))
}

/// Explains in one line that volumes have not grown to their requested size.
pub(crate) fn explain_undersized_volumes(state: &State, object: &Object) -> Option<Explanation> {
    state.volumes_of(&object.key).next()?;
    let requests = state.volume_requests(&object.key);
    let mut small = state.volumes_of(&object.key).filter_map(|volume| {
        let mut requests = requests.iter();
        let wanted = requests.find(|request| request.name == volume.name)?.size;
        (volume.size < wanted && volume.orphaned.is_none()).then_some((volume, wanted))
    });
    let (volume, wanted) = small.next()?;
    let more = match small.count() {
        0 => String::new(),
        count => format!(", and {count} more could not grow"),
    };
    let (which, has, wanted) = (
        describe_volume(volume),
        volume.size.humanize(),
        wanted.humanize(),
    );
    let message = format!("{which} has {has} but {wanted} is requested{more}");
    Some(line("VolumeSmall", message))
}

/// Names a task whose check keeps failing, but has not reached its threshold yet.
pub(super) fn explain_failing_checks(state: &State, object: &Object) -> Option<Explanation> {
    let workload = object
        .workload
        .filter(|it| state.counts_of(*it).failing > 0)?;
    let task = state
        .live_tasks_of(workload)
        .find(|it| it.is_failing_checks())?;
    Some(line(
        "CheckFailing",
        format!("{} is failing a check ({})", task.name(), task.message()),
    ))
}

/// Adds the output of a failing check, which schedulers cannot read, to the status `NotReady`.
pub(super) fn explain_unready(state: &State, object: &Object) -> Option<Explanation> {
    let workload = object
        .workload
        .filter(|_| object.status.reason == "NotReady")?;
    let mut tasks = state.live_tasks_of(workload);
    let task = tasks.find(|it| !it.is_ready() && !it.message().is_empty())?;
    let message = format!(
        "{} ({}: {})",
        object.status.message,
        task.name(),
        task.message()
    );
    Some(line("NotReady", message))
}
