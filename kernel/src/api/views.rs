//! Converts state records to the JSON views of `kelson_model::view`.

use std::collections::BTreeMap;

use kelson_model::agent::AgentDescription;
use kelson_model::event::Event;
use kelson_model::namespace::Amounts;
use kelson_model::object::Namespace;
use kelson_model::quantity::Millis;
use kelson_model::report::API_VERSION;
use kelson_model::resources::Amount;
use kelson_model::time::{ClusterTime, WallTime};
use kelson_model::view::{
    AgentView, CordonView, DeviceView, DrainView, EventView, FrameworkRow, FrameworkView,
    GenerationView, Metadata, NamespaceView, ObjectRow, ObjectView, QuarantineView, SeatState,
    SeatView, StrangerView, VolumeView,
};
use kelson_scheduling::round::RoundMemory;
use kelson_state::object::Object;
use kelson_state::record::{Agent, Drain, Framework, HeldDevice, Seat, Volume};
use kelson_state::{State, report};
use serde_json::value::RawValue;

/// An object as watchers get it.
pub(crate) fn object_row<'a>(state: &State, object: &'a Object) -> ObjectRow<&'a RawValue> {
    let status = report::object_status(state, object);
    let former = object.lifecycle.previous_key(&object.key);
    ObjectRow {
        key: object.key.clone(),
        labels: object.labels.clone(),
        lifecycle: object.lifecycle.clone(),
        origin: object.origin.clone(),
        // It is canonical JSON, so it is copied without building a tree.
        spec: serde_json::from_str(object.spec.text()).unwrap_or(RawValue::NULL),
        generation: object.generation,
        revision: object.revision.clone(),
        source: object.source.clone(),
        quarantine: quarantine(object),
        sync: object.sync(),
        health: status.health,
        reason: status.reason,
        message: status.message,
        rollout: status.rollout,
        tasks: status.tasks,
        changed_by: Some(object.changed_by.clone()),
        changed_at: object.changed_at,
        is_removed: object.is_removed,
        good_generation: object.good_generation,
        by_hand: object.by_hand.clone(),
        written: object.written.clone(),
        rejected_spec: object.rollback.as_ref().map(|it| it.rejected.clone()),
        image_pins: crate::images::pins_of(state, object),
        served_ports: super::served_ports::served_ports(state, object),
        has_left_volumes: former.is_some_and(|it| state.volumes_of(&it).next().is_some()),
    }
}

fn quarantine(object: &Object) -> Option<QuarantineView> {
    let quarantine = object.quarantine.as_ref()?;
    Some(QuarantineView {
        generation: quarantine.generation,
        reason: quarantine.reason.clone(),
    })
}

/// An object as `kelson get -o json` prints it.
pub(crate) fn object_view(state: &State, object: &Object) -> ObjectView {
    let history = object.history.iter().map(|generation| GenerationView {
        generation: generation.number,
    });
    ObjectView {
        api_version: API_VERSION.to_owned(),
        kind: object.key.kind.clone(),
        metadata: Metadata {
            name: object.key.name.clone(),
            namespace: object.key.namespace.clone(),
            labels: object.labels.clone(),
            lifecycle: object.lifecycle.clone(),
        },
        spec: object.spec.clone(),
        status: report::object_status(state, object),
        changed_by: object.changed_by.clone(),
        changed_at: object.changed_at.to_string(),
        history: history.collect(),
        good_generation: object.good_generation,
        quarantine: quarantine(object),
    }
}

/// One agent.
pub(crate) fn agent_view(state: &State, agent: &Agent) -> AgentView {
    let description = AgentDescription::clone(&agent.description);
    AgentView {
        id: agent.id.to_string(),
        name: description.name,
        state: agent.state,
        since: agent.state_at.to_string(),
        drain: agent.drain.as_deref().map(drain_view),
        cordon: agent.cordon.as_deref().map(|cordon| CordonView {
            by: cordon.by.clone(),
            reason: Some(cordon.reason.clone()).filter(|it| !it.is_empty()),
            at: cordon.at.to_string(),
        }),
        address: description.address,
        pid: description.pid,
        version: description.version,
        resources: description.resources,
        used: agent.used.clone(),
        reservations: agent.reservations.clone(),
        devices: device_views(agent),
        ports: description.ports,
        attributes: description.attributes,
        tasks: state.live_on(agent.id),
        incarnation: agent.incarnation,
        proxy: agent.proxy.as_deref().cloned(),
        conditions: agent.conditions().cloned().collect(),
        strangers: state
            .unknown_tasks_on(agent.id)
            .map(|(task, unknown)| StrangerView {
                id: task.to_string(),
                name: unknown.name.clone(),
                ending: unknown.is_stopping,
            })
            .collect(),
    }
}

fn device_views(agent: &Agent) -> BTreeMap<String, Vec<DeviceView>> {
    let mut views = BTreeMap::new();
    for (resource, ids) in &agent.description.devices {
        let of_resource = ids.iter().map(|id| {
            let (mut used, mut tasks) = (Amount(0), Vec::new());
            for (task, held) in &agent.used_devices {
                let its = |device: &&HeldDevice| device.resource == *resource && device.id == *id;
                if let Some(device) = held.iter().find(its) {
                    used.0 += device.share.0;
                    tasks.push(task.to_string());
                }
            }
            let id = id.clone();
            DeviceView { id, used, tasks }
        });
        views.insert(resource.clone(), of_resource.collect());
    }
    views
}

fn drain_view(drain: &Drain) -> DrainView {
    let ends = |span: Millis| WallTime(drain.at.0.saturating_add(span.0)).to_string();
    DrainView {
        by: drain.by.clone(),
        reason: (!drain.reason.is_empty()).then(|| drain.reason.clone()),
        at: drain.at.to_string(),
        deadline: drain.deadline.map(ends),
    }
}

/// A framework as watchers get it.
pub(crate) fn framework_row(framework: &Framework) -> FrameworkRow {
    FrameworkRow {
        name: framework.key.name.clone(),
        namespace: framework.key.namespace.clone(),
        built_in: framework.is_built_in,
        component: framework.component.clone(),
        fault: fault(framework),
        fault_of: framework.fault.as_ref().map(|(digest, _)| digest.clone()),
        fault_cause: framework.cause,
        namespaces: framework.namespaces.clone(),
        description: framework.description.as_deref().cloned(),
    }
}

fn fault(framework: &Framework) -> Option<String> {
    framework.fault.as_ref().map(|(_, reason)| reason.clone())
}

/// Lists all namespaces, or one subtree, with parents before their children.
pub(crate) fn namespace_views(state: &State, within: Option<&Namespace>) -> Vec<NamespaceView> {
    let all = state.namespace_paths().into_iter();
    let all = all.filter_map(|path| path.parse::<Namespace>().ok());
    let mut names: Vec<Namespace> = all
        .filter(|name| within.is_none_or(|within| name.is_within(within)))
        .collect();
    names.sort_by(|a, b| a.as_str().split('/').cmp(b.as_str().split('/')));
    let view = |name: Namespace| {
        let path = name.as_str();
        let declared = state.declared(path);
        let allowed = state.allowance(&name);
        NamespaceView {
            weight: state.weight_of(path),
            guarantee: declared.map_or_else(Amounts::default, |spec| spec.guarantee.clone()),
            limit: declared.map_or_else(Amounts::default, |spec| spec.limit.clone()),
            max_priority: allowed.max_priority,
            preempts: allowed.preempts,
            used: state.usage_of(path),
            name,
        }
    };
    names.into_iter().map(view).collect()
}

/// One volume.
pub(crate) fn volume_view(state: &State, volume: &Volume) -> VolumeView {
    let agent = state.agents.get(&volume.agent);
    VolumeView {
        id: volume.id.to_string(),
        name: volume.name.clone(),
        object: volume.object.clone(),
        slot: volume.slot,
        agent: volume.agent.to_string(),
        agent_name: agent.map(|it| it.description.name.clone()),
        size: volume.size,
        state: volume.state,
        role: volume.role,
        held: volume.is_held(),
        size_enforced: volume.is_enforced,
        made_at: volume.created.to_string(),
        orphaned_at: crate::handle::volume_owner::orphaned_at(state, volume)
            .map(|at| at.to_string()),
        task: state
            .users_of(volume)
            .next()
            .map(|task| task.id().to_string()),
    }
}

/// One framework with its seats, as `kelson frameworks` prints it.
pub(crate) fn framework_view(
    state: &State,
    framework: &Framework,
    memory: &RoundMemory,
    now: ClusterTime,
) -> FrameworkView {
    let described = framework.description.as_ref();
    let kinds = described
        .iter()
        .flat_map(|described| &described.kinds)
        .map(|kind| kind.kind.clone());
    let seats = state
        .seats
        .values()
        .filter(|seat| seat.id.framework == framework.key);
    FrameworkView {
        name: framework.key.name.clone(),
        namespace: framework.key.namespace.clone(),
        built_in: framework.is_built_in,
        component: framework.component.clone(),
        version: described.map(|described| described.version.clone()),
        kinds: kinds.collect(),
        namespaces: framework.namespaces.clone(),
        fault: fault(framework),
        limits: framework.limits.clone(),
        seats: seats
            .map(|seat| seat_view(state, seat, memory, now))
            .collect(),
    }
}

fn seat_view(state: &State, seat: &Seat, memory: &RoundMemory, now: ClusterTime) -> SeatView {
    let pause = memory.pauses().get(&seat.id);
    let deafness = memory.delivery_failure(state, &seat.id);
    let failing = memory.failing(state, &seat.id).or(pause);
    let cause = deafness.map_or("", |_| "a call or a message waits: ");
    let demand: u64 = seat
        .demand
        .iter()
        .map(|demand| u64::from(demand.count))
        .sum();
    SeatView {
        namespace: seat.id.namespace.clone(),
        turn_no: seat.turn_no,
        state: match (pause, demand) {
            (Some(_), _) => SeatState::Paused,
            (None, 1..) => SeatState::Waiting,
            (None, 0) => SeatState::Idle,
        },
        demand,
        used: seat.used.clone(),
        refusals: seat
            .refusals
            .iter()
            .map(|refusal| refusal.reason.clone())
            .collect(),
        fault: failing
            .map(|it| format!("{cause}{}", it.error))
            .or_else(|| {
                let (key, error) = state.isolated_in(seat).next()?;
                Some(format!("{key} is isolated: {error}"))
            }),
        failures: failing.map_or(0, |it| it.failures),
        retry_in_ms: failing.map(|it| it.until.since(now).0),
    }
}

/// One event, with its time as text.
pub(crate) fn event_view(event: &Event) -> EventView {
    EventView {
        index: event.index.0,
        at: event.at.to_string(),
        reason: event.reason.clone(),
        object: event.object.clone(),
        message: event.message.clone(),
        by: event.by.clone(),
    }
}
