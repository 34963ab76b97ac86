//! `kelson why OBJECT --to NAME:PORT`: follows a connection hop by hop.

use core::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::collections::BTreeSet;
use std::str::FromStr;

use kelson_model::agent::AgentState;
use kelson_model::discovery::{DOMAIN, ScopedName, TASK_DOMAIN};
use kelson_model::id::{AgentId, TaskId};
use kelson_model::node_health::ConditionKind;
use kelson_model::object::Namespace;
use kelson_model::policy::{Direction, RulePort};
use kelson_model::policy_check::{Connection, Flow, Identity, Listener, Owner, TaskPort, Verdict};
use kelson_model::template::{DnsMode, Protocol};
use kelson_model::view::Explanation;
use kelson_state::endpoints::{Readiness, explain_endpoints, host_of, ip_of, slot_of};
use kelson_state::object::Object;
use kelson_state::policy::{
    SAME_NODE, explain_pending_revocation, explain_unprotected, identity_of, is_on_tunnel,
    tasks_behind,
};
use kelson_state::report::{condition_row, network_condition_of};
use kelson_state::{State, TaskRef};

/// How many differing tasks are checked at each end.
const MAX_TASKS: usize = 100;
const MAX_LINES: usize = 20;
/// The address of a client that is not running.
const UNASSIGNED: IpAddr = IpAddr::V4(Ipv4Addr::UNSPECIFIED);

/// What a client dials.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Destination {
    host: String,
    port: RulePort,
}

impl FromStr for Destination {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let parts = text
            .rsplit_once(':')
            .filter(|it| (1..=255).contains(&it.0.len()));
        let (host, port) =
            parts.ok_or("the destination must be NAME:PORT, such as db:5432 or 10.0.0.2:53/udp")?;
        Ok(Self {
            host: host.trim_end_matches('.').to_ascii_lowercase(),
            port: port.parse()?,
        })
    }
}

/// A task that the connection can reach, or an address outside the cluster.
struct Server {
    task: Option<Identity>,
    listener: Listener,
    /// Where the client connects if it cannot use the task address.
    fallback: Option<SocketAddr>,
}

struct Trace<'a> {
    state: &'a State,
    object: &'a Object,
    passed: Vec<Explanation>,
    broken: Vec<Explanation>,
}

/// Returns whether every task of a workload, or the ingress of a Route, reaches every endpoint of
/// the destination. The lines start with the broken hops, or with `Reachable`.
pub fn explain_connection(
    state: &State,
    object: &Object,
    to: &Destination,
) -> (bool, Vec<Explanation>) {
    let mut trace = Trace {
        state,
        object,
        passed: Vec::new(),
        broken: Vec::new(),
    };
    let servers = trace.servers(to).unwrap_or_default();
    for client in servers
        .first()
        .map(|it| trace.clients(it))
        .unwrap_or_default()
    {
        servers.iter().for_each(|it| trace.follow(&client, it));
    }
    let Trace {
        mut broken,
        mut passed,
        ..
    } = trace;
    let server = servers
        .first()
        .and_then(|it| state.objects.get(&it.task.as_ref()?.workload));
    let server = server.filter(|it| state.is_visible(&it.key.namespace));
    for end in [object].into_iter().chain(server.map(|it| &**it)) {
        if let Some(it) = explain_pending_revocation(state, end) {
            add(&mut passed, &it.reason, it.message);
        }
    }
    let is_reachable = broken.is_empty();
    if is_reachable {
        add(
            &mut broken,
            "Reachable",
            format!("nothing in the cluster blocks {}:{}", to.host, to.port),
        );
    }
    (is_reachable, [broken, passed].concat())
}

fn add(lines: &mut Vec<Explanation>, reason: &str, message: String) {
    let line = Explanation {
        reason: reason.to_owned(),
        message,
    };
    if lines.len() < MAX_LINES && !lines.contains(&line) {
        lines.push(line);
    }
}

/// Resolves a name as the search path of a task does.
fn resolve<'a>(state: &'a State, home: &Namespace, host: &str) -> Option<&'a Object> {
    let whole = ScopedName {
        namespace: home.clone(),
        name: host.to_owned(),
    };
    if let Some(target) = state.alias_target(&whole) {
        return state.service(&target).map(AsRef::as_ref);
    }
    if let Some(name) = host.trim_end_matches(".cluster.local").strip_suffix(".svc")
        && let Some(found) = resolve(state, home, &format!("{name}.{DOMAIN}"))
        && found
            .newest_templates()
            .any(|it| it.network.kubernetes.is_some())
    {
        return Some(found);
    }
    let absolute = host
        .strip_suffix(DOMAIN)
        .and_then(|it| it.strip_suffix('.'));
    let mut labels = absolute.unwrap_or(host).split('.');
    let (name, path) = (labels.next()?, Vec::from_iter(labels.rev()).join("/"));
    let nested = absolute.is_none().then(|| format!("{home}/{path}"));
    nested.into_iter().chain([path]).find_map(|path| {
        let namespace = path.trim_end_matches('/').parse().ok()?;
        let name = ScopedName {
            namespace,
            name: name.to_owned(),
        };
        state
            .service(&state.alias_target(&name).unwrap_or(name))
            .map(AsRef::as_ref)
    })
}

/// What a name resolves to, which decides the meaning of a port number.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Record {
    VirtualIp,
    TaskAddress,
    NodeAddress,
}

/// Resolves the name of a slot or a subset, or a container's host name. Also returns the slots.
fn resolve_part<'a>(
    state: &'a State,
    home: &Namespace,
    host: &str,
) -> Option<(&'a Object, Vec<u32>, Record)> {
    if let Some(name) = host.strip_suffix(TASK_DOMAIN) {
        let (label, name) = name.split_once('.')?;
        let service = resolve(state, home, &format!("{name}{DOMAIN}"))?;
        let subsets = &state
            .services
            .get(&ScopedName::from_key(&service.key))?
            .subsets;
        return Some(match subsets.get(label) {
            Some(it) => (
                service,
                Vec::from_iter(it.slots.iter().copied()),
                it.address
                    .map_or(Record::NodeAddress, |_| Record::VirtualIp),
            ),
            None => (service, vec![label.parse().ok()?], Record::NodeAddress),
        });
    }
    let (label, rest) = host.split_at(host.find('.').unwrap_or(host.len()));
    let (name, slot) = label.rsplit_once('-')?;
    let below_subdomain = || {
        let rest = rest.strip_prefix('.')?;
        let (subdomain, rest) = rest.split_at(rest.find('.').unwrap_or(rest.len()));
        let found = resolve(state, home, &format!("{name}{rest}"))?;
        let names = found
            .newest_templates()
            .find_map(|it| it.network.kubernetes.clone())?;
        (names.subdomain? == subdomain).then_some(found)
    };
    let service = resolve(state, home, &format!("{name}{rest}")).or_else(below_subdomain)?;
    service
        .newest_templates()
        .find(|it| it.network.resolvable_hostname)?;
    Some((service, vec![slot.parse().ok()?], Record::TaskAddress))
}

/// A task with its sidecars.
fn group_of(state: &State, task: TaskRef<'_>) -> Option<Identity> {
    let own = identity_of(state, task)?;
    let others = own
        .address
        .into_iter()
        .flat_map(|it| state.tasks_at(it))
        .filter(|it| *it != task.id());
    let others = Vec::from_iter(others.filter_map(|it| identity_of(state, state.tasks.get(it)?)));
    Identity::merge([&own].into_iter().chain(&others))
}

/// One task for each agent and template, starting with those on nodes that have a condition.
fn sample<'a>(state: &State, tasks: impl Iterator<Item = TaskRef<'a>>) -> Vec<Identity> {
    let mut seen = BTreeSet::new();
    let key = |it: &TaskRef<'_>| {
        (
            it.agent(),
            it.template_id(),
            state.task_address(it.id()).is_some(),
        )
    };
    let mut tasks = Vec::from_iter(tasks.filter(|it| seen.insert(key(it))));
    tasks.sort_by_key(|it| {
        state
            .agents
            .get(&it.agent())
            .is_some_and(|it| it.conditions().next().is_none())
    });
    tasks
        .into_iter()
        .filter_map(|it| group_of(state, it))
        .take(MAX_TASKS)
        .collect()
}

fn declared(task: &Identity, is_match: impl Fn(&TaskPort) -> bool) -> Option<Server> {
    let port = task.ports.iter().find(|it| is_match(it))?;
    Some(Server {
        listener: (port.protocol, port.bound),
        fallback: Some(SocketAddr::new(task.node.unwrap_or(UNASSIGNED), port.host)),
        task: Some(task.clone()),
    })
}

impl Trace<'_> {
    fn fail<T>(&mut self, reason: &str, message: String) -> Option<T> {
        add(&mut self.broken, reason, message);
        None
    }

    fn servers(&mut self, to: &Destination) -> Option<Vec<Server>> {
        let (state, home) = (self.state, &self.object.key.namespace);
        let service = match (to.host.parse::<Ipv4Addr>(), &to.port) {
            (Ok(address), RulePort::Number(protocol, port)) => {
                match state
                    .services
                    .iter()
                    .find(|it| it.1.address == Some(address))
                {
                    Some((name, _)) => state.service(name).map(AsRef::as_ref),
                    None => return Some(vec![self.at_address((address, *port).into(), *protocol)]),
                }
            }
            (Ok(_), RulePort::Name(_)) => {
                return self.fail("NoSuchPort", "an address needs a port number".to_owned());
            }
            (Err(_), _) => {
                let main = self.object.newest_templates().next();
                if main.is_some_and(|it| it.dns_of(&it.run) == DnsMode::Host) {
                    add(
                        &mut self.broken,
                        "NoClusterDns",
                        "it uses the node's resolver: set `run.dns: cluster`".to_owned(),
                    );
                }
                resolve(state, home, &to.host)
            }
        };
        let whole = service.map(|it| {
            let name = to.host.split('.').next().unwrap_or_default();
            match it.newest_templates().any(|it| it.network.is_headless(name))
                && to.host.parse::<Ipv4Addr>().is_err()
            {
                true => (it, None, Record::TaskAddress),
                false => (it, None, Record::VirtualIp),
            }
        });
        let part = || resolve_part(state, home, &to.host).map(|it| (it.0, Some(it.1), it.2));
        let Some((service, slots, record)) = whole.or_else(part) else {
            return self.fail("NoSuchName", format!(
                "{:?} names no service from namespace {home}: use NAME.NAMESPACE for another namespace, and an IP address for an outside host",
                to.host
            ));
        };
        add(
            &mut self.passed,
            "Name",
            format!("{} is {}", to.host, state.display_name(&service.key)),
        );
        self.endpoints(service, slots, record, to)
    }

    fn at_address(&self, address: SocketAddr, protocol: Protocol) -> Server {
        let (state, listener) = (self.state, (protocol, address.port()));
        let nodes = state
            .agents
            .values()
            .filter(|it| ip_of(it) == Some(address.ip()));
        let hosted = nodes
            .flat_map(|it| state.tasks_on(it.id))
            .filter(|it| it.port_numbers().contains(&address.port()));
        let mut hosted = hosted.filter_map(|it| group_of(state, it));
        hosted
            .find_map(|task| declared(&task, |it| (it.protocol, it.host) == listener))
            .unwrap_or_else(|| {
                let task = state
                    .tasks_at(address.ip())
                    .find_map(|it| group_of(state, state.tasks.get(it)?));
                Server {
                    fallback: task.is_none().then_some(address),
                    task,
                    listener,
                }
            })
    }

    fn endpoints(
        &mut self,
        service: &Object,
        slots: Option<Vec<u32>>,
        record: Record,
        to: &Destination,
    ) -> Option<Vec<Server>> {
        let (state, Destination { host, port }) = (self.state, to);
        let is_visible = state.is_visible(&service.key.namespace);
        let tasks = service
            .workload
            .into_iter()
            .flat_map(|it| state.live_tasks_of(it))
            .filter(|task| slots.as_ref().is_none_or(|it| it.contains(&slot_of(*task))));
        let ready = sample(
            state,
            tasks.filter(|it| Readiness::for_task(state, *it).is_some_and(Readiness::gets_traffic)),
        );
        if ready.is_empty() && is_visible && service.is_idle() {
            let message = format!(
                "{host} is scaled to zero, so the path to its tasks cannot be checked until load starts one"
            );
            return self.fail("Idle", message);
        }
        if ready.is_empty() {
            let why = explain_endpoints(state, service)
                .pop()
                .filter(|_| is_visible);
            let why = why.map_or_else(
                || "no task is ready for traffic".to_owned(),
                |it| it.message,
            );
            return self.fail("NoEndpoints", format!("{host}: {why}"));
        }
        if let Some(it) = explain_unprotected(state, service).filter(|_| is_visible) {
            self.passed.push(it);
        }
        let is_dialed = |it: &TaskPort| match port {
            RulePort::Name(name) => it.name == *name,
            RulePort::Number(protocol, number) => {
                let dialed = match record {
                    Record::VirtualIp => it.service,
                    Record::TaskAddress => Some(it.bound),
                    Record::NodeAddress => Some(it.host),
                };
                (it.protocol, dialed) == (*protocol, Some(*number))
            }
        };
        let served = Vec::from_iter(ready.iter().filter_map(|it| declared(it, is_dialed)));
        if !served.is_empty() {
            return Some(served);
        }
        if record == Record::NodeAddress {
            return self.fail(
                "NoSuchPort",
                format!("{host} is a node's address: use a host port from `kelson endpoints`"),
            );
        }
        let ports = ready
            .iter()
            .flat_map(|it| &it.ports)
            .map(|it| match it.service {
                Some(number) => format!("{} ({})", RulePort::Number(it.protocol, number), it.name),
                None => format!("{} (without a `servicePort`)", it.name),
            });
        let ports = Vec::from_iter(BTreeSet::from_iter(ports)).join(", ");
        let ports = if ports.is_empty() { "none" } else { &ports };
        let message = format!("{host} does not declare port {port}; its ports: {ports}");
        let (RulePort::Number(protocol, number), true) =
            (port, ready.iter().any(|it| it.address.is_some()))
        else {
            return self.fail("NoSuchPort", message);
        };
        if !ready
            .iter()
            .flat_map(|it| &it.ports)
            .any(|it| (it.protocol, it.bound) == (*protocol, *number))
        {
            add(
                &mut self.passed,
                "UndeclaredPort",
                format!("{message}; check that the program listens there"),
            );
        }
        let direct = ready.into_iter().filter(|it| it.address.is_some());
        Some(
            direct
                .map(|it| Server {
                    task: Some(it),
                    listener: (*protocol, *number),
                    fallback: None,
                })
                .collect(),
        )
    }

    fn clients(&mut self, server: &Server) -> Vec<Identity> {
        let (state, object) = (self.state, self.object);
        let on = |agent: AgentId| Identity {
            task: TaskId(0),
            workload: object.key.clone(),
            agent,
            node: state.agents.get(&agent).and_then(|it| ip_of(it)),
            address: None,
            ports: Vec::new(),
            owners: BTreeSet::new(),
            is_protected: false,
        };
        let pool = state.route(object).and_then(|it| it.ingress_pool);
        let mut clients = match state.is_route(&object.key) {
            true => state
                .ingress_agents()
                .filter(|agent| {
                    pool.as_ref()
                        .is_none_or(|it| state.ingress_pools_of(agent).contains(it))
                })
                .take(MAX_TASKS)
                .map(|it| on(it.id))
                .collect(),
            false => sample(
                state,
                object
                    .workload
                    .into_iter()
                    .flat_map(|it| state.live_tasks_of(it)),
            ),
        };
        self.passed.extend(explain_unprotected(state, object));
        self.passed.extend(state.explain_not_isolated(object));
        if let Some(main) = object
            .newest_templates()
            .next()
            .filter(|_| clients.is_empty())
        {
            add(
                &mut self.passed,
                "NotRunning",
                "it has no task; this assumes one on the server's node".to_owned(),
            );
            clients.push(Identity {
                address: (main.has_private_network() && state.has_task_addresses())
                    .then_some(UNASSIGNED),
                owners: state
                    .policy_owners(object, 0, main.content_id())
                    .into_iter()
                    .chain(state.preview_owner(object))
                    .collect(),
                ..on(server.task.as_ref().map_or(AgentId(0), |it| it.agent))
            });
        }
        if clients.is_empty() {
            add(
                &mut self.broken,
                "NoClient",
                "it is neither a workload nor a Route that an ingress serves".to_owned(),
            );
        }
        clients
    }

    /// Why the client cannot use the server's task address.
    fn missing_tunnel(&self, client: &Identity, server: &Identity) -> Option<String> {
        let (state, ends) = (self.state, [client.agent, server.agent]);
        if client.agent == server.agent {
            return None;
        }
        if let Some(agent) = ends.iter().find(|it| !is_on_tunnel(state, **it)) {
            return Some(format!("{agent} is not on the tunnel; {SAME_NODE}"));
        }
        let agents = [
            state.agents.get(&client.agent)?,
            state.agents.get(&server.agent)?,
        ];
        let [from, to] = agents.map(|it| host_of(it));
        let mut agents = agents.into_iter().filter(|_| from != to);
        agents.find_map(|it| {
            Some(condition_row(it, kelson_state::policy::tunnel_failure(it)?).to_string())
        })
    }

    fn follow(&mut self, client: &Identity, server: &Server) {
        let (state, task) = (self.state, server.task.as_ref());
        let no_tunnel = task.and_then(|it| self.missing_tunnel(client, it));
        let direct = task
            .and_then(|it| it.address)
            .filter(|_| no_tunnel.is_none());
        let (protocol, port) = server.listener;
        let Some(destination) = direct
            .map(|it| SocketAddr::new(it, port))
            .or(server.fallback)
        else {
            let message = format!(
                "port {port} needs the task address, but {}",
                no_tunnel.unwrap_or_default()
            );
            return add(&mut self.broken, "NoTunnel", message);
        };
        let is_route = state.is_route(&client.workload);
        let flow = Flow {
            source: direct
                .and(client.address)
                .or(client.node)
                .unwrap_or(UNASSIGNED),
            source_node: None,
            tasks_behind: direct.map_or_else(|| tasks_behind(state, destination.ip()), |_| None),
            is_ingress: is_route && direct.is_some(),
            destination,
            protocol,
        };
        let connection = Connection {
            flow,
            client: Some(client),
            server: task,
        };
        self.check(&connection, Direction::Outbound);
        if !self.check(&connection, Direction::Inbound) {
            let seen = format!("the server sees only the node's address {}", flow.source);
            match no_tunnel {
                Some(why) => add(&mut self.broken, "NoTunnel", format!("{seen}: {why}")),
                None if client.address.is_some() || is_route => {}
                None => add(
                    &mut self.broken,
                    "UnidentifiedClient",
                    format!("{seen}, because the client has no task address"),
                ),
            }
        }
        let is_remote = task.is_none_or(|it| it.agent != client.agent);
        [client]
            .into_iter()
            .chain(task)
            .for_each(|it| self.check_node(it, is_remote));
    }

    /// Returns whether the filters of one end let the connection pass.
    fn check(&mut self, connection: &Connection<'_>, direction: Direction) -> bool {
        let state = self.state;
        let verdicts = connection.check(direction, |it| state.policy_of(it));
        let is_visible = connection
            .subject(direction)
            .is_none_or(|it| state.is_visible(&it.workload.namespace));
        for verdict in &verdicts {
            let (lines, reason) = match verdict {
                Verdict::Allowed(..) => (&mut self.passed, format!("{direction:?}Allowed")),
                Verdict::Denied(..) => (&mut self.broken, format!("{direction:?}Denied")),
                Verdict::Undeclared => (&mut self.broken, "PortClosed".to_owned()),
            };
            let message = match is_visible || *verdict == Verdict::Undeclared {
                true => match verdict {
                    // Its index is not that of any manifest.
                    Verdict::Allowed(_, owner @ Owner::RemovedTemplate(..), _, peer) => format!(
                        "network.{} of the old tasks of {owner} matches: {{{peer}}}",
                        direction.field()
                    ),
                    _ => verdict.to_string(),
                },
                false => "by a network policy of another namespace".to_owned(),
            };
            add(lines, &reason, message);
        }
        !verdicts.iter().any(Verdict::is_denial)
    }

    fn check_node(&mut self, end: &Identity, is_remote: bool) {
        let state = self.state;
        if state
            .agents
            .get(&end.agent)
            .is_some_and(|it| it.state != AgentState::Ready)
        {
            let message = format!(
                "{} cannot be reached, so its node may be down or have outdated rules",
                end.agent
            );
            add(&mut self.broken, "AgentUnreachable", message);
        }
        if let Some(agent) = state.agents.get(&end.agent).filter(|_| is_remote)
            && let Some(it) = agent
                .conditions()
                .find(|it| it.reason == "UsingFallbackPort")
        {
            add(
                &mut self.passed,
                &it.reason,
                condition_row(agent, it).to_string(),
            );
        }
        if let Some((object, task)) = state
            .objects
            .get(&end.workload)
            .zip(state.tasks.get(end.task))
            && let Some(row) = network_condition_of(state, object, task)
            && (is_remote || row.condition.kind == ConditionKind::ContainerNetworkBlocked)
        {
            add(
                &mut self.broken,
                &row.condition.kind.to_string(),
                row.to_string(),
            );
        }
    }
}
