//! Prints how many nodes each AgentPool needs.

use anyhow::Result;
use kelson_api_client::Client;
use kelson_model::object::ObjectKey;
use kelson_model::pool::{AGENT_POOL, PoolSize};
use kelson_model::text::pluralize;
use kelson_model::view::List;

use crate::context::Context;
use crate::exit::Exit;
use crate::output::{Cell, Table, eprint_line, print};

/// Maximum number of unneeded agents that are named.
const MAX_LISTED: usize = 5;

pub(super) async fn run(context: &Context) -> Result<Exit> {
    let list: List<PoolSize> = context.client().await?.get_as("/v1/pools", &[]).await?;
    print(context.format(), &list, |_| {
        let mut table = Table::new(["NAMESPACE", "POOL", "READY", "NEEDED", "DETAIL"]);
        for size in &list.items {
            table.push([
                Cell::plain(size.pool.namespace.as_str()),
                Cell::plain(&size.pool.name),
                size.ready.to_string().into(),
                size.needed.to_string().into(),
                Cell::plain(detail(size).unwrap_or_default()),
            ]);
        }
        table.render(context.palette())
    })?;
    if list.items.is_empty() {
        eprint_line("no pools; commit an AgentPool that selects agents by their attributes");
    }
    Ok(Exit::Success)
}

/// The size of an object that is a pool, if the caller may read it.
pub(crate) async fn size_of(key: &ObjectKey, client: &Client) -> Option<PoolSize> {
    if key.kind != AGENT_POOL {
        return None;
    }
    let list: List<PoolSize> = client.get_as("/v1/pools", &[]).await.ok()?;
    list.items.into_iter().find(|it| it.pool == *key)
}

/// Describes a pool's size in one line.
pub(crate) fn summary(size: &PoolSize) -> String {
    let detail = detail(size).map_or_else(String::new, |it| format!("; {it}"));
    format!(
        "needs {}, and has {} ready{detail}",
        pluralize(size.needed, "node"),
        size.ready
    )
}

fn detail(size: &PoolSize) -> Option<String> {
    if size.pending_tasks > 0 {
        let tasks = pluralize(size.pending_tasks, "pending task");
        return Some(format!("new nodes would run {tasks}"));
    }
    if !size.unneeded.is_empty() {
        let mut named = Vec::from_iter(size.unneeded.iter().take(MAX_LISTED).cloned());
        let more = size.unneeded.len() - named.len();
        named.extend((more > 0).then(|| format!("{more} more")));
        return Some(format!("not needed: {}", named.join(", ")));
    }
    let is_unknown = !size.can_grow && size.ready == 0;
    is_unknown.then(|| "cannot predict growth until one of its nodes has joined".to_owned())
}
