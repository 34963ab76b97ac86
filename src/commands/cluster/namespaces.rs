//! `kelson namespaces`: shows the namespace tree with usage and quotas.

use anyhow::Result;
use clap::Args;
use kelson_api_client::Client;
use kelson_model::namespace::Reservation;
use kelson_model::resources::Resources;
use kelson_model::view::{AgentView, List, NamespaceView};

use crate::commands::options::stale::Freshness;
use crate::context::Context;
use crate::exit::Exit;
use crate::output::{Cell, Format, Palette, Table, Tint, eprint_line, print, sanitize};

/// The arguments of `namespaces`.
#[derive(Debug, Args)]
pub(crate) struct Namespaces {
    #[command(flatten)]
    freshness: Freshness,
}

pub(crate) async fn run(arguments: &Namespaces, context: &Context) -> Result<Exit> {
    let client = arguments.freshness.apply(context.client().await?);
    let within = context.explicit_namespace_filter()?;
    let within = within.as_ref().map(|namespace| namespace.as_str());
    let query: Vec<(&str, &str)> = within.map(|it| ("namespace", it)).into_iter().collect();
    let list: List<NamespaceView> = client.get_as("/v1/namespaces", &query).await?;
    let all_reservations = match context.format() {
        Format::Wide => reservations(&client).await,
        Format::Table | Format::Json | Format::Yaml => Vec::new(),
    };
    print(context.format(), &list, |_| {
        table(&list, &all_reservations, context.palette())
    })?;
    if list.items.is_empty() {
        eprint_line("no namespaces; commit an object or a Namespace manifest to create one");
    }
    Ok(Exit::Success)
}

/// The reservations of all agents. A user with only namespace roles may not read them.
async fn reservations(client: &Client) -> Vec<Reservation> {
    match client.get_as::<List<AgentView>>("/v1/agents", &[]).await {
        Ok(agents) => {
            let agents = agents.items.into_iter();
            agents.flat_map(|agent| agent.reservations).collect()
        }
        Err(failure) => {
            eprint_line(&sanitize(&format!("cannot show reservations: {failure}")));
            Vec::new()
        }
    }
}

/// Renders the tree: each namespace by its last segment, indented below its parent.
fn table(list: &List<NamespaceView>, all_reservations: &[Reservation], palette: Palette) -> String {
    let mut headers = vec![
        "NAMESPACE",
        "WEIGHT",
        "USED",
        "GUARANTEE",
        "LIMIT",
        "PRIORITY",
    ];
    if !all_reservations.is_empty() {
        headers.push("RESERVED");
    }
    let mut table = Table::new(headers);
    for namespace in &list.items {
        let path = namespace.name.as_str();
        let (parent, name) = path.rsplit_once('/').unwrap_or(("", path));
        let depth = path.matches('/').count();
        let is_shown = |other: &NamespaceView| other.name.as_str() == parent;
        let shown = if list.items.iter().any(is_shown) {
            format!("{}{name}", "  ".repeat(depth))
        } else {
            path.to_owned()
        };
        let used = Some(&namespace.used).filter(|used| **used != Resources::default());
        let used = used.map_or_else(String::new, ToString::to_string);
        let tint = match namespace.limit.exceeded_by(&namespace.used) {
            Some(_) => Tint::Bad,
            None => Tint::Plain,
        };
        let mut row: Vec<Cell> = vec![
            shown.into(),
            namespace.weight.to_string().into(),
            Cell::new(used, tint),
            namespace.guarantee.to_string().into(),
            namespace.limit.to_string().into(),
            priority(namespace).into(),
        ];
        if !all_reservations.is_empty() {
            row.push(reserved(namespace, all_reservations).into());
        }
        table.push(row);
    }
    table.render(palette)
}

/// A namespace's total reservations on all agents.
fn reserved(namespace: &NamespaceView, all_reservations: &[Reservation]) -> String {
    let own = all_reservations
        .iter()
        .filter(|one| one.namespace == namespace.name);
    let sum: Resources = own.map(|one| &one.resources).sum();
    if sum == Resources::default() {
        return String::new();
    }
    sum.to_string()
}

/// A namespace's maximum priority, and whether it may preempt.
fn priority(namespace: &NamespaceView) -> String {
    match (namespace.max_priority, namespace.preempts) {
        (max, false) if max.is_default() => String::new(),
        (max, false) => format!("up to {max}"),
        (max, true) => format!("up to {max}, preempts"),
    }
}

#[cfg(test)]
mod tests {
    #![expect(clippy::unwrap_used, reason = "tests")]
    use super::*;
    use serde_json::json;

    #[test]
    fn namespaces_are_indented_below_their_parent() {
        let none = json!({"cpus": "0", "memory": "0", "disk": "0"});
        let some = json!({"cpus": "3", "memory": "1Gi", "disk": "0"});
        let answer = json!({"apiVersion": "kelson/v1", "kind": "NamespaceList", "items": [
            {"name": "data", "weight": 1, "guarantee": {}, "limit": {}, "used": none},
            {"name": "shop", "weight": 3, "guarantee": {"cpus": "10"}, "limit": {"cpus": "50", "memory": "1Ti"}, "used": some, "maxPriority": 100, "preempts": true},
            {"name": "shop/checkout", "weight": 1, "guarantee": {}, "limit": {"gpus": "2"}, "used": some}]});
        let list = serde_json::from_value(answer).unwrap();
        assert_eq!(
            table(&list, &[], Palette::plain()),
            "\
NAMESPACE   WEIGHT  USED                        GUARANTEE  LIMIT                PRIORITY
data        1       -                           -          -                    -
shop        3       3 cpus, 1Gi memory, 0 disk  10 cpus    50 cpus, 1Ti memory  up to 100, preempts
  checkout  1       3 cpus, 1Gi memory, 0 disk  -          2 gpus               -
"
        );
        let one = json!({"namespace": "data", "name": "db", "resources": some, "used": none});
        let all_reservations: Vec<Reservation> = serde_json::from_value(json!([one, one])).unwrap();
        let wide = table(&list, &all_reservations, Palette::plain());
        let last = wide.lines().filter_map(|line| line.rsplit("  ").next());
        let last: Vec<&str> = last.collect();
        assert_eq!(last, ["RESERVED", "6 cpus, 2Gi memory, 0 disk", "-", "-"]);
    }
}
