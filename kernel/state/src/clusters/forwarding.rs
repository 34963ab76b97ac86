//! Checks that the target of a move would serve the clients that the old ingress forwards.
//!
//! *Assumes*: the old ingress connects from the address that it advertises.

use core::net::IpAddr;
use std::collections::BTreeSet;

use kelson_model::agent::{PROXY_PROTOCOL, TRUSTED_PROXIES};
use kelson_model::cluster_move::{IngressNode, Inventory};
use kelson_model::route::RouteSpec;
use kelson_model::route_validation::parse_range;

use super::publish::ingress_node;
use crate::placement::attribute;
use crate::record::Agent;
use crate::state::State;

/// An ingress node, with the ranges of its trusted proxies.
type Forwarder = (IngressNode, Vec<String>);

/// This cluster's ingress nodes.
pub(super) fn forwarders(state: &State) -> Vec<Forwarder> {
    let agents = state.ingress_agents();
    agents
        .filter_map(|it| Some((ingress_node(state, it)?, ranges(it, TRUSTED_PROXIES))))
        .collect()
}

/// Describes the Routes that would be down until DNS has changed.
pub(super) fn unforwardable_routes(scratch: &State, inventory: &Inventory) -> Vec<String> {
    let own = Vec::from_iter(
        forwarders(scratch)
            .iter()
            .map(|it| it.0.address.to_string()),
    );
    let lacks = inventory.objects.iter().filter_map(|object| {
        let key = &object.key;
        let route = scratch.route(scratch.objects.get(key)?)?;
        let pool = route.ingress_pool.as_ref();
        let serves = |node: &IngressNode| pool.is_none_or(|it| node.pools.contains(it));
        let old = Vec::from_iter(inventory.ingresses.iter().filter(|it| serves(&it.0)));
        // An earlier move may have made the source trust this cluster's ingress.
        let trusted = old.iter().flat_map(|it| &it.1);
        let balancers = BTreeSet::from_iter(trusted.filter(|it| !covers(&own, it)).cloned());
        let why = scratch
            .ingress_agents()
            .filter(|it| ingress_node(scratch, it).is_some_and(|node| serves(&node)))
            .find_map(|agent| obstacle(&route, &old, &balancers, agent))?;
        Some(format!("{key} would be down until DNS has changed: {why}"))
    });
    lacks.collect()
}

/// Why an ingress agent would not serve what the `old` nodes forward from behind `balancers`.
fn obstacle(
    route: &RouteSpec,
    old: &[&Forwarder],
    balancers: &BTreeSet<String>,
    agent: &Agent,
) -> Option<String> {
    let (name, trusted) = (&agent.description.name, ranges(agent, TRUSTED_PROXIES));
    let addresses = BTreeSet::from_iter(old.iter().map(|it| it.0.address.to_string()));
    // Forwarded HTTP and TCP have no such header, so a TCP client could send its own.
    let proxied = ranges(agent, PROXY_PROTOCOL);
    if let Some(found) = list(&addresses, |it| covers(&proxied, it)) {
        return Some(format!(
            "agent \"{name}\" expects the PROXY protocol from the old ingress at {found}; limit \
             its `--ingress-proxy-protocol` to its load balancers"
        ));
    }
    let is_http = route.tcp.is_empty();
    if is_http && !balancers.is_empty() {
        // Otherwise a request that came by HTTPS counts as plain, and its redirect loops.
        let hops: BTreeSet<String> = addresses.union(balancers).cloned().collect();
        if let Some(found) = list(&hops, |it| !covers(&trusted, it)) {
            return Some(format!(
                "the old ingress is behind a load balancer, and forwards unencrypted what that \
                 has decrypted; if the network between the clusters is private, add {found} to \
                 `--ingress-trusted-proxy` of agent \"{name}\""
            ));
        }
        // The old ingress cannot read the client's address in TLS that it passes through.
        let passes_tls = route.tls.is_some() && old.iter().any(|it| it.0.https.is_some());
        if let Some(found) = list(balancers, |it| passes_tls && !admits(route, it)) {
            return Some(format!(
                "its source ranges reject TLS from the load balancer at {found}; allow that in \
                 the Route, and this cluster checks the clients behind it"
            ));
        }
    }
    let is_served = |it: &str| admits(route, it) || is_http && covers(&trusted, it);
    let rejected = list(&addresses, |it| !is_served(it))?;
    let fix = match is_http {
        true => format!("add that to `--ingress-trusted-proxy` of agent \"{name}\""),
        false => "allow that in the Route; the old ingress still checks its clients".to_owned(),
    };
    Some(format!(
        "its source ranges reject the old ingress at {rejected}; {fix}"
    ))
}

/// The ranges in an agent's attribute.
fn ranges(agent: &Agent, name: &str) -> Vec<String> {
    let all = attribute(agent, name).into_iter();
    all.flat_map(|it| it.split(','))
        .map(str::to_owned)
        .collect()
}

/// Lists the ranges that pass a test, if any does.
fn list(all: &BTreeSet<String>, test: impl Fn(&str) -> bool) -> Option<String> {
    let found = Vec::from_iter(all.iter().map(String::as_str).filter(|it| test(it)));
    (!found.is_empty()).then(|| found.join(", "))
}

/// Whether every `access` of a Route allows an address or range.
fn admits(route: &RouteSpec, range: &str) -> bool {
    route.accesses().all(|(_, access)| {
        let allowed = access.source_ranges.as_deref();
        let denied = access.deny_source_ranges.as_deref();
        allowed.is_none_or(|it| covers(it, range)) && denied.is_none_or(|it| !covers(it, range))
    })
}

/// Whether one of the ranges contains an address or range.
fn covers(ranges: &[String], inner: &str) -> bool {
    let Some((address, prefix)) = parse_range(inner) else {
        return false;
    };
    let mut outer = ranges.iter().filter_map(|it| parse_range(it));
    outer.any(|(network, length)| {
        let common = match (network, address) {
            (IpAddr::V4(a), IpAddr::V4(b)) => (a.to_bits() ^ b.to_bits()).leading_zeros(),
            (IpAddr::V6(a), IpAddr::V6(b)) => (a.to_bits() ^ b.to_bits()).leading_zeros(),
            _ => return false,
        };
        length <= prefix && u32::from(length) <= common
    })
}
