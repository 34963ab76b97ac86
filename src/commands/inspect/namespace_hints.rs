//! Points from a source or a parent namespace to the namespaces that have its objects.

use std::collections::BTreeSet;

use kelson_api_client::Client;
use kelson_model::declared::{declares_source, source_name};
use kelson_model::object::{Namespace, ObjectKey};
use kelson_model::report::{ObjectStatus, StatusReport};

use crate::commands::options::lists::status;
use crate::output::sanitize;

/// Maximum number of namespaces that a hint names.
const MAX_NAMED: usize = 3;

/// Where the objects of a Source or Environment are, or those of its instances. `None` for other
/// kinds, and without a cluster-wide role.
pub(super) async fn of_source(client: &Client, key: &ObjectKey) -> Option<String> {
    if !declares_source(&key.kind) {
        return None;
    }
    let (report, name) = (status(client, None).await.ok()?, source_name(key));
    let instances = report.sources.iter();
    let instances = instances.filter(|it| it.instance.iter().any(|it| it.fleet == name));
    let owners = BTreeSet::from_iter(instances.map(|it| &it.name).chain([&name]));
    hint(&report, "it deploys to", |it| {
        !declares_source(&it.kind) && it.source.as_ref().is_some_and(|it| owners.contains(it))
    })
}

/// Where the objects below a namespace are. `None` without a cluster-wide role.
pub(super) async fn below(client: &Client, parent: &Namespace) -> Option<String> {
    let (report, prefix) = (status(client, None).await.ok()?, format!("{parent}/"));
    hint(&report, "there are objects in", |it| {
        it.namespace.starts_with(&prefix)
    })
}

fn hint(
    report: &StatusReport,
    lead: &str,
    is_selected: impl Fn(&ObjectStatus) -> bool,
) -> Option<String> {
    let objects = report.objects.iter().filter(|it| is_selected(it));
    let all = BTreeSet::from_iter(objects.map(|it| it.namespace.as_str()));
    let first = all.first()?;
    let named = Vec::from_iter(all.iter().copied().take(MAX_NAMED)).join(", ");
    let more = match all.len().saturating_sub(MAX_NAMED) {
        0 => String::new(),
        count => format!(" and {count} more"),
    };
    Some(sanitize(&format!(
        "{lead} {named}{more}; see `kelson status -n {first}`"
    )))
}
