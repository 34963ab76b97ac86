//! Whether the ingress nodes are current, and reach the backends of a Route.

use std::collections::BTreeSet;

use kelson_model::agent::AgentState;
use kelson_model::discovery::ScopedName;
use kelson_model::object::{Health, Namespace};
use kelson_model::pool::AGENT_POOL;
use kelson_model::route::{Backend, RouteSpec, TcpRule};
use kelson_model::route_access::NO_PASSWORDS_PROBLEM;
use kelson_state::endpoints::{Readiness, ip_of, ports_of};
use kelson_state::record::Agent;
use kelson_state::report::network_condition_of;
use kelson_state::{State, TaskRef};

use super::condition::Condition;

/// How agents report that their discovery stream keeps failing.
const STALE_PROBLEM: &str = "endpoints are stale";
/// Followed by the IDs of tasks.
const TLS_PROBLEM: &str = "backend TLS fails for ";

/// The ingress nodes of one state: all, or those of an AgentPool.
pub(super) struct Ingresses<'a> {
    state: &'a State,
    ready: Vec<&'a Agent>,
    /// Their proxies may still serve, but get no changes.
    stale: Vec<&'a Agent>,
}

impl<'a> Ingresses<'a> {
    pub(super) fn new(state: &'a State, pool: Option<&str>) -> Self {
        let all = state
            .ingress_agents()
            .filter(|agent| pool.is_none_or(|it| state.ingress_pools_of(agent).contains(it)));
        let (ready, stale): (Vec<_>, _) = all.partition(|agent| {
            let mut problems = agent.proxy.iter().flat_map(|it| &it.problems);
            agent.state == AgentState::Ready && !problems.any(|it| it.starts_with(STALE_PROBLEM))
        });
        Self {
            state,
            ready,
            stale,
        }
    }

    /// Finds why nodes do not serve a Route. It is Healthy if no commit can fix the cause.
    pub(super) fn check_route(&self, spec: &RouteSpec) -> Option<Condition> {
        if let Some(pool) = &spec.ingress_pool
            && self
                .state
                .objects_of_kind(AGENT_POOL)
                .all(|(key, _)| key.name != *pool)
        {
            let message = format!("there is no AgentPool {pool:?}, so no node serves it");
            return Some(Condition(Health::Degraded, "NoIngressPool", message));
        }
        let agents = self
            .ready
            .iter()
            .chain(&self.stale)
            .filter(|it| it.state == AgentState::Ready);
        let is_served = agents
            .filter_map(|it| it.proxy.as_ref())
            .any(|it| match spec.tls {
                None => it.ingress.is_some() || !spec.tcp.is_empty(),
                Some(_) => it.ingress_tls.is_some(),
            });
        if !is_served {
            let flag = if spec.tls.is_some() {
                "--ingress-tls"
            } else {
                "--ingress"
            };
            let place = spec
                .ingress_pool
                .as_ref()
                .map_or(String::new(), |it| format!(" in AgentPool {it:?}"));
            let message = format!("no ready agent serves it; start one with {flag}{place}");
            return Some(Condition(Health::Healthy, "NoIngress", message));
        }
        let mut expected = Vec::from_iter(
            spec.tcp
                .iter()
                .map(|it| ("ListenFailed", TcpRule::listen_problem(it.listen))),
        );
        if spec.accesses().any(|it| it.1.basic_auth.is_some()) {
            expected.push(("NoPasswordFile", NO_PASSWORDS_PROBLEM.to_owned()));
        }
        self.ready.iter().find_map(|agent| {
            agent.proxy.as_ref()?.problems.iter().find_map(|problem| {
                let (reason, _) = expected.iter().find(|it| problem.starts_with(&it.1))?;
                Some(Condition(
                    Health::Degraded,
                    reason,
                    format!("on {}, {problem}", name_of(agent)),
                ))
            })
        })
    }

    /// What applies to every Route. No commit can fix it, so it never fails a revision.
    pub(super) fn check_nodes(&self) -> Option<Condition> {
        let is_cut_off =
            |agent: &&&Agent| agent.network_fault().is_some_and(|it| it.tasks.is_none());
        let health = match self.ready.iter().all(|it| is_cut_off(&it)) {
            true => Health::Unknown,
            false => Health::Healthy,
        };
        if let Some((first, others)) = self.stale.split_first() {
            let more = match others.len() {
                0 => String::new(),
                count => format!(", like {count} more"),
            };
            let message = format!(
                "the ingress of {} is down or stale{more}: it gets no changes from the kernel; load balancers should check /.kelson/health",
                name_of(first)
            );
            return Some(Condition(health, "StaleIngress", message));
        }
        let first = name_of(self.ready.iter().find(is_cut_off)?);
        let message =
            format!("the ingress of {first} is cut off from other nodes; see `kelson agents`");
        Some(Condition(health, "IngressUnreachable", message))
    }

    /// Finds an ingress whose TLS handshakes with a backend of the Route keep failing.
    pub(super) fn check_tls(&self, namespace: &Namespace, spec: &RouteSpec) -> Option<Condition> {
        let rules = spec.rules.iter().filter(|it| it.backend_tls.is_some());
        let services = BTreeSet::from_iter(rules.flat_map(|it| it.targets()).map(|it| it.service));
        services.first()?;
        self.ready.iter().find_map(|agent| {
            let tasks = agent.proxy.as_ref()?.problems.iter().find_map(|it| it.strip_prefix(TLS_PROBLEM))?;
            let tasks = tasks.split(' ').filter_map(|it| self.state.tasks.get(it.parse().ok()?));
            let mut workloads = tasks.filter_map(|it| self.state.object_of(it.workload()));
            let failing = workloads.find(|it| it.key.namespace == *namespace && services.contains(&it.key.name))?;
            let message = format!("the TLS handshake from {} to {} fails; check `backendTls`, and that node's proxy log", name_of(agent), failing.key);
            Some(Condition(Health::Degraded, "BackendTlsFailed", message))
        })
    }

    /// Finds an ingress that reaches none of a backend's endpoints.
    pub(super) fn check_backend(
        &self,
        namespace: &Namespace,
        backend: &Backend,
    ) -> Option<Condition> {
        let state = self.state;
        let workload = state.service(&ScopedName {
            namespace: namespace.clone(),
            name: backend.service.clone(),
        })?;
        let id = workload.workload?;
        let endpoint = |task: TaskRef<'a>| {
            Readiness::for_task(state, task).filter(|it| it.gets_traffic())?;
            let (_, port) = task
                .named_ports()
                .find(|(name, _)| **name == backend.port)?;
            Some((task, ip_of(state.agents.get(&task.agent())?)?, port))
        };
        let endpoints = || state.live_tasks_of(id).filter_map(endpoint);
        let (example, ip, port) = endpoints().next()?;
        // One that is cut off fails its health path, so it counts only if all of them fail.
        let fails = |agent: &Agent| {
            agent
                .probes()
                .is_some_and(|it| endpoints().all(|(_, ip, port)| it.fails(ip, port)))
        };
        let do_all_fail = self.ready.iter().all(|it| fails(it));
        let ingress = self
            .ready
            .iter()
            .find(|it| do_all_fail || it.network_fault().is_none() && fails(it))?;
        let (health, cause) =
            match endpoints().find_map(|it| network_condition_of(state, workload, it.0)) {
                Some(condition) => (Health::Degraded, condition.to_string()),
                // A task without a readiness check may still be starting.
                None => {
                    let mut ports = ports_of(workload, example).into_iter();
                    let inner = ports
                        .find(|it| it.name == backend.port)
                        .and_then(|it| it.container_port);
                    let inner = inner
                        .map(|it| format!(" (container port {it})"))
                        .unwrap_or_default();
                    let (name, at) = (example.name(), std::net::SocketAddr::new(ip, port));
                    let advice = format!(
                        "check that {name} listens at {at}{inner}, and that no firewall blocks it"
                    );
                    (Health::Progressing, advice)
                }
            };
        let message = format!(
            "the ingress of {} reaches no endpoint of {}: {cause}",
            name_of(ingress),
            workload.key
        );
        Some(Condition(health, "EndpointsUnreachable", message))
    }
}

fn name_of(agent: &Agent) -> String {
    format!("{} ({})", agent.id, agent.description.name)
}
