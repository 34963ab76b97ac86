//! Makes a Route keep a backend that serves until its replacement is ready and admits the ingress.
//!
//! The Route's update waits for the new backend, and the old backend's deletion or scaling to zero
//! waits for the Route. No wait is added that would form a cycle with `dependsOn`.

use core::cell::LazyCell;
use core::net::IpAddr;
use std::collections::{BTreeMap, BTreeSet};

use kelson_model::object::{Health, ObjectKey};
use kelson_model::route::{Backend, RouteSpec, Rule};
use kelson_model::spec::Spec;

use super::graph::{ObjectState, ReleaseGraph, is_change};
use super::ingress_policy::InboundLists;
use crate::manifest::{Kinds, LoadedCommit};
use crate::observed::{Observed, ObservedObject};
use crate::plan::model::{Step, StepKind};

/// Requests that a Route's update moves from a backend that serves them to another one.
pub(super) struct Switch<'a> {
    route: ObjectKey,
    old: &'a ObservedObject,
    new: ObjectKey,
    /// The port of the new backend.
    port: String,
    /// Whether the new backend declares that port.
    has_port: bool,
    /// Why the new backend denies an ingress that the old one admits.
    denial: Option<String>,
}

/// Finds the switches that a plan's steps make.
pub(super) fn switches<'a>(
    steps: &[Step],
    loaded: &LoadedCommit,
    observed: &'a Observed,
    kinds: &Kinds,
) -> Vec<Switch<'a>> {
    let wanted = |key: &ObjectKey| loaded.object(key).map(|it| &it.desired);
    let by_object = LazyCell::new(|| BTreeMap::from_iter(steps.iter().map(|it| (&it.object, it))));
    let live = |key: &ObjectKey| observed.get(key).map(|it| &it.spec);
    let planned = |key: &ObjectKey| match by_object.get(key) {
        Some(step) if is_change(step) => wanted(key).map(|it| &it.spec),
        Some(step) if step.kind == StepKind::Delete && step.held.is_none() => None,
        _ => live(key),
    };
    let mut found = Vec::new();
    for step in steps
        .iter()
        .filter(|it| is_change(it) && kinds.is_route(&it.object.kind))
    {
        let route = &step.object;
        let (Some(before), Some(after)) = (observed.get(route), wanted(route)) else {
            continue;
        };
        let named = |name: &str| -> Vec<ObjectKey> {
            let key = |(kind, _)| ObjectKey::new(kind, route.namespace.clone(), name);
            kinds.all().map(key).collect()
        };
        let ports = |key: &ObjectKey| {
            let spec = wanted(key)
                .map(|it| &it.spec)
                .or(observed.get(key).map(|it| &it.spec))?;
            let templates = kinds.get(&key.kind)?.reader().read(&spec.value());
            let ports = templates.into_iter().flatten().flat_map(|it| it.ports);
            Some(ports.map(|it| it.name).collect::<Vec<_>>()).filter(|it| !it.is_empty())
        };
        for (from, to) in moved_traffic(&before.spec, &after.spec) {
            let mut old = named(&from.service)
                .into_iter()
                .filter_map(|it| observed.get(&it));
            let Some(old) = old.find(|it| it.served_ports.contains(&from.port)) else {
                continue;
            };
            let new = named(&to.service)
                .into_iter()
                .find(|it| ports(it).is_some());
            let new = new.unwrap_or_else(|| {
                ObjectKey::new(&old.key.kind, route.namespace.clone(), &to.service)
            });
            // A rename, or its revert, removes the old name in the same step.
            let former = wanted(&new).and_then(|it| it.lifecycle.previous_key(&new));
            let is_rename = former.as_ref() == Some(&old.key)
                || old.lifecycle.previous_key(&old.key).as_ref() == Some(&new);
            if !is_rename || observed.contains_key(&new) || wanted(&old.key).is_some() {
                let old_lists = InboundLists::new(&old.key, &from.port, kinds, live);
                let new_lists = InboundLists::new(&new, &to.port, kinds, planned);
                let denial = ingresses(before, &after.spec)
                    .into_iter()
                    .filter(|it| old_lists.denied_by(it).is_none())
                    .find_map(|addresses| {
                        let owner = new_lists.denied_by(addresses)?;
                        let place = addresses
                            .first()
                            .map(|it| format!(" at {it}"))
                            .unwrap_or_default();
                        Some(format!(
                            "network.allowFrom of {owner} denies the ingress{place}"
                        ))
                    });
                found.push(Switch {
                    denial,
                    route: route.clone(),
                    old,
                    has_port: ports(&new).is_some_and(|it| it.contains(&to.port)),
                    new,
                    port: to.port,
                });
            }
        }
    }
    // A Route reports its last wait, and a denial does not end by itself.
    found.sort_by_key(|it| it.denial.is_some());
    found
}

/// The addresses of each ingress of an updated Route. One empty list means unknown.
fn ingresses<'a>(route: &'a ObservedObject, after: &Spec) -> Vec<&'a [IpAddr]> {
    let is_same_pool = route.spec.pointer("/ingressPool") == after.pointer("/ingressPool");
    match is_same_pool && !route.ingress_addresses.is_empty() {
        true => route.ingress_addresses.iter().map(Vec::as_slice).collect(),
        false => vec![&[]],
    }
}

/// Pairs the backends of each match or TCP port with those that get its traffic only afterwards.
fn moved_traffic(before: &Spec, after: &Spec) -> Vec<(Backend, Backend)> {
    let [before, after] = [before, after].map(|it| RouteSpec::from_spec(it).unwrap_or_default());
    let rules = before.rules.iter().chain(&after.rules);
    // One request for each match. No exact path ends in `*`.
    let samples = BTreeMap::from_iter(rules.map(|it| (it.match_key(), it)));
    let mut pairs = Vec::new();
    for sample in samples.into_values() {
        let path = if sample.is_exact() {
            sample.path.clone()
        } else {
            format!("{}/*", sample.prefix())
        };
        let matched = [&before, &after].map(|it| (it, rule_for(it, &path, sample)));
        pairs.push(matched.map(|(_, rule)| equalized(rule.into_iter().flat_map(Rule::targets))));
        pairs.push(
            matched
                .map(|(route, rule)| Vec::from_iter(rule.and_then(|it| authenticator(route, it)))),
        );
    }
    for new in &after.tcp {
        let old = before.tcp.iter().find(|it| it.listen == new.listen);
        pairs.extend(old.map(|old| [old, new].map(|it| equalized(it.targets()))));
    }
    let mut moved = Vec::new();
    for [old, new] in pairs {
        let is_dropped = |it: &Backend| !new.contains(it);
        for to in &new {
            let sources = old.iter().filter(|it| !old.contains(to) || is_dropped(it));
            moved.extend(sources.map(|from| (from.clone(), to.clone())));
        }
    }
    moved
}

/// The rule for a request with this path, and the first method and the headers of `sample`.
fn rule_for<'a>(route: &'a RouteSpec, path: &str, sample: &Rule) -> Option<&'a Rule> {
    let matching = route.rules.iter().rev().filter(|rule| {
        rule.matches_path(path)
            && (rule.methods.is_empty()
                || sample
                    .methods
                    .first()
                    .is_some_and(|it| rule.methods.contains(it)))
            && rule
                .headers
                .iter()
                .all(|(name, value)| sample.headers.get(name) == Some(value))
    });
    matching.max_by_key(|it| it.precedence())
}

/// The service that authenticates the requests of a rule.
fn authenticator(route: &RouteSpec, rule: &Rule) -> Option<Backend> {
    let inherits = rule
        .access
        .as_ref()
        .is_none_or(|it| it.inherit != Some(false));
    let mut layers = rule
        .access
        .iter()
        .chain(route.access.as_deref().filter(|_| inherits));
    layers.find_map(|it| it.forward_auth.as_ref())?.backend()
}

/// The backends that get traffic, with equal weights for comparison.
fn equalized(backends: impl Iterator<Item = Backend>) -> Vec<Backend> {
    let weighted = backends.filter(|it| it.weight > 0);
    weighted.map(|it| Backend { weight: 1, ..it }).collect()
}

/// Adds the waits of the switches to the graph.
pub(super) fn link<'a>(
    graph: &mut ReleaseGraph<'a>,
    switches: &[Switch<'a>],
    steps: &[Step],
    observed: &'a Observed,
) {
    let mut dependents = Dependents::new();
    for (at, node) in graph.iter().filter(|(_, it)| it.state.is_pending()) {
        for (on, _) in &node.dependencies {
            dependents.entry(*on).or_default().push(at);
        }
    }
    for switch in switches {
        switch.await_new(graph, &dependents, observed);
    }
    let stops = steps.iter().filter(|step| {
        let mut fields = step.fields.iter();
        fields.any(|it| it.path == "/spec/instances" && it.after == Some(0.into()))
    });
    let mut stops: BTreeSet<&ObjectKey> = stops.map(|it| &it.object).collect();
    for switch in switches {
        stops.remove(&switch.new);
    }
    for switch in switches {
        switch.keep_old(graph, &dependents, stops.contains(&switch.old.key));
    }
}

/// For each node, the pending ones whose `dependsOn` names it.
type Dependents = BTreeMap<usize, Vec<usize>>;

/// The nodes that wait for this one, directly or not.
fn waiting_for(dependents: &Dependents, at: usize) -> BTreeSet<usize> {
    let (mut found, mut open) = (BTreeSet::new(), vec![at]);
    while let Some(next) = open.pop() {
        open.extend(
            dependents
                .get(&next)
                .into_iter()
                .flatten()
                .filter(|it| found.insert(**it)),
        );
    }
    found
}

/// Moves a node into the wave of the one that it will wait for, if that is later. Returns `None` if
/// the wait would form a cycle.
fn order_after(
    graph: &mut ReleaseGraph<'_>,
    dependents: &Dependents,
    at: usize,
    on: usize,
) -> Option<()> {
    let first = graph.get(on)?;
    if first.state.is_pending() {
        let rank = first.rank;
        let precedes = |it: usize| it == on || graph.get(it).is_some_and(|it| it.rank < rank);
        if waiting_for(dependents, at).into_iter().any(precedes) {
            return None;
        }
        let node = graph.node_mut(at)?;
        node.rank = node.rank.max(rank);
    }
    Some(())
}

impl<'a> Switch<'a> {
    /// Makes the Route wait, unless the new backend is ready or its `dependsOn` names it. A denial
    /// holds it in both cases.
    fn await_new(
        &self,
        graph: &mut ReleaseGraph<'a>,
        dependents: &Dependents,
        observed: &'a Observed,
    ) -> Option<()> {
        let route = graph.find(&self.route)?;
        let new = graph.include(self.new.clone(), observed);
        let is_explicit = graph
            .get(route)?
            .dependencies
            .iter()
            .any(|(on, _)| *on == new);
        let node = graph.get(new)?;
        let is_ready = !node.state.is_pending() && node.live.is_some_and(|it| self.is_ready(it));
        if self.denial.is_none() && (is_ready || is_explicit) {
            return None;
        }
        order_after(graph, dependents, route, new)?;
        let Self { old, port, .. } = self;
        let mut note = format!(
            "; it forwards to {} until port {port:?} of {} is ready",
            old.key.name, self.new.name
        );
        if !self.has_port {
            note.push_str(", but no manifest declares that port");
        } else if let Some(denial) = &self.denial {
            note = format!(
                "; it forwards to {} while {denial}: add {{ingress: true}} for port {port:?}",
                old.key.name
            );
        }
        graph.node_mut(route)?.new_backend = Some((new, note));
        Some(())
    }

    fn is_ready(&self, new: &ObservedObject) -> bool {
        let is_settled = matches!(new.health, Health::Healthy | Health::Suspended);
        if new.served_ports.contains(&self.port) {
            // Part of the new backend is enough to take over from one that is impaired too.
            is_settled || self.old.health != Health::Healthy
        } else {
            // It is scaled to zero on purpose.
            is_settled && self.has_port && new.served_ports.is_empty()
        }
    }

    /// Makes the step that stops the old backend wait for the Route.
    fn keep_old(
        &self,
        graph: &mut ReleaseGraph<'a>,
        dependents: &Dependents,
        is_scaled_to_zero: bool,
    ) -> Option<()> {
        let (route, old) = (graph.find(&self.route)?, graph.find(&self.old.key)?);
        if graph.get(old)?.state == ObjectState::PendingDeletion {
            graph.node_mut(route)?.live_dependencies.push(old);
        } else if is_scaled_to_zero && !dependents.contains_key(&old) {
            order_after(graph, dependents, old, route)?;
            graph.node_mut(old)?.serves_route = Some(route);
        }
        Some(())
    }
}
