//! The name patterns of Mesos-DNS, with a namespace in place of the framework.

use std::sync::Arc;

use kelson_agent_catalog::{Catalog, Entry};

use super::zone::{Miss, Node, find, is_namespace, select, split_prefix, targets};

/// The hyphens of a Marathon name that can be path separators. Each doubles the lookups.
const MAX_SEPARATORS: usize = 4;

/// Resolves `TASK.FRAMEWORK[.slave]` and `[_PORT.]_TASK._PROTOCOL.FRAMEWORK[.slave]`.
pub(crate) fn mesos_node(catalog: &Catalog, labels: &[&str]) -> Result<Node, Miss> {
    let labels = labels.strip_suffix(&["slave"]).unwrap_or(labels);
    let (prefix, host) = split_prefix(labels);
    let is_framework = || host == ["marathon"] || is_namespace(catalog, host);
    let node = match (prefix, host) {
        ([], [task, framework @ ..]) => find_task(catalog, task, framework)
            .and_then(|entry| select(&entry, &catalog.ejections(), &[], None, entry.ready())),
        ([port @ .., task, protocol], _) if port.len() <= 1 => {
            let entry = find_task(catalog, task.get(1..).unwrap_or_default(), host)?;
            targets(
                &entry,
                &catalog.ejections(),
                port.first().copied(),
                protocol,
                entry.ready(),
            )
        }
        _ => Err(Miss::Absent),
    };
    match (node, prefix) {
        (Err(Miss::Absent), [] | ["_tcp" | "_udp"]) if is_framework() => Ok(Node::Empty),
        (node, _) => node,
    }
}

fn find_task(catalog: &Catalog, task: &str, framework: &[&str]) -> Result<Arc<Entry>, Miss> {
    if framework != ["marathon"] {
        return find(catalog, &[&[task], framework].concat());
    }
    // Marathon writes `/shop/web` as `web-shop`, so any hyphen may be a separator.
    let hyphens: Vec<_> = task.rmatch_indices('-').take(MAX_SEPARATORS).collect();
    let candidates = (0..1_usize << hyphens.len()).map(|separators| {
        let mut name = task.to_owned();
        for (bit, (at, _)) in hyphens.iter().enumerate() {
            if (separators >> bit) & 1 == 1 {
                name.replace_range(*at..=*at, ".");
            }
        }
        if separators == 0 {
            name.push_str(".default");
        }
        find(catalog, &Vec::from_iter(name.split('.')))
    });
    // Every candidate is looked up, so that their subscriptions share one round trip.
    let best = candidates.min_by_key(|found| match found {
        Ok(_) | Err(Miss::Pending(_)) => 0,
        Err(Miss::Unknown) => 1,
        Err(Miss::Absent) => 2,
    });
    best.unwrap_or(Err(Miss::Absent))
}
