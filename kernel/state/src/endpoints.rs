//! Endpoints: the live tasks with ports or an address, and which of them get traffic.

use core::net::IpAddr;
use std::collections::BTreeMap;

use kelson_model::agent::AgentState;
use kelson_model::discovery::{EndpointPort, GROUP_SLOT, HOST_ID, HOST_IP, ScopedName, Subset};
use kelson_model::endpoints::{EndpointView, ServiceView};
use kelson_model::feature::Feature;
use kelson_model::id::TaskId;
use kelson_model::task::TaskState;
use kelson_model::task_network::ROUTED;
use kelson_model::template::MAX_TEMPLATES;
use kelson_model::view::Explanation;

use crate::object::Object;
use crate::record::{Agent, ServiceRecord};
use crate::state::{State, find_template};
use crate::tasks::TaskRef;

/// Whether an endpoint can take traffic.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Readiness {
    /// It passes its readiness check, and its agent is reachable.
    Ready,
    /// It was ready when its agent became unreachable. Tasks and the proxy outlive their agent.
    Presumed,
    /// It is ready, but its scheduler holds traffic back, or a restore is loading its data.
    Standby,
    /// Its process has not started.
    Starting,
    /// It does not pass its readiness check.
    Unready,
    /// It has been asked to stop.
    Stopping,
    /// Its agent is unreachable.
    Unreachable,
}

impl Readiness {
    /// The readiness of a task; `None` if it is no endpoint or has terminated. A sidecar is ready
    /// only while its main task is, because it may forward to it.
    pub fn for_task(state: &State, task: TaskRef<'_>) -> Option<Self> {
        if task.state().is_terminal() || !is_endpoint(state, task) {
            return None;
        }
        match (Self::ignoring_group(state, task)?, main_of(state, task)) {
            (Self::Ready | Self::Presumed, _) if is_on_standby(state, task) => Some(Self::Standby),
            (Self::Ready | Self::Presumed, main) if state.is_loading(main.unwrap_or(task)) => {
                Some(Self::Standby)
            }
            (Self::Ready | Self::Presumed, Some(main)) => Self::ignoring_group(state, main),
            (own, _) => Some(own),
        }
    }

    fn ignoring_group(state: &State, task: TaskRef<'_>) -> Option<Self> {
        let agent = state.agents.get(&task.agent())?;
        let is_ready = task.is_ready() || serves_while_unready(state, task);
        Some(
            if task.stop().is_some() || task.state() >= TaskState::Stopping {
                Self::Stopping
            } else if agent.state != AgentState::Ready {
                match is_ready && !state.is_fenced(task) {
                    true => Self::Presumed,
                    false => Self::Unreachable,
                }
            } else if task.state() != TaskState::Running {
                Self::Starting
            } else if is_ready {
                Self::Ready
            } else {
                Self::Unready
            },
        )
    }

    /// Whether it gets traffic from the proxies that can reach it.
    pub fn gets_traffic(self) -> bool {
        matches!(self, Self::Ready | Self::Presumed)
    }

    fn name(self) -> &'static str {
        match self {
            Self::Ready => "ready",
            Self::Standby => "standby",
            Self::Starting => "starting",
            Self::Unready => "unready",
            Self::Stopping => "stopping",
            Self::Presumed | Self::Unreachable => "unreachable",
        }
    }
}

/// For a headless name, `publishNotReady` changes only the DNS answer.
fn serves_while_unready(state: &State, task: TaskRef<'_>) -> bool {
    let template = || find_template(state.object_of(task.workload())?, task);
    task.state() == TaskState::Running
        && template().is_some_and(|it| {
            let network = &it.network;
            let has_headless_name =
                network.headless || network.kubernetes.iter().any(|it| !it.headless.is_empty());
            network.publish_not_ready && !has_headless_name
        })
}

/// The generations of a workload that get no traffic, as its scheduler has stored them in JSON.
pub fn standby_of<'a>(state: &'a State, object: &Object) -> Option<&'a [u8]> {
    let key = format!("of/{}/kelson.standby", object.workload?.0);
    let seat = state.seats.get(&state.seat_of(&object.key)?)?;
    seat.pairs.get(&key).map(|it| &**it)
}

fn is_on_standby(state: &State, task: TaskRef<'_>) -> bool {
    let object = state.object_of(task.workload());
    let stored = object
        .filter(|it| it.good_generation != task.generation())
        .and_then(|it| standby_of(state, it));
    stored
        .and_then(|it| serde_json::from_slice::<Vec<u64>>(it).ok())
        .is_some_and(|it| it.contains(&task.generation()))
}

/// Without ports, only a main container serves its workload's name, and no sidecar or action does.
fn is_endpoint(state: &State, task: TaskRef<'_>) -> bool {
    let template = || find_template(state.object_of(task.workload())?, task);
    !task.port_numbers().is_empty()
        || state.task_address(task.id()).is_some()
            && (task.template() == 0 || template().is_some_and(|it| it.network.has_names()))
}

fn group_slot(task: TaskRef<'_>) -> Option<u32> {
    task.variable(GROUP_SLOT)?.parse().ok()
}

/// The slot that a task is published under. For a sidecar, that is its main task's.
pub fn slot_of(task: TaskRef<'_>) -> u32 {
    group_slot(task).unwrap_or(task.slot())
}

/// The main task of a sidecar. The tasks of a group have consecutive IDs.
pub(crate) fn main_of<'a>(state: &'a State, task: TaskRef<'_>) -> Option<TaskRef<'a>> {
    let slot = group_slot(task).filter(|it| *it != task.slot())?;
    let earlier = (0..task.id().0).rev().take(MAX_TEMPLATES);
    earlier
        .filter_map(|id| state.tasks.get(TaskId(id)))
        .find(|it| it.workload() == task.workload() && it.slot() == slot)
}

/// The live sidecars of a live main task, whose readiness depends on it.
pub fn sidecars_of<'a>(state: &'a State, main: TaskRef<'a>) -> impl Iterator<Item = TaskRef<'a>> {
    let count = if group_slot(main) == Some(main.slot()) {
        MAX_TEMPLATES
    } else {
        0
    };
    let later = (main.id().0..)
        .skip(1)
        .take(count)
        .filter_map(|id| state.tasks.get(TaskId(id)));
    later.filter(move |it| it.workload() == main.workload() && group_slot(*it) == Some(main.slot()))
}

/// The IP address of an agent, unless it advertises a host name that it has not resolved.
pub fn ip_of(agent: &Agent) -> Option<IpAddr> {
    let address = agent
        .description
        .attributes
        .get(HOST_IP)
        .unwrap_or(&agent.description.address);
    address.trim_matches(['[', ']']).parse().ok()
}

/// The identity of an agent's host. A record from an older release has none.
pub fn host_of(agent: &Agent) -> Option<&String> {
    agent.description.attributes.get(HOST_ID)
}

/// The ports of one of an object's tasks, by name.
pub fn ports_of(object: &Object, task: TaskRef<'_>) -> Vec<EndpointPort> {
    let own = find_template(object, task);
    let port = |(name, host_port): (&String, u16)| {
        // A task can outlive its generation. The oldest retained one is then the closest.
        let retained = object.history.iter().flat_map(|it| &it.templates);
        let declared = own
            .into_iter()
            .chain(retained)
            .flat_map(|it| &it.ports)
            .find(|it| it.name == *name);
        EndpointPort {
            name: name.clone(),
            protocol: declared.and_then(|it| it.protocol).unwrap_or_default(),
            host_port,
            container_port: declared.and_then(|it| it.container_port),
            service_port: declared.and_then(|it| it.virtual_port()),
        }
    };
    task.named_ports().map(port).collect()
}

fn candidates<'a>(
    state: &'a State,
    object: &Object,
) -> impl Iterator<Item = (TaskRef<'a>, Readiness)> + use<'a> {
    let tasks = object
        .workload
        .into_iter()
        .flat_map(move |it| state.live_tasks_of(it));
    tasks.filter_map(move |task| Some((task, Readiness::for_task(state, task)?)))
}

/// The endpoints of an object, by slot.
pub fn endpoints_of(state: &State, object: &Object) -> Vec<EndpointView> {
    let views = candidates(state, object).filter_map(|(task, readiness)| {
        Some(EndpointView {
            task: task.id().to_string(),
            slot: slot_of(task),
            generation: task.generation(),
            agent: task.agent().to_string(),
            address: state.agents.get(&task.agent())?.description.address.clone(),
            ports: ports_of(object, task),
            task_address: state.task_address(task.id()),
            is_ready: readiness.gets_traffic(),
            state: readiness.name().to_owned(),
        })
    });
    views.collect()
}

/// The subsets of a service, by label.
pub fn subsets_of(record: &ServiceRecord) -> impl Iterator<Item = Subset> + '_ {
    record.subsets.iter().map(|(label, subset)| Subset {
        label: label.clone(),
        virtual_ip: subset.address,
        slots: subset.slots.iter().map(u32::to_string).collect(),
        includes_unready: subset.includes_unready,
        election: subset.election.clone(),
    })
}

/// The port for an agent's role checks. It has none while a task, which could lie, holds that port.
pub fn role_port(agent: &Agent) -> Option<u16> {
    Some(agent.description.ports.last).filter(|it| !agent.used_ports.contains_key(it))
}

impl State {
    /// Whether a task has a role check.
    pub fn has_role_check(&self, task: TaskRef<'_>) -> bool {
        let template = self
            .object_of(task.workload())
            .and_then(|it| find_template(it, task));
        template.is_some_and(|it| it.role_check.is_some())
    }

    /// Whether a task's slot is in the subset `ROLE` or `GROUP-ROLE` of its workload.
    pub fn has_role(&self, task: TaskRef<'_>, role: &str) -> bool {
        let record = self.services.get(&ScopedName::from_key(task.object()));
        let record = record.filter(|it| it.workload == task.workload());
        record
            .into_iter()
            .flat_map(|it| &it.subsets)
            .any(|(label, subset)| {
                label
                    .strip_suffix(role)
                    .is_some_and(|it| it.is_empty() || it.ends_with('-'))
                    && subset.slots.contains(&slot_of(task))
            })
    }
}

/// An object as `kelson endpoints` shows it.
pub fn service_view(state: &State, object: &Object) -> ServiceView {
    let name = ScopedName::from_key(&object.key);
    let is_owner = state.service(&name).is_some_and(|it| it.key == object.key);
    let record = state.services.get(&name).filter(|_| is_owner);
    let mut problems = explain_endpoints(state, object);
    if !state.is_service(object) {
        problems.push(line(
            "NoPorts",
            "it is not a service: add `ports` to its task template",
        ));
    } else if !state.has(Feature::Services) {
        problems.push(line(
            "NoVirtualIp",
            "virtual IPs need cluster version 3: finish the upgrade",
        ));
    }
    ServiceView {
        object: object.key.clone(),
        host_name: is_owner.then(|| name.host_name()),
        virtual_ip: record.and_then(|it| it.address),
        endpoints: endpoints_of(state, object),
        subsets: record
            .into_iter()
            .flat_map(subsets_of)
            .map(|it| Subset {
                election: None,
                ..it
            })
            .collect(),
        problems,
    }
}

/// Why a workload with ports lacks its name, a virtual IP or a ready endpoint.
pub fn explain_endpoints(state: &State, object: &Object) -> Vec<Explanation> {
    if object.is_removed {
        return Vec::new();
    }
    let options = explain_dns_options(state, object);
    if !object.has_ports() {
        return Vec::from_iter(options);
    }
    explain_name(state, object)
        .into_iter()
        .chain(options)
        .chain(explain_ports(state, object))
        .chain(explain_addresses(state, object))
        .chain(explain_empty(state, object))
        .collect()
}

fn explain_dns_options(state: &State, object: &Object) -> Option<Explanation> {
    let mut templates = object
        .newest_templates()
        .filter(|it| it.network.has_names())
        .peekable();
    templates.peek()?;
    if let Some(why) = state.alias_conflict(&object.key) {
        return Some(line("NameConflict", format!("{why}: remove the alias")));
    }
    if let Some(split) = explain_split(state, object) {
        return Some(split);
    }
    let needs_addresses = templates.any(|it| {
        it.has_private_network()
            && (it.network.headless || it.network.resolvable_hostname || !object.has_ports())
    });
    (needs_addresses && !state.has_task_addresses()).then(|| {
        line(
            "NoTaskAddresses",
            "its `network` names need task addresses: set `network.taskAddresses` of the Cluster",
        )
    })
}

/// Explains that tasks which find each other by address are on nodes without a tunnel between them.
pub(crate) fn explain_split(state: &State, object: &Object) -> Option<Explanation> {
    let workload = object.workload.filter(|_| {
        object
            .newest_templates()
            .any(|it| it.publishes_task_addresses())
    })?;
    state.agents_of(workload).nth(1)?;
    let mut agents = state
        .agents_of(workload)
        .filter_map(|it| state.agents.get(&it));
    let agent = agents
        .find(|it| host_of(it).is_some() && !it.description.attributes.contains_key(ROUTED))?;
    Some(line(
        "NoTunnel",
        format!(
            "{} ({}) is not on the tunnel, so tasks there and on other nodes cannot reach each other's addresses: use root agents, or place all tasks on one node",
            agent.id, agent.description.name
        ),
    ))
}

fn explain_name(state: &State, object: &Object) -> Option<Explanation> {
    let name = ScopedName::from_key(&object.key);
    let owner = &state.service(&name)?.key;
    if *owner != object.key {
        let message = format!(
            "{} belongs to {owner}: rename one of the two workloads",
            name.host_name()
        );
        return Some(line("NameConflict", message));
    }
    let lacks_one = state
        .services
        .get(&name)?
        .addresses()
        .any(|it| it.is_none());
    lacks_one.then(|| {
        let range = state.virtual_ip_range();
        line("NoVirtualIp", format!("{range} has no address left for the service or one of its subsets: widen it with `kelson virtual-ips set-range`"))
    })
}

fn explain_ports(state: &State, object: &Object) -> Option<Explanation> {
    let mut ports = object
        .history
        .last()?
        .templates
        .iter()
        .flat_map(|it| &it.ports);
    (state.has(Feature::Services) && ports.all(|it| it.virtual_port().is_none())).then(|| {
        line("NoServicePort", "its virtual IP serves no port: to call it by name, set `servicePort` on one of its ports")
    })
}

fn explain_addresses(state: &State, object: &Object) -> Option<Explanation> {
    let mut agents = state
        .agents_of(object.workload?)
        .filter_map(|id| state.agents.get(&id));
    let agent = agents.find(|it| ip_of(it).is_none_or(|ip| ip.is_loopback()))?;
    let (id, address) = (agent.id, &agent.description.address);
    let fix = "restart it with an `--address` that other nodes can reach";
    if ip_of(agent).is_none() {
        return Some(line(
            "UnresolvedAddress",
            format!(
                "{id} has not resolved {address:?}, so its endpoints get traffic only if the kernel members can: {fix}"
            ),
        ));
    }
    let host = host_of(agent)?;
    let mut others = state
        .agents
        .values()
        .filter(|it| it.state == AgentState::Ready)
        .filter_map(|it| host_of(it));
    others.any(|it| it != host).then(|| line("LoopbackAddress", format!("{id} has the loopback address {address:?}, so its endpoints get no traffic from other nodes: {fix}")))
}

fn explain_empty(state: &State, object: &Object) -> Option<Explanation> {
    let mut counts: BTreeMap<&str, u64> = BTreeMap::new();
    let (mut example, mut is_presumed) = (None, false);
    for (task, readiness) in candidates(state, object) {
        is_presumed |= readiness == Readiness::Presumed;
        if readiness == Readiness::Ready {
            return None;
        }
        *counts.entry(readiness.name()).or_default() += 1;
        if readiness == Readiness::Unready && !task.message().is_empty() {
            example.get_or_insert_with(|| format!(" ({}: {})", task.name(), task.message()));
        }
    }
    if is_presumed {
        return Some(line(
            "EndpointsUnreachable",
            "only tasks on unreachable agents are left; they get traffic while they answer",
        ));
    }
    if object.is_idle() {
        return None;
    }
    let counts: Vec<String> = counts
        .iter()
        .map(|(name, count)| format!("{count} {name}"))
        .collect();
    let message = match counts.is_empty() {
        true => "no task with ports is running".to_owned(),
        false => format!(
            "no task is ready for traffic: {}{}",
            counts.join(", "),
            example.unwrap_or_default()
        ),
    };
    Some(line("NoEndpoints", message))
}

fn line(reason: &str, message: impl Into<String>) -> Explanation {
    Explanation {
        reason: reason.to_owned(),
        message: message.into(),
    }
}
