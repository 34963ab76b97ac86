//! The names of Services and pods, for the workloads that set `network.kubernetes`.

use kelson_agent_catalog::Catalog;

use super::task_names::host_name_node;
use super::zone::{Miss, Node, find, service_node, split_prefix};

/// Resolves `[_PORT._PROTOCOL.]SERVICE.NAMESPACE…` or `POD.SUBDOMAIN.NAMESPACE…`. Returns `None`
/// if no such workload has the name.
fn relative_node(catalog: &Catalog, labels: &[&str]) -> Option<Result<Node, Miss>> {
    match find(catalog, split_prefix(labels).1) {
        Ok(it) if it.service.names.kubernetes.is_some() => Some(service_node(catalog, labels)),
        Err(pending @ Miss::Pending(_)) => Some(Err(pending)),
        _ => pod_node(catalog, labels),
    }
}

/// The pod's name leads to its workload, because several workloads can share a subdomain.
fn pod_node(catalog: &Catalog, labels: &[&str]) -> Option<Result<Node, Miss>> {
    let [pod, subdomain, namespace @ ..] = labels else {
        return None;
    };
    let (workload, slot) = pod.rsplit_once('-')?;
    slot.parse::<u32>().ok()?;
    match find(catalog, &[&[workload], namespace].concat()) {
        Ok(entry) => {
            let own = entry
                .service
                .names
                .kubernetes
                .as_ref()?
                .subdomain
                .as_deref()?;
            (own == *subdomain).then(|| host_name_node(catalog, &[&[*pod], namespace].concat()))
        }
        Err(pending @ Miss::Pending(_)) => Some(Err(pending)),
        Err(Miss::Absent | Miss::Unknown) => None,
    }
}

/// Resolves a name in the zone of services, where the search path also puts partial names such as
/// `db-0.peers` and `web.shop.svc`.
pub(crate) fn searched_node(catalog: &Catalog, labels: &[&str]) -> Result<Node, Miss> {
    match (service_node(catalog, labels), labels) {
        (Err(miss @ (Miss::Absent | Miss::Unknown)), [relative @ .., "svc"]) => {
            relative_node(catalog, relative).unwrap_or(Err(miss))
        }
        (Err(miss @ (Miss::Absent | Miss::Unknown)), _) => {
            pod_node(catalog, labels).unwrap_or(Err(miss))
        }
        (other, _) => other,
    }
}

/// Resolves a full name, and returns the number of labels of its zone. An unknown one is forwarded:
/// it may belong to a Kubernetes cluster beside this one.
pub(crate) fn cluster_local_node(
    catalog: &Catalog,
    labels: &[&str],
) -> Option<(usize, Result<Node, Miss>)> {
    let [relative @ .., "svc", "cluster", "local"] = labels else {
        return None;
    };
    Some((3, relative_node(catalog, relative)?))
}
