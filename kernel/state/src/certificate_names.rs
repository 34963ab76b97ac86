//! Derives the names in a task's certificate.
//!
//! *Guarantees*: no DNS name is given to two workloads. That excludes a name without its namespace,
//! which every namespace can have, and an alias with dots, which can spell any other name.
//! *Caveats*: the tasks of a node share its address.

use core::net::IpAddr;
use std::collections::BTreeSet;

use kelson_model::discovery::{DOMAIN, ScopedName};
use kelson_model::id::{AgentId, TaskId};
use kelson_model::template::TaskTemplate;

use crate::endpoints::{ip_of, slot_of};
use crate::state::State;
use crate::tasks::TaskRef;

/// The last labels of fully qualified names. A top-level namespace with such a name could spell
/// those of other workloads as `NAME.NAMESPACE`.
const RESERVED_SUFFIXES: [&str; 4] = ["internal", "local", "localhost", "svc"];

/// The identity that a certificate attests.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct CertificateNames {
    /// `web.eu.shop` for `web` in the namespace `shop/eu`.
    pub common_name: String,
    /// Its DNS names. There is always one, so that no client falls back to the common name.
    pub hosts: BTreeSet<String>,
    /// Its addresses.
    pub addresses: BTreeSet<IpAddr>,
}

/// The names of a live task that asks for a certificate. If `agent` is given, the task must be on
/// that agent.
pub fn names_of(state: &State, agent: Option<AgentId>, task: TaskId) -> Option<CertificateNames> {
    let task = state.tasks.get(task)?;
    let template = state
        .certified_template(task)
        .filter(|_| agent.is_none_or(|it| state.runs_task_or_copy(it, task)))?;
    let own = ScopedName::from_key(task.object());
    let node = state.agents.get(&task.agent()).and_then(|it| ip_of(it));
    let mut names = CertificateNames {
        common_name: relative(&own),
        hosts: [own.subset_host_name(&format!("tsk-{}", task.id().0))].into(),
        addresses: node
            .into_iter()
            .chain(state.task_address(task.id()))
            .collect(),
    };
    add_service(state, task, template, &mut names);
    Some(names)
}

/// Adds the names of the task's service, unless a workload of another kind owns them.
fn add_service(
    state: &State,
    task: TaskRef<'_>,
    template: &TaskTemplate,
    names: &mut CertificateNames,
) {
    let (own, slot) = (ScopedName::from_key(task.object()), slot_of(task));
    let record = state.services.get(&own);
    let Some(record) = record.filter(|it| it.workload == task.workload()) else {
        return;
    };
    let (hosts, network) = (&mut names.hosts, &template.network);
    hosts.insert(own.subset_host_name(&slot.to_string()));
    names.addresses.extend(record.address.map(IpAddr::V4));
    for (label, subset) in &record.subsets {
        // The name of a member. Unlike a role, it never moves to another slot.
        if subset.includes_unready && subset.slots == [slot] {
            hosts.insert(own.subset_host_name(label));
            names.addresses.extend(subset.address.map(IpAddr::V4));
        }
    }
    let aliases = record.aliases.iter().filter(|it| !it.contains('.'));
    let aliases = aliases.map(|it| own.sibling(it));
    let aliases = aliases.filter(|it| state.alias_target(it).as_ref() == Some(&own));
    let mut services = Vec::from_iter(aliases.chain([own.clone()]));
    // A wildcard is valid before a failover or scaling changes the subsets.
    hosts.extend(services.iter().map(|it| it.subset_host_name("*")));
    if network.resolvable_hostname {
        let host = own.sibling(&format!("{}-{slot}", own.name));
        let is_free =
            |it: &ScopedName| state.service(it).is_none() && state.alias_target(it).is_none();
        let subdomain = network.kubernetes.iter().flat_map(|it| &it.subdomain);
        for label in subdomain {
            // A service of a nested namespace can have the same name.
            let nested = format!("{}/{label}", own.namespace).parse();
            let nested = nested.ok().map(|namespace| ScopedName {
                namespace,
                name: host.name.clone(),
            });
            // So can a host of its namesake there.
            let has_no_namesake = |it: &ScopedName| state.service(&it.sibling(&own.name)).is_none();
            services.extend(nested.filter(is_free).filter(has_no_namesake));
        }
        services.extend(Some(host).filter(is_free));
    }
    let top = own.namespace.as_str().split('/').next().unwrap_or_default();
    let is_reserved = RESERVED_SUFFIXES.contains(&top) || top.parse::<u8>().is_ok();
    for name in services {
        hosts.insert(name.in_zone(DOMAIN));
        hosts.extend((!is_reserved).then(|| relative(&name)));
        if network.kubernetes.is_some() {
            hosts.extend(["svc", "svc.cluster.local"].map(|it| name.in_zone(it)));
        }
    }
}

/// A name as every task's search path resolves it.
fn relative(name: &ScopedName) -> String {
    name.in_zone("").trim_end_matches('.').to_owned()
}
