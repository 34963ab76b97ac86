//! Builds the dependency graph around an object from the manifests of its namespace.
//!
//! The caller is authorized for one namespace, so an object elsewhere appears only by the name
//! that a readable manifest gives it.

use std::collections::{BTreeSet, VecDeque};

use axum::extract::State as Shared;
use kelson_kernel_runtime::blocking::blocking;
use kelson_model::dependencies::{DependencyEdge, DependencyGraph, DependencyNode};
use kelson_model::object::ObjectKey;
use kelson_state::State;
use kelson_state::object::Object;
use kelson_state::report::object_status;
use serde_json::Value;

use crate::api::http::{HttpError, HttpResult, QueryParams, reply};
use crate::handle::kernel::Kernel;

const MAX_NODES: usize = 100;

pub(crate) async fn get(Shared(kernel): Shared<Kernel>, params: QueryParams) -> HttpResult {
    let state = params.state(&kernel).await?;
    let key = params.object(&state)?.key.clone();
    let graph = blocking(move || graph(&state, &key)).await;
    reply(graph.map_err(|error| HttpError::unavailable(error.to_string()))?)
}

fn graph(state: &State, root: &ObjectKey) -> DependencyGraph {
    let is_local = |object: &Object| object.key.namespace == root.namespace;
    let objects = state.kinds().flat_map(|kind| {
        let first = ObjectKey::new(kind, root.namespace.clone(), "");
        let objects = state.objects.range(first..).map(|(_, object)| object);
        objects.take_while(move |it| it.key.kind == kind && is_local(it))
    });
    let mut edges: Vec<_> = objects.flat_map(|it| edges_to(it)).collect();
    let (keys, truncated) = reachable(&edges, root);
    edges.retain(|edge| keys.contains(&edge.from) && keys.contains(&edge.to));
    let node = |object: ObjectKey| {
        let found = state.objects.get(&object).filter(|it| is_local(it));
        let status = found.map(|it| object_status(state, it));
        DependencyNode { object, status }
    };
    DependencyGraph {
        nodes: keys.into_iter().map(node).collect(),
        edges,
        truncated,
    }
}

fn edges_to(object: &Object) -> Vec<DependencyEdge> {
    let key = &object.key;
    let edge = |from, when: Option<&str>| DependencyEdge {
        from,
        to: key.clone(),
        when: when.map(str::to_owned),
    };
    let declared = object.lifecycle.depends_on.iter();
    let mut edges: Vec<_> = declared.map(|it| edge(it.key(key), None)).collect();
    // The text search saves parsing the specifications that name no dependency.
    if matches!(key.kind.as_str(), "Job" | "CronJob")
        && object.spec.text().contains("\"workload\"")
        && let Some(Value::Array(after)) = object.spec.pointer("/after")
    {
        edges.extend(after.iter().filter_map(|parent| {
            let (kind, name) = parent.get("workload")?.as_str()?.split_once('/')?;
            let when = parent.get("when").and_then(Value::as_str);
            let from = ObjectKey::new(kind, key.namespace.clone(), name);
            Some(edge(from, when.or(Some("succeeded"))))
        }));
    }
    edges
}

/// Returns `root` with its nearest ancestors and descendants, and whether there are more.
fn reachable(edges: &[DependencyEdge], root: &ObjectKey) -> (BTreeSet<ObjectKey>, bool) {
    let mut keys = BTreeSet::from([root.clone()]);
    let mut queue = VecDeque::from([(root, true), (root, false)]);
    let mut visited: BTreeSet<_> = queue.iter().copied().collect();
    while let Some((key, is_upstream)) = queue.pop_front() {
        for DependencyEdge { from, to, .. } in edges {
            let (near, far) = if is_upstream { (to, from) } else { (from, to) };
            if near != key || !visited.insert((far, is_upstream)) {
                continue;
            }
            if keys.len() == MAX_NODES && !keys.contains(far) {
                return (keys, true);
            }
            keys.insert(far.clone());
            queue.push_back((far, is_upstream));
        }
    }
    (keys, false)
}
