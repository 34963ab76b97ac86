//! Keeps a release from waiting for itself, by advancing what its current steps need from later
//! ones.
//!
//! *Flow*: the *active* objects are those that are applied now, or that the release waits for. A
//! new object that they need skips the order of waves. Of an existing one, only the permissions
//! that its manifest adds are staged; see `widening`.
//!
//! *Guarantees*: nothing that runs loses access, capacity or traffic before its own step, and no
//! task is replaced early. `dependsOn`, windows and holds still apply.

use std::collections::BTreeMap;

use kelson_model::namespace::declared_namespace;
use kelson_model::object::{DesiredObject, Health, Namespace, ObjectKey};
use kelson_model::pool::AGENT_POOL;
use kelson_model::route::RouteSpec;
use kelson_model::spec::Spec;

use super::graph::{GraphNode, ObjectState, ReleaseGraph};
use super::waits::{Link, Wait, Waits};
use super::widening::{Clients, widened};
use crate::manifest::{Kinds, LoadedCommit};
use crate::observed::Observed;
use crate::order::is_ordered;
use crate::plan::model::{PlanContext, Step, is_owned_by};

/// Moves an applied Route into the wave of its last pending backend. It cannot become healthy
/// before that, so the backend must not wait for it.
pub(super) fn order_routes(graph: &mut ReleaseGraph<'_>, loaded: &LoadedCommit, kinds: &Kinds) {
    let applied = graph.iter().filter(|(_, it)| {
        kinds.is_route(&it.key.kind) && it.rank.is_some() && !it.state.is_pending()
    });
    let ranks = applied.filter_map(|(at, node)| {
        let backends = backends(&loaded.object(&node.key)?.desired, kinds);
        let backends = backends.iter().filter_map(|it| graph.get(graph.find(it)?));
        let unapplied = backends.filter(|it| !matches!(it.state, ObjectState::Current(_)));
        Some((at, unapplied.map(|it| it.rank).max()?))
    });
    for (at, rank) in Vec::from_iter(ranks) {
        if let Some(node) = graph.node_mut(at) {
            node.rank = node.rank.max(rank);
        }
    }
}

/// Marks the deferred objects that active ones need as a whole. Returns whether there are any.
pub(super) fn advance_objects(
    graph: &mut ReleaseGraph<'_>,
    waits: &Waits,
    steps: &[Step],
    (loaded, observed): (&LoadedCommit, &Observed),
    kinds: &Kinds,
) -> bool {
    let active = active(graph, waits, loaded);
    let by_object = BTreeMap::from_iter(steps.iter().map(|it| (&it.object, it)));
    let changes_tasks = |key: &ObjectKey| {
        by_object.get(key).is_some_and(|step| {
            let is_list = |path: &str| path.contains("/network/allow");
            !observed.contains_key(key) || !step.fields.iter().all(|it| is_list(&it.path))
        })
    };
    let is_needed = |node: &GraphNode<'_>, wanted: &DesiredObject| {
        if let Some(namespace) = declared_namespace(&wanted.key) {
            let is_inside = |it: &ObjectKey| it.namespace.is_within(&namespace);
            // It would restrict the workloads that already run there.
            return node.live.is_none()
                && active.iter().any(|it| is_inside(&it.key))
                && !observed.keys().any(is_inside);
        }
        if is_ordered(&wanted.lifecycle) {
            return false;
        }
        if !kinds.is_route(&wanted.key.kind) {
            let is_pool = wanted.key.kind == AGENT_POOL && node.live.is_none();
            return is_pool && active.iter().any(|it| kinds.is_route(&it.key.kind));
        }
        // A workload that names a host that nothing serves yet may be about to call it.
        let is_named = |host: &String| {
            let mut workloads = active.iter().filter(|it| !kinds.is_route(&it.key.kind));
            host.contains('.') && workloads.any(|it| it.spec.text().contains(host.as_str()))
        };
        let only_adds_hosts = |step: &&Step| {
            let mut fields = step.fields.iter();
            node.live.is_none()
                || fields.all(|it| it.path.starts_with("/spec/hosts") && it.before.is_none())
        };
        by_object.get(&wanted.key).is_some_and(only_adds_hosts)
            && hosts(&wanted.spec).iter().any(is_named)
            && !backends(wanted, kinds).iter().any(&changes_tasks)
    };
    let needed = graph.iter().filter(|(at, node)| {
        matches!(waits.wait_of(*at), Some(Wait::For(_, Link::Order)))
            && (loaded.object(&node.key)).is_some_and(|it| is_needed(node, &it.desired))
    });
    let needed = Vec::from_iter(needed.map(|(at, _)| at));
    for at in &needed {
        if let Some(node) = graph.node_mut(*at) {
            node.skips_order = true;
        }
    }
    !needed.is_empty()
}

/// The deferred objects from which active ones need a permission, in the form to stage now.
pub(super) fn early_permissions(
    graph: &ReleaseGraph<'_>,
    waits: &Waits,
    loaded: &LoadedCommit,
    context: PlanContext<'_>,
    kinds: &Kinds,
) -> Vec<DesiredObject> {
    let active = active(graph, waits, loaded);
    if active.is_empty() {
        return Vec::new();
    }
    let is_workload = |it: &&&DesiredObject| kinds.framework_of(&it.key.kind).is_some();
    let routes = active.iter().filter(|it| kinds.is_route(&it.key.kind));
    let homes = active.iter().map(|it| Some(it.key.namespace.clone()));
    let ancestors = homes.flat_map(|it| std::iter::successors(it, Namespace::parent));
    let clients = Clients {
        workloads: active
            .iter()
            .filter(is_workload)
            .map(|it| &it.key)
            .collect(),
        namespaces: ancestors.collect(),
        backends: routes.flat_map(|it| backends(it, kinds)).collect(),
    };
    let deferred = graph.iter().filter(|(at, node)| {
        node.state == ObjectState::PendingChange
            && waits.wait_of(*at).is_some()
            && node.live.is_none_or(|it| is_owned_by(it, context.source))
    });
    let widened = deferred.filter_map(|(_, node)| {
        let wanted = &loaded.object(&node.key)?.desired;
        let is_hook = wanted.lifecycle.hook.is_some();
        widened(wanted, node.live, &clients, kinds).filter(|_| !is_hook)
    });
    widened.collect()
}

/// The manifests of the objects that are applied now, or that are applied and waited for.
fn active<'a>(
    graph: &ReleaseGraph<'_>,
    waits: &Waits,
    loaded: &'a LoadedCommit,
) -> Vec<&'a DesiredObject> {
    let active = graph.iter().filter(|(at, node)| match node.state {
        ObjectState::Current(health) => health != Health::Healthy && node.is_in_release,
        state => state.is_pending() && waits.wait_of(*at).is_none(),
    });
    let manifests = active.filter_map(|(_, node)| Some(&loaded.object(&node.key)?.desired));
    manifests.collect()
}

fn hosts(route: &Spec) -> Vec<String> {
    RouteSpec::from_spec(route).unwrap_or_default().hosts
}

/// The keys that a Route's backends can have. It names them without their kind.
fn backends(route: &DesiredObject, kinds: &Kinds) -> Vec<ObjectKey> {
    let spec = RouteSpec::from_spec(&route.spec).unwrap_or_default();
    let services = spec.services(&route.key.namespace);
    let keys = services.iter().flat_map(|service| {
        let workloads = kinds.names().filter(|it| kinds.framework_of(it).is_some());
        workloads.map(move |kind| ObjectKey::new(kind, service.namespace.clone(), &service.name))
    });
    keys.collect()
}
